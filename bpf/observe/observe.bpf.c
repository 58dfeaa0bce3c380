//go:build ignore

// Counts the outcomes of TCP connections opened in a cgroup, by destination. UAPI only: no vmlinux.h, no CO-RE.
//
// A socket is marked when it sends its SYN. Sockops programs share their callback flags and receive each other's
// callbacks, so the mark identifies the connections that this program tracks. A failed connection attempt is classified
// by the first matching rule:
//
//	a segment was received                           refused (RST)
//	the kernel gave up (RTO callback: expired)       timed out
//	closed by the caller after a SYN retransmission  timed out
//	closed by the caller before that                 given up
//	none of the above                                unreachable (ICMP, no neighbor)
//
// A socket that is older than the programs is marked when it next sends a packet. It is listed as open, but not counted.

#include <linux/in.h>

#include "../socket.h"
#include "../words.h"

#define AF_INET6 10
#define SOCK_STREAM 1
#define LOOPBACK_IFINDEX 1

// IPv4 addresses are IPv4-mapped, regardless of the socket's family.
struct destination {
	__u32 addr[4]; // network byte order
	__u32 port;
};

// An established or connecting connection.
struct connection {
	__u32 local[4];
	__u32 remote[4];
	__u16 local_port;
	__u16 remote_port;
};

struct counts {
	__u64 connects;
	__u64 ok;
	__u64 refused;
	__u64 timed_out;
	__u64 unreachable;
	__u64 given_up;
	__u64 retransmits; // segments, including SYNs
};

// SYN round-trip times are in microseconds, and 0 until the first sample. If two CPUs write concurrently, one sample is
// lost.
struct observed {
	struct counts counts;
	__u64 last; // CLOCK_MONOTONIC, nanoseconds
	__u64 opened; // start of the latest completed connection attempt; same clock
	__u32 rtt_last;
	__u32 rtt_min;
	__u32 rtt_ewma; // a new sample has a weight of 1/8
	__u32 end; // outcome of that attempt: one of END_*
};

// Connection outcomes. 0 means none yet.
#define END_OK 1
#define END_REFUSED 2
#define END_TIMED_OUT 3
#define END_UNREACHABLE 4
#define END_GIVEN_UP 5

// Number of SYN round-trip histogram buckets. The bounds start at 64 us and grow by a factor of 4.
#define BUCKETS 8

struct totals {
	struct counts counts;
	__u64 samples;
	__u64 rtt_sum; // microseconds
	__u64 rtt[BUCKETS];
};

struct mark {
	__u64 opened; // CLOCK_MONOTONIC, nanoseconds; 0 if the socket is inbound or older than the programs
	__u64 key[5]; // in fp_open
	__u8 listed; // fp_open has the key
	__u8 open; // neither established nor failed
	__u8 closed;
	__u8 expired;
};

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct destination);
	__type(value, struct observed);
} fp_observed SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct connection);
	__type(value, __u32); // always 0
} fp_open SEC(".maps");

// The destinations that each local address has connected to. The key's local_port is 0.
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__type(key, struct connection);
	__type(value, __u64); // start of the latest established connection; CLOCK_MONOTONIC, nanoseconds
} fp_dialed SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct totals);
} fp_totals SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct mark);
} fp_sockets SEC(".maps");

// Removes a socket from fp_open. It does so only once, because another socket may then get the same key.
static __always_inline void unlist_connection(struct mark *m)
{
	if (!m->listed)
		return;
	m->listed = 0;
	bpf_map_delete_elem(&fp_open, m->key);
}

// Adds a socket to fp_open, in place of its previous connection.
static __always_inline void list_connection(struct mark *m, struct ip from, __u16 from_port, struct ip to, __u16 to_port)
{
	__u64 zero = 0;

	unlist_connection(m);
	m->key[0] = from.first;
	m->key[1] = from.second;
	m->key[2] = to.first;
	m->key[3] = to.second;
	m->key[4] = half_word(from_port, to_port);
	m->listed = 1;
	bpf_map_update_elem(&fp_open, m->key, &zero, BPF_ANY);
}

static __always_inline void record_dialed(struct ip from, struct ip to, __u16 to_port, __u64 opened)
{
	__u64 connection[] = {from.first, from.second, to.first, to.second, half_word(0, to_port)};

	bpf_map_update_elem(&fp_dialed, connection, &opened, BPF_ANY);
}

static __always_inline struct observed *get_or_create_stats(struct ip to, __u16 port)
{
	__u64 destination[] = {to.first, to.second, port};
	__u64 empty[sizeof(struct observed) / sizeof(__u64)] = {};
	struct observed *o = bpf_map_lookup_elem(&fp_observed, destination);

	if (o)
		return o;
	bpf_map_update_elem(&fp_observed, destination, empty, BPF_NOEXIST);
	return bpf_map_lookup_elem(&fp_observed, destination);
}

