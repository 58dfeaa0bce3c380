//go:build ignore

// Detects plaintext TCP packets of mTLS pods, and drops them for strict pods. See the package documentation. UAPI only.

#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/tcp.h>

#include "../direct.h"
#include "../words.h"

#define DROP 0
#define PASS 1
#define SOCK_STREAM 1
#define MTLS_PORT 15008
#define LOOPBACK_IFINDEX 1 // interface index of lo in every network namespace

// Number of namespace IDs to search for the node's namespace. A namespace assigns IDs from 0 to the namespaces that its
// links lead to. The node's comes first, unless the network plugin created a link in a temporary namespace.
#define MAX_PEER_NETNS 4

// All maps are pinned by name, so a layout change requires a new name. Ports are in host byte order unless noted.

struct address { // IPv4 is v4-mapped
	__u8 bytes[16];
} __attribute__((aligned(4)));

struct pod {
	__u64 id;
	__u64 network; // network namespace cookie; 0 if unknown
	__u32 strict;
	__u32 is_protected; // only inbound plaintext is dropped; never set together with strict
};

struct port {
	__u64 pod;
	__u32 port;
	__u32 zero;
};

struct caller {
	struct port to;
	struct address from;
};

struct seen {
	__u64 last; // ns of the monotonic clock
	__u32 refused;
	__u32 zero;
};

struct connection {
	struct address local, remote;
	__u16 local_port, remote_port;
};

struct socket {
	__u64 network; // 0 if the socket predates the programs
	__u32 user;    // UID that opened the connection; if network is 0, as the pod's user namespace maps it
	__u16 outbound;
	__u16 from_node;
};

struct destination { // as in redirect.c
	struct address addr;
	__u16 port; // network order
	__u16 zero;
};

#define MAP(name, kind, entries, flags, key_type, value_type) \
	struct {                                              \
		__uint(type, kind);                           \
		__uint(max_entries, entries);                 \
		__uint(map_flags, flags);                     \
		__type(key, key_type);                        \
		__type(value, value_type);                    \
	} name SEC(".maps")

// The agent writes these maps.
MAP(networks, BPF_MAP_TYPE_HASH, 4096, BPF_F_NO_PREALLOC, __u64, struct pod);
MAP(addresses, BPF_MAP_TYPE_HASH, 8192, BPF_F_NO_PREALLOC, struct address, struct pod);
MAP(open_ports, BPF_MAP_TYPE_HASH, 65536, BPF_F_NO_PREALLOC, struct port, __u8);

// These maps, and direct_sockets, are shared with redirect.c.
MAP(pods, BPF_MAP_TYPE_HASH, 16384, BPF_F_NO_PREALLOC, __u64, __u32);
MAP(destinations, BPF_MAP_TYPE_HASH, 65536, BPF_F_NO_PREALLOC, struct destination, __u32);

// The programs write these maps. An accepted socket gets a copy of its listener's entry.
MAP(sockets, BPF_MAP_TYPE_SK_STORAGE, 0, BPF_F_NO_PREALLOC | BPF_F_CLONE, int, struct socket);
MAP(callers, BPF_MAP_TYPE_LRU_HASH, 8192, 0, struct caller, struct seen);
MAP(callees, BPF_MAP_TYPE_LRU_HASH, 8192, 0, struct caller, __u64); // remote port and address -> as seen.last
MAP(blocked, BPF_MAP_TYPE_HASH, 4096, 0, struct connection, __u8);
MAP(dropped, BPF_MAP_TYPE_ARRAY, 2, 0, __u32, __u64); // by socket.outbound

