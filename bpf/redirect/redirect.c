//go:build ignore

// Which connections go to the sidecar of their pod, and by what address. See the
// package's documentation. UAPI alone: no type of the kernel's is looked into.

#include <linux/bpf.h>
#include <linux/in.h>

#include "../words.h"

#ifndef IPPROTO_MPTCP
#define IPPROTO_MPTCP 262
#endif
#define AF_INET 2
#define AF_INET6 10
#define SOL_SOCKET 1
#define SO_KEEPALIVE 9
#define SO_BINDTODEVICE 25
#define SO_BINDTOIFINDEX 62
#define TCP_KEEPIDLE 4
#define TCP_KEEPINTVL 5
#define TCP_USER_TIMEOUT 18
#define SOCK_STREAM 1
#define GO 1
#define REFUSE 0 // connect fails with EPERM

// The layout of the pinned maps. What changes its meaning and not its size needs
// another name. Addresses and ports are in network order, IPv4 is v4-mapped.
struct destination {
	__u32 addr[4];
	__u16 port;
	__u16 zero;
};

struct number {
	struct destination destination;
	__u32 gone; // 1: no pod and no Service has the address any more
	__u64 retired; // ns since boot; 0: in use
};

struct { // netns cookie -> uid whose connections stay as they are
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, __u32);
} pods SEC(".maps");

struct { // destination -> loopback address
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct destination);
	__type(value, __u32);
} destinations SEC(".maps");

struct { // loopback address -> destination, also of those that are no more
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 131072);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u32);
	__type(value, struct number);
} numbers SEC(".maps");

struct { // the number that is given next, and which series it is of, for the agent
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 2);
	__type(key, __u32);
	__type(value, __u32);
} cursor SEC(".maps");

// What became of connections of chosen pods to chosen destinations.
enum outcome {
	REDIRECTED4,
	REDIRECTED6,
	EXEMPT,
	NO_LISTENER,
	BOUND_DEVICE,
	IPV6_ALONE,
	OUTCOMES,
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, OUTCOMES);
	__type(key, __u32);
	__type(value, __u64);
} counters SEC(".maps");

struct { // netns cookie -> connections that were redirected; the agent adds the entries
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, __u64);
} connections SEC(".maps");

struct tls_pod {
	__u64 id; // for the agent
	__u32 strict;
	__u32 zero;
};

struct { // netns cookie -> pod whose sidecar has TLS
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct tls_pod);
} tls_pods SEC(".maps");

struct { // when the agent last said that it runs, ns of the monotonic clock. Not pinned
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} heartbeat SEC(".maps");

// How old the heartbeat may be, in ns.
#define PATIENCE (180 * 1000000000ULL)

// The port of the sidecar's listener, in host order.
const volatile __u16 capture_port = 15002;

static __always_inline void count(__u32 outcome)
{
	__u64 *n = array_element(&counters, outcome);
	if (n)
		*n += 1;
}

// A connection of this network namespace was redirected.
static __always_inline void redirected(struct bpf_sock_addr *ctx, __u32 outcome)
{
	__u64 cookie = bpf_get_netns_cookie(ctx);
	__u64 *n = bpf_map_lookup_elem(&connections, &cookie);

	if (n)
		__sync_fetch_and_add(n, 1);
	count(outcome);
}

static __always_inline int is_tcp(struct bpf_sock_addr *ctx)
{
	__u32 protocol = ctx->protocol;
	return ctx->type == SOCK_STREAM && (protocol == IPPROTO_TCP || protocol == IPPROTO_MPTCP);
}