// Even per-CPU counters need atomics: an interrupt can run another socket's callback on the same CPU.
#define COUNT(field, n)                                      \
	do {                                                 \
		__sync_fetch_and_add(&o->counts.field, (n)); \
		__sync_fetch_and_add(&t->counts.field, (n)); \
	} while (0)

// Records an outcome. A connection that times out completes long after later ones have succeeded, so the most recently
// started connection determines the destination's outcome.
#define RECORD_OUTCOME(field, outcome)          \
	do {                                    \
		COUNT(field, 1);                \
		if (m->opened >= o->opened) {   \
			o->opened = m->opened;  \
			o->end = (outcome);     \
		}                               \
	} while (0)

static __always_inline void record_rtt(struct observed *o, struct totals *t, __u32 us)
{
	o->rtt_last = us;
	if (!o->rtt_min || us < o->rtt_min)
		o->rtt_min = us;
	o->rtt_ewma = o->rtt_ewma ? o->rtt_ewma - o->rtt_ewma / 8 + us / 8 : us;
	__sync_fetch_and_add(&t->samples, 1);
	__sync_fetch_and_add(&t->rtt_sum, us);
	// Unrolled for constant offsets: the verifier rejects a variable offset without CAP_PERFMON.
#pragma unroll
	for (int i = 0; i < BUCKETS; i++)
		if (us <= 64u << (2 * i))
			__sync_fetch_and_add(&t->rtt[i], 1);
}

