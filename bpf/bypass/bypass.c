//go:build ignore

// Records the direct connections from redirected pods to destinations that sidecars proxy, and the HTTP/2 connections
// that sidecars pass through because their first bytes came late. The programs read packets, so it does not matter when
// a connection was opened. They never drop a packet. UAPI only.

#include "../detected.h"
#include "../direct.h"
#include "../headless.h"
#include "../socket.h"
#include "content.h"
#include "detect.h"
#include "handshake.h"

#define SOCK_STREAM 1

// As in redirect.c.
#define ALL_CALLERS 4

struct pod {
	__u64 network; // network namespace cookie
	__u64 sidecar_uid;
	__u64 falls_back; // see redirection.Sidecar
};

// Every field is made of whole words; see words.h. Ports are in host byte order, and times in ns of the monotonic clock.
struct connection {
	struct ip local, remote, dialed;
	__u64 local_port, remote_port, dialed_port;
	__u64 unsupported; // the socket is bound to a device, or cannot use IPv4
	__u64 passed_through; // the socket is the sidecar's; see PASSED_THROUGH
	__u64 began;	   // when the first byte was sent; 0 if the programs missed that
	__u64 packets, http1, http2; // data packets sent, and those that looked like each protocol
	__u64 sent, received;	     // the last data other than HTTP/2 control frames
	__u64 calls;		     // requests that the client has started
	__u64 called, answered;	     // the start of the last request, and the first data received since
	__u64 open_calls, lost;	     // see struct call_count
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 8192);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct ip);
	__type(value, struct pod);
} watched_pods SEC(".maps");

struct { // by socket cookie; an evicted connection returns with its next packet
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__type(key, __u64);
	__type(value, struct connection);
} bypassing SEC(".maps");

// These maps belong to redirect.c.
struct rule {
	__u32 address, tunnel, proxy, refuse, needs_detection, routed;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(key_size, 20);
	__uint(value_size, sizeof(struct rule));
} rules SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(key_size, 20);
	__uint(value_size, 4);
} destinations SEC(".maps");

struct pod_addresses {
	struct ip primary, secondary;
};

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(key_size, 8);
	__uint(value_size, sizeof(struct pod_addresses));
} own_addresses SEC(".maps");

// Returns the address of the pod whose sidecar passes a connection to its own tunnel listener, or zero for any other
// socket on loopback.
static __always_inline struct ip find_tunneling_pod(struct bpf_sock *sk)
{
	volatile struct direct_socket *direct = bpf_sk_storage_get(&direct_sockets, sk, 0, 0);
	struct pod_addresses *addresses;
	__u64 network;
	__u32 flags;

	if (!direct)
		return (struct ip){};
	network = direct->network;
	flags = direct->flags;
	if (!(flags & PASSED_THROUGH))
		return (struct ip){};
	addresses = bpf_map_lookup_elem(&own_addresses, &network);
	return addresses ? addresses->primary : (struct ip){};
}

// Destinations that are redirected only for mTLS do not count: permissive pods reach them directly during every agent
// upgrade, and a tunnel balances nothing.
static __always_inline int is_balanced(struct ip to, __u16 port, __u64 network, __u64 falls_back)
{
	__u64 destination[] = {to.first, to.second, bpf_htons(port)};
	volatile struct rule *rule = bpf_map_lookup_elem(&rules, destination);
	__u32 *address;

	if (rule) {
		__u32 proxy = rule->proxy, bits = rule->needs_detection, routed = rule->routed; // before any branch; see words.h

		return proxy == ALL_CALLERS || (routed & HEADLESS) ||
		       (falls_back && is_detected(bits, network, to, bpf_htons(port)));
	}
	address = bpf_map_lookup_elem(&destinations, destination);
	return address && *address;
}