// Somebody listens where the connection would go, else it goes its own way.
static __always_inline int listens(struct bpf_sock_addr *ctx)
{
	__u64 tuple[] = {word(0, bpf_htonl(INADDR_LOOPBACK)), half_word(0, bpf_htons(capture_port))};
	struct bpf_sock *sk;
	int listen;

	sk = bpf_sk_lookup_tcp(ctx, (void *)tuple, TUPLE4_SIZE, BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return 0;
	listen = sk->state == BPF_TCP_LISTEN;
	bpf_sk_release(sk);
	return listen;
}

// An agent runs, or ran until a moment ago. Without one the sidecar's endpoints
// become old, and the Service's own address is the better one.
static __always_inline int agent_runs(void)
{
	__u64 *last = array_element(&heartbeat, 0);

	return last && *last + PATIENCE >= bpf_ktime_get_ns();
}

// The loopback address to which a connection goes instead, 0 for none. Sets strict
// if the connection must not go directly.
static __always_inline __u32 instead(struct bpf_sock_addr *ctx, struct ip to, int *strict)
{
	__u64 destination[] = {to.first, to.second, (__u16)ctx->user_port};
	struct bpf_sock *sk = ctx->sk;
	__u64 cookie = bpf_get_netns_cookie(ctx);
	__u32 *exempt, *address;
	struct tls_pod *tls;

	exempt = bpf_map_lookup_elem(&pods, &cookie);
	if (!exempt)
		return 0;
	address = bpf_map_lookup_elem(&destinations, destination);
	if (!address)
		return 0;
	tls = bpf_map_lookup_elem(&tls_pods, &cookie);
	if (!tls && !agent_runs())
		return 0;
	if ((__u32)bpf_get_current_uid_gid() == *exempt) {
		count(EXEMPT);
		return 0;
	}
	*strict = tls && tls->strict;
	if (!sk || sk->bound_dev_if) { // loopback cannot be reached by another link
		count(BOUND_DEVICE);
		return 0;
	}
	if (!*strict && !listens(ctx)) { // else the closed port refuses the connection
		count(NO_LISTENER);
		return 0;
	}
	return *address;
}

SEC("cgroup/connect4")
int connect4(struct bpf_sock_addr *ctx)
{
	__u32 address;
	int strict = 0;

	if (!is_tcp(ctx))
		return GO;
	address = instead(ctx, ip_from4(ctx->user_ip4), &strict);
	if (!address)
		return strict ? REFUSE : GO;
	ctx->user_ip4 = address;
	ctx->user_port = bpf_htons(capture_port);
	redirected(ctx, REDIRECTED4);
	return GO;
}

// Binds an IPv6 socket to an address, without a port. Returns 0 on success.
static __always_inline long bind6(struct bpf_sock_addr *ctx, struct ip address)
{
	// struct sockaddr_in6: family, port and flow label, then the address and the scope.
	__u64 sockaddr[] = {AF_INET6, address.first, address.second, 0};

	return bpf_bind(ctx, (struct sockaddr *)sockaddr, sizeof(sockaddr));
}

// A socket that was bound to loopback (by speaks4, for a connection that it had
// before) could reach nothing else. Its source is the kernel's to choose again.
static __always_inline void unbind6(struct bpf_sock_addr *ctx)
{
	struct bpf_sock *sk = ctx->sk;
	struct ip source;

	if (!sk)
		return;
	source = ip_from6(sk->src_ip6[0], sk->src_ip6[1], sk->src_ip6[2], sk->src_ip6[3]);
	if (ip_is4(source) && ip_to4(source) == bpf_htonl(INADDR_LOOPBACK))
		bind6(ctx, (struct ip){});
}

// A socket that may speak IPv6 alone (IPV6_V6ONLY) cannot go to an address of
// IPv4. The kernel says so when it is bound to one, which is done without a port,
// to the source that the connection has anyway. Nor can one that is bound already.
static __always_inline int speaks4(struct bpf_sock_addr *ctx)
{
	return bind6(ctx, ip_from4(bpf_htonl(INADDR_LOOPBACK))) == 0;
}

SEC("cgroup/connect6")
int connect6(struct bpf_sock_addr *ctx)
{
	struct ip to = ip_from6(ctx->user_ip6[0], ctx->user_ip6[1], ctx->user_ip6[2], ctx->user_ip6[3]);
	__u32 address;
	int strict = 0;

	if (!is_tcp(ctx))
		return GO;
	address = instead(ctx, to, &strict);
	if (address && !ip_is4(to) && !speaks4(ctx)) {
		count(IPV6_ALONE);
		address = 0;
	}
	if (!address) {
		if (!ip_is4(to) || !is_loopback4(ip_to4(to)))
			unbind6(ctx);
		return strict ? REFUSE : GO;
	}
	ctx->user_ip6[0] = 0;
	ctx->user_ip6[1] = 0;
	ctx->user_ip6[2] = bpf_htonl(0xffff);
	ctx->user_ip6[3] = address;
	ctx->user_port = bpf_htons(capture_port);
	redirected(ctx, REDIRECTED6);
	return GO;
}

static __always_inline struct number *find_number(__u32 address)
{
	__u64 key = address;

	return bpf_map_lookup_elem(&numbers, &key);
}

// The destination behind the peer that the kernel has, if that is one of ours:
// a socket that has gone elsewhere since has another.
static __always_inline struct number *behind(struct bpf_sock_addr *ctx, __u32 address, __u16 port)
{
	if (port != bpf_htons(capture_port) || !is_loopback4(address) || !is_tcp(ctx))
		return 0;
	return find_number(address);
}

SEC("cgroup/getpeername4")
int getpeername4(struct bpf_sock_addr *ctx)
{
	struct number *n = behind(ctx, ctx->user_ip4, (__u16)ctx->user_port);

	if (n) {
		ctx->user_ip4 = n->destination.addr[3];
		ctx->user_port = n->destination.port;
	}
	return GO;
}

SEC("cgroup/getpeername6")
int getpeername6(struct bpf_sock_addr *ctx)
{
	__u32 a0 = ctx->user_ip6[0], a1 = ctx->user_ip6[1], a2 = ctx->user_ip6[2], a3 = ctx->user_ip6[3];
	struct number *n;

	if (a0 != 0 || a1 != 0 || a2 != bpf_htonl(0xffff))
		return GO;
	n = behind(ctx, a3, (__u16)ctx->user_port);
	if (n) {
		ctx->user_ip6[0] = n->destination.addr[0];
		ctx->user_ip6[1] = n->destination.addr[1];
		ctx->user_ip6[2] = n->destination.addr[2];
		ctx->user_ip6[3] = n->destination.addr[3];
		ctx->user_port = n->destination.port;
	}
	return GO;
}

static __always_inline long set_option(struct bpf_sock_ops *ctx, int level, int option, __u64 value)
{
	return bpf_setsockopt(ctx, level, option, &value, sizeof(int));
}

// Ends redirected connections whose destination has gone for good: the sidecar's end
// would stay open, and the application would go on calling what is no more. The
// sidecar's socket gets no more packets, so the kernel resets the connection when the
// application sends the next one. A connection is looked at when a round trip was
// measured, that is when the application has acknowledged what the sidecar sent.
SEC("sockops")
int reset(struct bpf_sock_ops *ctx)
{
	__u32 op = ctx->op, address = ctx->local_ip4;
	__u64 link = half_word('e' | 't' << 8, 'h' | '0' << 8); // "eth0"
	struct number *n;

	if ((op != BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB && op != BPF_SOCK_OPS_RTT_CB) ||
	    ctx->family != AF_INET || ctx->local_port != capture_port || !is_loopback4(address))
		return GO;
	if (op == BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB) {
		bpf_sock_ops_cb_flags_set(ctx, ctx->bpf_sock_ops_cb_flags | BPF_SOCK_OPS_RTT_CB_FLAG);
		return GO;
	}
	n = find_number(address);
	if (!n || !n->gone)
		return GO;
	// Only packets of another link than loopback would be the socket's. No link has
	// the index; kernels before 6.1 take a name alone.
	if (set_option(ctx, SOL_SOCKET, SO_BINDTOIFINDEX, 0x7fffffff))
		bpf_setsockopt(ctx, SOL_SOCKET, SO_BINDTODEVICE, &link, sizeof(link));
	// The sidecar notices within seconds: nobody answers its probes.
	set_option(ctx, IPPROTO_TCP, TCP_USER_TIMEOUT, 1000);
	set_option(ctx, IPPROTO_TCP, TCP_KEEPIDLE, 1);
	set_option(ctx, IPPROTO_TCP, TCP_KEEPINTVL, 1);
	set_option(ctx, SOL_SOCKET, SO_KEEPALIVE, 1);
	return GO;
}

// Helpers of the kernel's that are its own license's alone are not called.
char _license[] SEC("license") = "Apache-2.0";
