//go:build ignore

// Which TCP packets of pods with TLS are plaintext, and which of them are dropped. See the
// package's documentation. UAPI only.

#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/tcp.h>

#include "../words.h"

#define DROP 0
#define PASS 1
#define SOCK_STREAM 1
#define LOOPBACK 1 // the index of the link, in every network namespace

// A network namespace numbers those to which its links lead, from 0. The node's is the first,
// unless the network plugin created a link in a temporary namespace.
#define NEIGHBOURS 4

// All maps are pinned by name, so a map with another layout needs another name. Ports are in
// host order unless a comment says otherwise.

struct address { // IPv4 is v4-mapped
	__u8 bytes[16];
} __attribute__((aligned(4)));

struct pod {
	__u64 id;
	__u64 network; // cookie of its network namespace; 0: not known
	__u32 strict;
	__u32 zero;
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
	__u64 network; // 0: the socket is older than the programs
	__u32 user;    // who opened the connection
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

// These maps are those of redirect.c.
MAP(pods, BPF_MAP_TYPE_HASH, 16384, BPF_F_NO_PREALLOC, __u64, __u32);
MAP(destinations, BPF_MAP_TYPE_HASH, 65536, BPF_F_NO_PREALLOC, struct destination, __u32);

// The programs write these maps. An accepted socket gets a copy of its listener's entry.
MAP(sockets, BPF_MAP_TYPE_SK_STORAGE, 0, BPF_F_NO_PREALLOC | BPF_F_CLONE, int, struct socket);
MAP(callers, BPF_MAP_TYPE_LRU_HASH, 8192, 0, struct caller, struct seen);
MAP(blocked, BPF_MAP_TYPE_HASH, 4096, 0, struct connection, __u8);
MAP(dropped, BPF_MAP_TYPE_ARRAY, 2, 0, __u32, __u64); // by socket.outbound

// Before Linux 6.15 a program for packets cannot ask for the network namespace. So it is noted
// when a socket connects or listens.
static __always_inline int note_connect(struct bpf_sock_addr *ctx)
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
	return note_connect(ctx);
}

SEC("cgroup/connect6")
int connect6(struct bpf_sock_addr *ctx)
{
	return note_connect(ctx);
}

SEC("sockops")
int listen(struct bpf_sock_ops *ctx)
{
	struct bpf_sock *sk = ctx->sk;
	struct socket *s;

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
	__u64 opens; // a SYN without ACK
	__u64 has_data;
};

// A packet whose TCP header is not found, as behind IPv6 extension headers, counts as a SYN
// with data.
static __always_inline void parse(struct __sk_buff *skb, struct bpf_sock *sk, int ingress, struct packet *p)
{
	struct ip *from = ingress ? &p->remote : &p->local, *to = ingress ? &p->local : &p->remote;
	STACK_BUFFER(struct tcphdr, tcp);
	__u32 offset, protocol;

	p->opens = p->has_data = 1;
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
	p->opens = tcp->syn && !tcp->ack;
	p->has_data = skb->len > offset + tcp->doff * 4;
}

// Returns the state of the socket that would get a packet in a network namespace, 0 if there
// is none.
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

// Reports whether a packet from a remote port would reach a listener of the pod, and neither a
// connection nor a handshake.
static __always_inline int reaches_listener(struct __sk_buff *skb, struct packet *p, __u16 remote_port)
{
	return socket_state(skb, BPF_F_CURRENT_NETNS, p->ip4, p->remote, remote_port, p->local, p->local_port) == BPF_TCP_LISTEN;
}

// Reports whether the other end of the connection is a socket of the node. The source address
// does not tell: forwarded packets are masqueraded to the node's address.
static __always_inline int is_from_node(struct __sk_buff *skb, struct packet *p)
{
#pragma unroll
	for (int network = 0; network < NEIGHBOURS; network++) {
		__u32 state = socket_state(skb, network, p->ip4, p->local, p->local_port, p->remote, p->remote_port);

		if (state && state != BPF_TCP_LISTEN && state != BPF_TCP_TIME_WAIT)
			return 1;
	}
	return 0;
}

// The address counts only if the namespace of the socket or that of the pod is not known:
// another pod may have the address by now.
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
	__u32 *sidecar = bpf_map_lookup_elem(&pods, &network);

	return sidecar && *sidecar != user && bpf_map_lookup_elem(&destinations, destination);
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
	int listens;

	if (skb->ifindex == LOOPBACK || !sk)
		return PASS;
	sk = bpf_sk_fullsock(sk);
	if (!sk || sk->type != SOCK_STREAM || sk->protocol != IPPROTO_TCP)
		return PASS;
	parse(skb, sk, ingress, &p);
	if (!p.opens && !p.has_data) // both ends can still close
		return PASS;
	stored = bpf_sk_storage_get(&sockets, sk, 0, 0);
	if (stored)
		s = *stored;
	pod = find_pod(s.network, p.local);
	if (!pod || s.from_node || (!ingress && !pod->strict))
		return PASS;
	listens = sk->state == BPF_TCP_LISTEN;
	if (!stored && !listens) {
		s.outbound = !reaches_listener(skb, &p, 0);
		s.user = bpf_get_socket_uid(skb);

		__u64 socket[] = {0, word(s.user, s.outbound)};

		bpf_sk_storage_get(&sockets, sk, socket, BPF_SK_STORAGE_GET_F_CREATE);
	}
	if (s.outbound)
		return pod->strict && bypasses_sidecar(pod->network, s.user, &p) ? block(&p, 1) : PASS;

	// A struct caller, which begins with a struct port.
	__u64 caller[] = {pod->id, p.local_port, p.remote.first, p.remote.second};

	if (bpf_map_lookup_elem(&open_ports, caller))
		return PASS;
	if (is_from_node(skb, &p)) {
		stored = bpf_sk_storage_get(&sockets, sk, 0, 0); // looked up again; see words.h
		if (stored && !listens)
			stored->from_node = 1;
		return PASS;
	}
	// The listener answers data of a connection that has ended with a reset.
	if (listens && !p.opens && reaches_listener(skb, &p, p.remote_port))
		return PASS;
	if (ingress)
		record_caller(caller, pod->strict);
	if (!pod->strict)
		return PASS;
	return listens ? drop(0) : block(&p, 0);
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

// No helper is called that needs the kernel's own license.
char _license[] SEC("license") = "Apache-2.0";