// Returns the TCP state of a packet's socket and fills c, or returns 0 if the socket bypasses no sidecar. It fills c as
// late as possible, because the kernel adds a speculation barrier to writes to the stack.
static __always_inline int describe(struct __sk_buff *skb, struct connection *c)
{
	struct bpf_sock *sk = skb->sk;
	struct direct_socket *direct;
	struct bpf_tcp_sock *tcp;
	__u64 network, sidecar_uid, falls_back, flags = 0;
	struct pod *pod;

	if (!sk)
		return 0;
	sk = bpf_sk_fullsock(sk);
	if (!sk || sk->type != SOCK_STREAM || sk->protocol != IPPROTO_TCP)
		return 0;
	c->local = skb->ifindex == LOOPBACK_IFINDEX ? find_tunneling_pod(sk) : local_address(sk);
	pod = bpf_map_lookup_elem(&watched_pods, &c->local);
	if (!pod)
		return 0;
	network = pod->network;
	sidecar_uid = pod->sidecar_uid;
	falls_back = pod->falls_back;
	if (bpf_get_socket_uid(skb) == sidecar_uid && skb->priority != PASSTHROUGH_PRIORITY)
		return 0;
	direct = bpf_sk_storage_get(&direct_sockets, sk, 0, 0);
	if (direct) {
		if (direct->network != network) // another pod has the address now
			return 0;
		c->dialed = direct->address;
		c->dialed_port = bpf_ntohs(direct->port);
		flags = direct->flags;
	} else {
		c->dialed = remote_address(sk);
		c->dialed_port = bpf_ntohs(sk->dst_port);
	}
	if (!is_balanced(c->dialed, c->dialed_port, network, falls_back))
		return 0;
	c->remote = remote_address(sk);
	c->local_port = sk->src_port;
	c->remote_port = bpf_ntohs(sk->dst_port);
	c->unsupported = sk->bound_dev_if | (flags & CANNOT_USE_IPV4);
	c->passed_through = flags & PASSED_THROUGH;
	c->began = c->packets = c->http1 = c->http2 = c->sent = c->received = 0;
	c->calls = c->called = c->answered = c->open_calls = c->lost = 0;
	tcp = bpf_tcp_sock(sk);
	if (tcp && tcp->bytes_acked <= 1) // the SYN counts as a byte
		c->began = bpf_ktime_get_ns();
	return sk->state;
}

static __always_inline void record(__u64 *cookie, enum content content, int is_egress, __u64 calls)
{
	__u64 now = bpf_ktime_get_ns();
	struct connection *c;

	if (content == CLOSE)
		bpf_map_delete_elem(&bypassing, cookie);
	if (content <= CLOSE)
		return;
	c = bpf_map_lookup_elem(&bypassing, cookie);
	if (!c)
		return;
	if (is_egress) {
		c->packets++;
		c->http1 += content == HTTP1;
		c->http2 += content >= HTTP2;
	}
	if (calls) {
		c->calls += calls;
		c->called = now;
		c->answered = 0;
	} else if (content == HTTP2_CONTROL) {
		return;
	}
	*(is_egress ? &c->sent : &c->received) = now;
	if (!is_egress && !c->answered)
		c->answered = now;
}

static __always_inline void record_open_calls(struct __sk_buff *skb, struct call_count *count)
{
	__u64 cookie = bpf_get_socket_cookie(skb);
	struct connection *c = bpf_map_lookup_elem(&bypassing, &cookie);

	if (c) {
		c->open_calls = count->open;
		c->lost = count->lost;
	}
}

SEC("cgroup_skb/egress")
int bypass_egress(struct __sk_buff *skb)
{
	struct payload payload = {};
	enum content content;
	struct connection c;
	__u64 cookie;
	int state, is_of_interest;

	if (skb->ifindex == LOOPBACK_IFINDEX && skb->priority != PASSTHROUGH_PRIORITY)
		return PASS;
	state = describe(skb, &c);
	if (!state || (c.passed_through && began_without_preface(skb)))
		return PASS;
	content = classify(skb, &payload);
	cookie = bpf_get_socket_cookie(skb);
	is_of_interest = c.passed_through ? content >= HTTP2 : content > CLOSE;
	if (state == BPF_TCP_ESTABLISHED && is_of_interest && !bpf_map_lookup_elem(&bypassing, &cookie))
		bpf_map_update_elem(&bypassing, &cookie, &c, BPF_NOEXIST);
	record(&cookie, content, 1, content >= HTTP2 ? count_headers(skb, payload.offset) : content == HTTP1);
	return PASS;
}

SEC("cgroup_skb/ingress")
int bypass_ingress(struct __sk_buff *skb)
{
	__u64 cookie;

	if (skb->ifindex == LOOPBACK_IFINDEX)
		return PASS;
	cookie = bpf_get_socket_cookie(skb);
	if (bpf_map_lookup_elem(&bypassing, &cookie))
		record(&cookie, classify(skb, &(struct payload){}), 0, 0);
	return PASS;
}

SEC("cgroup_skb/egress")
int detect_egress(struct __sk_buff *skb)
{
	detect(skb, 1);
	check_handshake(skb, 1);
	return PASS;
}

SEC("cgroup_skb/ingress")
int detect_ingress(struct __sk_buff *skb)
{
	detect(skb, 0);
	check_handshake(skb, 0);
	return PASS;
}

// No GPL-only helpers are called.
char _license[] SEC("license") = "Apache-2.0";