// Before Linux 6.15, packet programs cannot get the network namespace cookie, so it is stored when a socket connects or
// listens.
static __always_inline int tag_outbound_socket(struct bpf_sock_addr *ctx)
{
	struct bpf_sock *sk = ctx->sk;
	struct socket *s;

	if (!sk || ctx->type != SOCK_STREAM)
		return PASS;
	s = bpf_sk_storage_get(&sockets, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
	if (s)
		*s = (struct socket){.network = bpf_get_netns_cookie(ctx), .user = bpf_get_current_uid_gid(), .outbound = 1};
	return PASS;
}

SEC("cgroup/connect4")
int connect4(struct bpf_sock_addr *ctx)
{
	return tag_outbound_socket(ctx);
}

SEC("cgroup/connect6")
int connect6(struct bpf_sock_addr *ctx)
{
	return tag_outbound_socket(ctx);
}

// Closes an inbound mTLS connection 30 seconds after its caller's node has died. The application's own keepalive ends
// at the sidecar, and the sidecar cannot ping HTTP/1.1 callers. Socket options in the listener would break upgrades and
// rollbacks, because Envoy rejects a change to them.
static __always_inline void probe_caller(struct bpf_sock_ops *ctx)
{
	set_option(ctx, IPPROTO_TCP, TCP_KEEPIDLE, 10);
	set_option(ctx, IPPROTO_TCP, TCP_KEEPINTVL, 5);
	set_option(ctx, IPPROTO_TCP, TCP_KEEPCNT, 4);
	set_option(ctx, SOL_SOCKET, SO_KEEPALIVE, 1);
}

SEC("sockops")
int listen(struct bpf_sock_ops *ctx)
{
	struct bpf_sock *sk = ctx->sk;
	struct socket *s;
	__u64 network;

	if (ctx->op == BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB && ctx->local_port == MTLS_PORT) {
		network = bpf_get_netns_cookie(ctx);
		if (bpf_map_lookup_elem(&pods, &network))
			probe_caller(ctx);
		return PASS;
	}
	if (ctx->op != BPF_SOCK_OPS_TCP_LISTEN_CB || !sk)
		return PASS;
	s = bpf_sk_storage_get(&sockets, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
	if (s)
		*s = (struct socket){.network = bpf_get_netns_cookie(ctx)};
	return PASS;
}

// What the filter knows about a packet. Every field is a whole word; see words.h.
struct packet {
	struct ip local, remote;
	__u64 local_port, remote_port;
	__u64 ip4;
	__u64 is_syn; // a SYN without ACK
	__u64 has_data;
};

// A packet whose TCP header cannot be found, for example behind IPv6 extension headers, is treated as a SYN with data.
static __always_inline void parse(struct __sk_buff *skb, struct bpf_sock *sk, int ingress, struct packet *p)
{
	struct ip *from = ingress ? &p->remote : &p->local, *to = ingress ? &p->local : &p->remote;
	STACK_BUFFER(struct tcphdr, tcp);
	__u32 offset, protocol;

	p->is_syn = p->has_data = 1;
	p->local_port = (__u16)sk->src_port;
	p->remote_port = bpf_ntohs(sk->dst_port);
	p->ip4 = skb->protocol == bpf_htons(ETH_P_IP);
	if (p->ip4) {
		STACK_BUFFER(struct iphdr, ip);

		bpf_skb_load_bytes(skb, 0, ip, sizeof(*ip));
		*from = ip_from4(ip->saddr);
		*to = ip_from4(ip->daddr);
		offset = ip->ihl * 4;
		protocol = ip->protocol;
	} else {
		STACK_BUFFER(struct ipv6hdr, ip);
		__u32 *s = ip->saddr.in6_u.u6_addr32, *d = ip->daddr.in6_u.u6_addr32;

		bpf_skb_load_bytes(skb, 0, ip, sizeof(*ip));
		*from = ip_from6(s[0], s[1], s[2], s[3]);
		*to = ip_from6(d[0], d[1], d[2], d[3]);
		offset = sizeof(*ip);
		protocol = ip->nexthdr;
	}
	if (protocol != IPPROTO_TCP || bpf_skb_load_bytes(skb, offset, tcp, sizeof(*tcp)))
		return;
	p->remote_port = bpf_ntohs(ingress ? tcp->source : tcp->dest);
	p->is_syn = tcp->syn && !tcp->ack;
	p->has_data = skb->len > offset + tcp->doff * 4;
}

// Returns the state of the socket that would receive a packet in a network namespace, or 0 if there is none.
static __always_inline __u32 socket_state(struct __sk_buff *skb, __u64 network, int ip4, struct ip from,
					  __u16 from_port, struct ip to, __u16 to_port)
{
	__u64 ports = half_word(bpf_htons(from_port), bpf_htons(to_port));
	struct bpf_sock *sk;
	__u32 state;

	if (ip4) {
		__u64 tuple[] = {word(ip_to4(from), ip_to4(to)), ports};

		sk = bpf_skc_lookup_tcp(skb, (void *)tuple, TUPLE4_SIZE, network, 0);
	} else {
		__u64 tuple[] = {from.first, from.second, to.first, to.second, ports};

		sk = bpf_skc_lookup_tcp(skb, (void *)tuple, TUPLE6_SIZE, network, 0);
	}
	if (!sk)
		return 0;
	state = sk->state;
	bpf_sk_release(sk);
	return state;
}

// Reports whether a packet from a remote port would reach one of the pod's listeners, rather than an existing
// connection or handshake.
static __always_inline int reaches_listener(struct __sk_buff *skb, struct packet *p, __u16 remote_port)
{
	return socket_state(skb, BPF_F_CURRENT_NETNS, p->ip4, p->remote, remote_port, p->local, p->local_port) == BPF_TCP_LISTEN;
}

// Reports whether the other end of the connection is a socket in the node's namespace. The source address is not
// enough, because forwarded packets are masqueraded to the node's address.
static __always_inline int is_from_node(struct __sk_buff *skb, struct packet *p)
{
#pragma unroll
	for (int network = 0; network < MAX_PEER_NETNS; network++) {
		__u32 state = socket_state(skb, network, p->ip4, p->local, p->local_port, p->remote, p->remote_port);

		if (state && state != BPF_TCP_LISTEN && state != BPF_TCP_TIME_WAIT)
			return 1;
	}
	return 0;
}

// Finds the pod by network namespace. The address is a fallback only if the socket's or the pod's namespace is unknown,
// because another pod may have reused it.
static __always_inline struct pod *find_pod(__u64 network, struct ip local)
{
	struct pod *pod = bpf_map_lookup_elem(&networks, &network);

	if (pod)
		return pod;
	pod = bpf_map_lookup_elem(&addresses, &local);
	return pod && (!network || !pod->network) ? pod : 0;
}

// Reports whether redirection would send the connection to the sidecar if it were opened now.
static __always_inline int bypasses_sidecar(__u64 network, __u32 user, struct packet *p)
{
	__u64 destination[] = {p->remote.first, p->remote.second, bpf_htons(p->remote_port)};
	__u32 *sidecar_uid = bpf_map_lookup_elem(&pods, &network);

	return sidecar_uid && *sidecar_uid != user && bpf_map_lookup_elem(&destinations, destination);
}

// Reports whether the connect hook of redirect.c has recognized a socket as the sidecar's. For a socket that predates
// these programs, that is the only evidence in a pod with a user namespace, where its UID is not the host's.
static __always_inline int is_known_as_sidecars(struct bpf_sock *sk)
{
	struct direct_socket *direct = bpf_sk_storage_get(&direct_sockets, sk, 0, 0);

	if (!direct)
		return 0;
	return !direct->network | !!(direct->flags & PASSED_THROUGH); // no branch between the reads; see words.h
}

static __always_inline void record_caller(void *caller, __u32 refused)
{
	__u64 seen[] = {bpf_ktime_get_ns(), refused};
	struct seen *before = bpf_map_lookup_elem(&callers, caller);

	if (before)
		*before = (struct seen){.last = seen[0], .refused = refused};
	else
		bpf_map_update_elem(&callers, caller, seen, BPF_ANY);
}

// Records data on a pod's outbound connection without mTLS.
static __always_inline void record_callee(__u64 pod, struct packet *p)
{
	__u64 callee[] = {pod, p->remote_port, p->remote.first, p->remote.second};
	__u64 now = bpf_ktime_get_ns();
	__u64 *last = bpf_map_lookup_elem(&callees, callee);

	if (last)
		*last = now;
	else
		bpf_map_update_elem(&callees, callee, &now, BPF_ANY);
}

static __always_inline int drop(__u32 outbound)
{
	__u64 *n = array_element(&dropped, outbound);

	if (n)
		__sync_fetch_and_add(n, 1);
	return DROP;
}

// Drops a packet of an open connection, which the agent then resets.
static __always_inline int block(struct packet *p, __u32 outbound)
{
	__u64 connection[] = {p->local.first, p->local.second, p->remote.first, p->remote.second,
			      half_word(p->local_port, p->remote_port)};
	__u64 one = 1;

	bpf_map_update_elem(&blocked, connection, &one, BPF_NOEXIST);
	return drop(outbound);
}

static __always_inline int filter(struct __sk_buff *skb, int ingress)
{
	struct bpf_sock *sk = skb->sk;
	struct socket *stored, s = {}; // s stays in registers: its address is never taken
	struct packet p;
	struct pod *pod;
	int is_listener;
	__u32 refuses;

	if (skb->ifindex == LOOPBACK_IFINDEX || !sk)
		return PASS;
	sk = bpf_sk_fullsock(sk);
	if (!sk || sk->type != SOCK_STREAM || sk->protocol != IPPROTO_TCP)
		return PASS;
	parse(skb, sk, ingress, &p);
	if (!p.is_syn && !p.has_data) // let both ends close the connection
		return PASS;
	stored = bpf_sk_storage_get(&sockets, sk, 0, 0);
	if (stored)
		s = *stored;
	pod = find_pod(s.network, p.local);
	if (!pod || s.from_node)
		return PASS;
	refuses = pod->strict | pod->is_protected;
	if (!ingress && !refuses && stored && !s.outbound)
		return PASS;
	is_listener = sk->state == BPF_TCP_LISTEN;
	if (!stored && !is_listener) {
		s.outbound = !reaches_listener(skb, &p, 0);
		s.user = bpf_get_socket_uid(skb);

		__u64 socket[] = {0, word(s.user, s.outbound)};

		bpf_sk_storage_get(&sockets, sk, socket, BPF_SK_STORAGE_GET_F_CREATE);
	}
	if (s.outbound) {
		if (pod->strict && bypasses_sidecar(pod->network, s.user, &p) && (s.network || !is_known_as_sidecars(sk)))
			return block(&p, 1);
		if (p.has_data && p.remote_port != MTLS_PORT)
			record_callee(pod->id, &p);
		return PASS;
	}

	// A struct caller, which begins with a struct port.
	__u64 caller[] = {pod->id, p.local_port, p.remote.first, p.remote.second};

	if (bpf_map_lookup_elem(&open_ports, caller))
		return PASS;
	if (is_from_node(skb, &p)) {
		stored = bpf_sk_storage_get(&sockets, sk, 0, 0); // looked up again; see words.h
		if (stored && !is_listener)
			stored->from_node = 1;
		return PASS;
	}
	// Let the listener respond with an RST to data for a closed connection.
	if (is_listener && !p.is_syn && reaches_listener(skb, &p, p.remote_port))
		return PASS;
	if (ingress)
		record_caller(caller, refuses);
	if (!refuses)
		return PASS;
	return is_listener ? drop(0) : block(&p, 0);
}

SEC("cgroup_skb/ingress")
int ingress(struct __sk_buff *skb)
{
	return filter(skb, 1);
}

SEC("cgroup_skb/egress")
int egress(struct __sk_buff *skb)
{
	return filter(skb, 0);
}

// No GPL-only helpers are called.
char _license[] SEC("license") = "Apache-2.0";