SEC("sockops")
int fp_sockops(struct bpf_sock_ops *ctx)
{
	// Read all context fields up front. The compiler may turn a read behind a branch into a load through a computed
	// pointer, which the verifier rejects.
	__u32 op = ctx->op, family = ctx->family;
	__u32 old_state = ctx->args[0], arg1 = ctx->args[1], expired = ctx->args[2];
	__u32 ip4 = ctx->remote_ip4, port = ctx->remote_port;
	__u32 a0 = ctx->remote_ip6[0], a1 = ctx->remote_ip6[1], a2 = ctx->remote_ip6[2], a3 = ctx->remote_ip6[3];
	__u32 from4 = ctx->local_ip4, from_port = ctx->local_port;
	__u32 f0 = ctx->local_ip6[0], f1 = ctx->local_ip6[1], f2 = ctx->local_ip6[2], f3 = ctx->local_ip6[3];
	__u32 srtt = ctx->srtt_us, retransmits = ctx->total_retrans, segs_in = ctx->segs_in, flags = ctx->bpf_sock_ops_cb_flags;
	struct bpf_sock *sk = ctx->sk;
	asm volatile("" ::: "memory");

	struct ip from, to;
	struct observed *o;
	struct totals *t;
	struct mark *m;

	switch (op) {
	case BPF_SOCK_OPS_TCP_CONNECT_CB:
	case BPF_SOCK_OPS_ACTIVE_ESTABLISHED_CB:
	case BPF_SOCK_OPS_RETRANS_CB:
	case BPF_SOCK_OPS_RTO_CB:
	case BPF_SOCK_OPS_STATE_CB:
		break;
	default:
		return 1;
	}
	if (!sk)
		return 1;
	if (family == AF_INET) {
		from = ip_from4(from4);
		to = ip_from4(ip4);
	} else if (family == AF_INET6) {
		from = ip_from6(f0, f1, f2, f3);
		to = ip_from6(a0, a1, a2, a3);
	} else {
		return 1;
	}
	port = bpf_ntohl(port);

	if (op == BPF_SOCK_OPS_TCP_CONNECT_CB) {
		// Ignore loopback, which involves no network path.
		if (ip_is4(to) ? is_loopback4(ip_to4(to)) : !to.first && to.second == word(0, bpf_htonl(1)))
			return 1;
		m = bpf_sk_storage_get(&fp_sockets, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
		if (!m)
			return 1;
		// The socket may have been connected before.
		m->opened = bpf_ktime_get_ns();
		m->open = 1;
		m->closed = 0;
		m->expired = 0;
		bpf_sock_ops_cb_flags_set(ctx, flags | BPF_SOCK_OPS_STATE_CB_FLAG | BPF_SOCK_OPS_RETRANS_CB_FLAG | BPF_SOCK_OPS_RTO_CB_FLAG);
	} else {
		m = bpf_sk_storage_get(&fp_sockets, sk, 0, 0);
		if (!m || !m->opened)
			return 1;
	}

	if (op == BPF_SOCK_OPS_RTO_CB) {
		if (expired)
			m->expired = 1;
		return 1;
	}
	if (op == BPF_SOCK_OPS_TCP_CONNECT_CB)
		list_connection(m, from, from_port, to, port);
	if (op == BPF_SOCK_OPS_STATE_CB && arg1 == BPF_TCP_CLOSE)
		unlist_connection(m);
	if (op == BPF_SOCK_OPS_STATE_CB && (!m->open || arg1 != BPF_TCP_CLOSE))
		return 1;

	o = get_or_create_stats(to, port);
	t = array_element(&fp_totals, 0);
	if (!o || !t)
		return 1;
	o->last = bpf_ktime_get_ns();
	switch (op) {
	case BPF_SOCK_OPS_TCP_CONNECT_CB:
		COUNT(connects, 1);
		break;
	case BPF_SOCK_OPS_ACTIVE_ESTABLISHED_CB:
		m->open = 0;
		RECORD_OUTCOME(ok, END_OK);
		record_dialed(from, to, port, m->opened);
		// There is no sample if the SYN was retransmitted without TCP timestamps.
		if (srtt >> 3)
			record_rtt(o, t, srtt >> 3);
		break;
	case BPF_SOCK_OPS_RETRANS_CB:
		COUNT(retransmits, arg1);
		break;
	case BPF_SOCK_OPS_STATE_CB:
		m->open = 0;
		if (old_state != BPF_TCP_SYN_SENT)
			break;
		if (segs_in)
			RECORD_OUTCOME(refused, END_REFUSED);
		else if (m->expired || (m->closed && retransmits))
			RECORD_OUTCOME(timed_out, END_TIMED_OUT);
		else if (m->closed)
			RECORD_OUTCOME(given_up, END_GIVEN_UP);
		else
			RECORD_OUTCOME(unreachable, END_UNREACHABLE);
		break;
	}
	return 1;
}

// Records that the caller closed the socket, so that the following state change is attributed to the caller.
SEC("cgroup/sock_release")
int fp_release(struct bpf_sock *ctx)
{
	struct mark *m = bpf_sk_storage_get(&fp_sockets, ctx, 0, 0);

	if (!m)
		return 1;
	if (m->open)
		m->closed = 1;
	// The kernel may keep the socket for minutes, and reports no state changes of one that is older than the programs.
	unlist_connection(m);
	return 1;
}

// Reports whether a listener has the local address of a connection, which means that the connection was accepted.
static __always_inline int is_inbound(struct __sk_buff *skb, struct ip local, __u16 local_port, struct ip remote)
{
	__u64 ports = half_word(0, bpf_htons(local_port));
	struct bpf_sock *listener;
	__u32 state;

	if (ip_is4(local)) {
		__u64 tuple[] = {word(ip_to4(remote), ip_to4(local)), ports};

		listener = bpf_skc_lookup_tcp(skb, (void *)tuple, TUPLE4_SIZE, BPF_F_CURRENT_NETNS, 0);
	} else {
		__u64 tuple[] = {remote.first, remote.second, local.first, local.second, ports};

		listener = bpf_skc_lookup_tcp(skb, (void *)tuple, TUPLE6_SIZE, BPF_F_CURRENT_NETNS, 0);
	}
	if (!listener)
		return 0;
	state = listener->state; // otherwise the compiler tests the pointer after its release
	bpf_sk_release(listener);
	return state == BPF_TCP_LISTEN;
}

// Adds outbound connections that are older than the programs to fp_open. It marks inbound sockets too, so that a
// socket's later packets cost only the lookup of its mark.
SEC("cgroup_skb/egress")
int fp_egress(struct __sk_buff *skb)
{
	struct bpf_sock *sk = skb->sk;
	struct ip local, remote;
	__u16 local_port, remote_port;
	struct mark *m;

	if (skb->ifindex == LOOPBACK_IFINDEX || !sk)
		return 1;
	sk = bpf_sk_fullsock(sk);
	if (!sk || sk->type != SOCK_STREAM || sk->protocol != IPPROTO_TCP)
		return 1;
	// In other states the socket may have been released, so that nothing would remove its entry.
	if (sk->state != BPF_TCP_ESTABLISHED && sk->state != BPF_TCP_SYN_SENT)
		return 1;
	if (bpf_sk_storage_get(&fp_sockets, sk, 0, 0))
		return 1;
	local = local_address(sk);
	remote = remote_address(sk);
	local_port = sk->src_port;
	remote_port = bpf_ntohs(sk->dst_port);
	if (is_inbound(skb, local, local_port, remote)) {
		bpf_sk_storage_get(&fp_sockets, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
		return 1;
	}
	m = bpf_sk_storage_get(&fp_sockets, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
	if (!m)
		return 1;
	list_connection(m, local, local_port, remote, remote_port);
	return 1;
}

char LICENSE[] SEC("license") = "Apache-2.0";
