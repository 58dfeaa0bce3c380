//go:build ignore

// Redirects selected pod connections to the pod's sidecar. See the package documentation. UAPI only: no kernel-internal
// types are accessed.

#include <linux/bpf.h>
#include <linux/in.h>

#include "../attempts.h"
#include "../detected.h"
#include "../direct.h"
#include "../headless.h"
#include "../words.h"

#ifndef IPPROTO_MPTCP
#define IPPROTO_MPTCP 262
#endif
#define AF_INET 2
#define AF_INET6 10
#define SO_BINDTODEVICE 25
#define SO_BINDTOIFINDEX 62
#define TCP_KEEPIDLE 4
#define TCP_KEEPINTVL 5
#define TCP_USER_TIMEOUT 18
#define SOCK_STREAM 1
#define ALLOW 1
#define DENY 0 // connect fails with EPERM

// Layouts of the pinned maps. A map whose meaning changes while its size stays the same must be renamed. Addresses and
// ports are in network byte order, and IPv4 addresses are IPv4-mapped.
struct destination {
	__u32 addr[4];
	__u16 port;
	__u16 zero;
};

struct number {
	struct destination destination;
	__u32 gone; // 1 if no pod or Service has the address anymore
	__u64 retired; // ns since boot; 0: in use
};

struct { // netns cookie -> UID that is exempt from redirection
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, __u32);
} pods SEC(".maps");

// The values of redirection.Callers. Each set contains the previous one.
enum callers { NO_CALLERS, STRICT_CALLERS, CAPABLE_CALLERS, TLS_CALLERS, ALL_CALLERS };

// See redirection.Rule.
struct rule {
	__u32 address;
	__u32 tunnel, proxy, refuse; // enum callers
	__u32 needs_detection, routed;
};

// See redirection.Sidecar.
struct sidecar {
	__u32 detects, tunnels, uncertified;
};

// A bit in sidecar.detects. Its first bit is always set, for the programs of v0.7.0.
#define FALLS_BACK 2

struct { // destination -> rule; overrides destinations
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct destination);
	__type(value, struct rule);
} rules SEC(".maps");

struct { // netns cookie -> sidecar
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct sidecar);
} sidecars SEC(".maps");

struct pod_addresses {
	struct ip primary, secondary; // zero if the pod has none
};

struct { // netns cookie -> the pod's own addresses
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct pod_addresses);
} own_addresses SEC(".maps");

struct { // proxied destination that speaks HTTP -> loopback address
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct destination);
	__type(value, __u32);
} destinations SEC(".maps");

struct { // loopback address -> destination, including retired destinations
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 131072);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u32);
	__type(value, struct number);
} numbers SEC(".maps");

struct { // the next number to assign, and the series; used only by the agent
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 2);
	__type(key, __u32);
	__type(value, __u32);
} cursor SEC(".maps");

// Outcomes of connections from redirected pods to redirected destinations.
enum outcome {
	REDIRECTED4,
	REDIRECTED6,
	EXEMPT,
	NO_LISTENER,
	BOUND_DEVICE,
	IPV6_ONLY,
	OUTCOMES,
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, OUTCOMES);
	__type(key, __u32);
	__type(value, __u64);
} counters SEC(".maps");

struct { // netns cookie -> number of redirected connections; the agent creates the entries
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, __u64);
} connections SEC(".maps");

struct tls_pod {
	__u64 id; // used only by the agent
	__u32 strict;
	__u32 is_protected; // used only by the agent
};

struct { // netns cookie -> pod whose sidecar uses mTLS
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 4096);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, struct tls_pod);
} tls_pods SEC(".maps");

struct { // time of the agent's last heartbeat, in ns of the monotonic clock; not pinned
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} heartbeat SEC(".maps");

struct { // a socket of the agent, which the kernel removes when the agent exits; not pinned
	__uint(type, BPF_MAP_TYPE_SOCKMAP);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} presence SEC(".maps");

struct { // Service ports without endpoints; not pinned
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct destination);
	__type(value, __u32); // unused
} refusals SEC(".maps");

struct { // when the refusals expire, in ns of the monotonic clock; not pinned
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} refusal_expiry SEC(".maps");

struct { // netns cookie and number -> when the sidecar gave up on it, in ns of the monotonic clock; not pinned
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 4096);
	__uint(key_size, 16);
	__uint(value_size, 8);
} failed_pods SEC(".maps");

struct { // netns cookie and address of a headless Service's pod -> like failed_pods, or 0; not pinned
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 16384);
	__uint(key_size, 32);
	__uint(value_size, 8);
} dialed_members SEC(".maps");

struct { // number -> 1 if a proxied connection has carried data; the agent creates the entries; not pinned
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u32);
	__type(value, __u64);
} watched_numbers SEC(".maps");

// How long a failed pod is refused if it can only be reached through the sidecar. This is gRPC's first backoff.
#define REFUSE_FAILED_NS 1000000000ULL

// How long a failed pod is refused once it has left its headless Service.
#define REFUSE_DEPARTED_NS (10 * 1000000000ULL)

// Maximum age of the heartbeat.
#define HEARTBEAT_TIMEOUT_NS (180 * 1000000000ULL)

// The ports of the sidecar's listeners, in host order; see package redirection.
const volatile __u16 capture_port = 15002;
#define TUNNEL_PORT (capture_port + 1)
#define ROUTED_PORT (capture_port + 2)
#define CLOSED_PORT 0
#define ORIGINAL_PORT 0 // redirection.OriginalPort

// redirection.IPv6Source, in host order.
#define IPV6_SOURCE 0x7f000606

// The source addresses of a sidecar's connections to its application; see is_inbound_hop.
#define HOP_SOURCE4 bpf_htonl(0x7f000607)
#define HOP_SOURCE6 ip_from6(0, 0, 0, bpf_htonl(1))
#define MTLS_PORT 15008

static __always_inline void count(__u32 outcome)
{
	__u64 *n = array_element(&counters, outcome);
	if (n)
		*n += 1;
}

// Counts a redirected connection, both for its network namespace and by outcome.
static __always_inline void count_redirected(struct bpf_sock_addr *ctx, __u32 outcome)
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

// Reports whether a socket is listening on one of the sidecar's ports.
static __always_inline int is_listening(struct bpf_sock_addr *ctx, __u16 port)
{
	__u64 tuple[] = {word(0, bpf_htonl(INADDR_LOOPBACK)), half_word(0, bpf_htons(port))};
	struct bpf_sock *sk;
	int listening;

	sk = bpf_sk_lookup_tcp(ctx, (void *)tuple, TUPLE4_SIZE, BPF_F_CURRENT_NETNS, 0);
	if (!sk)
		return 0;
	listening = sk->state == BPF_TCP_LISTEN;
	bpf_sk_release(sk);
	return listening;
}

// Reports whether the agent's heartbeat is recent. Without an agent, the Service's own address is the safer choice for a
// sidecar that cannot fall back to it.
static __always_inline int agent_is_alive(void)
{
	__u64 *last = array_element(&heartbeat, 0);

	return last && *last + HEARTBEAT_TIMEOUT_NS >= bpf_ktime_get_ns();
}

// Reports whether the agent is running at this moment. A sidecar needs it for the first connection to a destination.
static __always_inline int agent_is_running(void)
{
	struct bpf_sock *sk = array_element(&presence, 0);

	if (!sk)
		return 0;
	bpf_sk_release(sk);
	return agent_is_alive();
}

// Reports whether the agent is running, and has renewed the refusals within the last seconds.
static __always_inline int agent_responds(void)
{
	__u64 *expiry = array_element(&refusal_expiry, 0);

	return expiry && *expiry >= bpf_ktime_get_ns() && agent_is_running();
}

// Reports whether a running agent has recently confirmed that the destination has no endpoints.
static __always_inline int is_refused(struct ip to, __u16 port)
{
	__u64 destination[] = {to.first, to.second, port};

	return bpf_map_lookup_elem(&refusals, destination) && agent_responds();
}

// Returns when a pod's sidecar last gave up on a number, or 0.
static __always_inline __u64 find_failure(__u64 cookie, __u32 address)
{
	__u64 key[] = {cookie, address};
	__u64 *at = bpf_map_lookup_elem(&failed_pods, key);

	return at ? *at : 0;
}

// Reports whether a pod's sidecar has just given up on a former member of a headless Service. A direct client would have been
// refused then, after which gRPC fails its calls at once. By now the address may be silent, and they would wait instead.
static __always_inline int has_just_failed(__u64 cookie, struct ip to, __u16 port)
{
	__u64 key[] = {cookie, to.first, to.second, port};
	__u64 *at = bpf_map_lookup_elem(&dialed_members, key);

	return at && *at && *at + REFUSE_DEPARTED_NS > bpf_ktime_get_ns();
}

static __always_inline void record_member(__u64 cookie, struct ip to, __u16 port, __u64 failed_at, __u64 flags)
{
	__u64 key[] = {cookie, to.first, to.second, port};

	bpf_map_update_elem(&dialed_members, key, &failed_at, flags);
}

// Reports whether the socket is bound to a device, and therefore cannot reach loopback.
static __always_inline int is_bound_to_device(struct bpf_sock_addr *ctx)
{
	struct bpf_sock *sk = ctx->sk;

	return !sk || sk->bound_dev_if;
}

// Returns the rule for a destination. Its address is 0 if there is none.
static __always_inline struct rule find_rule(struct ip to, __u16 port)
{
	__u64 destination[] = {to.first, to.second, port};
	struct rule *rule = bpf_map_lookup_elem(&rules, destination);
	__u32 *address;

	if (rule)
		return *rule;
	address = bpf_map_lookup_elem(&destinations, destination);
	return (struct rule){.address = address ? *address : 0, .proxy = ALL_CALLERS};
}

static __always_inline struct sidecar find_sidecar(__u64 cookie)
{
	struct sidecar *sidecar = bpf_map_lookup_elem(&sidecars, &cookie);

	return sidecar ? *sidecar : (struct sidecar){};
}

// Reports whether a connection stays inside its pod, like one to localhost.
static __always_inline int is_own_address(__u64 cookie, struct ip to)
{
	volatile struct pod_addresses *stored = bpf_map_lookup_elem(&own_addresses, &cookie);
	__u64 primary_difference, secondary_difference;

	if (!stored)
		return 0;
	// All reads precede the next branch; see words.h.
	primary_difference = (stored->primary.first ^ to.first) | (stored->primary.second ^ to.second);
	secondary_difference = (stored->secondary.first ^ to.first) | (stored->secondary.second ^ to.second);
	return !primary_difference || !secondary_difference;
}

// Returns the smallest set of callers that contains a pod.
static __always_inline __u32 classify_caller(__u64 cookie, struct sidecar sidecar)
{
	struct tls_pod *tls = bpf_map_lookup_elem(&tls_pods, &cookie);

	if (!tls)
		return ALL_CALLERS;
	if (tls->strict)
		return STRICT_CALLERS;
	return !sidecar.uncertified && agent_is_running() ? CAPABLE_CALLERS : TLS_CALLERS;
}

// Reports whether a proxied connection goes to the listener that waits for its first bytes; see redirection.Rule.
static __always_inline int waits_for_client(struct rule rule, struct sidecar sidecar)
{
	if (rule.routed & (ROUTED | HAS_RULES))
		return 1;
	return (rule.routed & KNOWN_GRPC) && (!(sidecar.detects & FALLS_BACK) || agent_responds());
}

// Where a connection goes.
struct target {
	__u32 address; // a loopback address, or 0 to leave the connection unchanged
	__u32 port;    // in host order
	__u32 strict;  // the connection must not bypass the sidecar
	__u32 detected; // the connection is proxied only because its port was detected
	__u32 refusal;  // why the port is CLOSED_PORT; enum failure_reason
};

static __always_inline struct target find_target(struct bpf_sock_addr *ctx, struct ip to)
{
	__u64 cookie = bpf_get_netns_cookie(ctx);
	__u32 *uid = bpf_map_lookup_elem(&pods, &cookie);
	__u32 exempt_uid, caller, tunneled, proxied, refused, just_failed;
	struct target t = {};
	struct sidecar sidecar;
	struct rule rule;
	__u64 failed_at;

	if (!uid)
		return t;
	exempt_uid = *uid;
	rule = find_rule(to, ctx->user_port);
	refused = is_refused(to, ctx->user_port) || (!(rule.routed & HEADLESS) && has_just_failed(cookie, to, ctx->user_port));
	if (refused && (__u32)bpf_get_current_uid_gid() != exempt_uid && !is_bound_to_device(ctx)) {
		t.address = bpf_htonl(INADDR_LOOPBACK);
		t.port = CLOSED_PORT;
		t.refusal = NO_READY_POD;
		t.strict = classify_caller(cookie, find_sidecar(cookie)) == STRICT_CALLERS;
		return t;
	}
	if (!rule.address || is_own_address(cookie, to))
		return t;
	sidecar = find_sidecar(cookie);
	caller = classify_caller(cookie, sidecar);
	tunneled = caller <= rule.tunnel && sidecar.tunnels;
	proxied = caller <= rule.proxy;
	t.detected = (sidecar.detects & FALLS_BACK) && is_detected(rule.needs_detection, cookie, to, ctx->user_port);
	proxied |= t.detected;
	failed_at = find_failure(cookie, rule.address);
	just_failed = failed_at && failed_at + REFUSE_FAILED_NS > bpf_ktime_get_ns();
	if (rule.routed & HAS_RULES) { // a direct connection would skip them
		record_member(cookie, to, ctx->user_port, 0, BPF_NOEXIST);
		tunneled = 0;
		proxied = !just_failed;
		rule.refuse = ALL_CALLERS;
	} else if ((rule.routed & HEADLESS) && !failed_at && (tunneled || agent_responds())) {
		record_member(cookie, to, ctx->user_port, 0, BPF_ANY);
		tunneled = 0;
		proxied = 1;
	} else if (caller != ALL_CALLERS && proxied && just_failed) {
		proxied = 0;
		rule.refuse = TLS_CALLERS;
	}
	if (!tunneled && !proxied && caller > rule.refuse)
		return t;
	if (caller == ALL_CALLERS && !(sidecar.detects & FALLS_BACK) && !agent_is_alive())
		return t;
	if ((__u32)bpf_get_current_uid_gid() == exempt_uid) {
		count(EXEMPT);
		return t;
	}
	t.strict = caller == STRICT_CALLERS;
	if (is_bound_to_device(ctx)) {
		count(BOUND_DEVICE);
		return t;
	}
	// A starting sidecar opens its listeners one by one.
	if (tunneled && is_listening(ctx, TUNNEL_PORT)) {
		t.port = TUNNEL_PORT;
	} else if (proxied && waits_for_client(rule, sidecar) && is_listening(ctx, ROUTED_PORT)) {
		t.port = ROUTED_PORT;
	} else if (proxied && is_listening(ctx, capture_port)) {
		t.port = capture_port;
	} else if (t.strict || (!tunneled && !proxied)) {
		t.port = CLOSED_PORT;
		t.refusal = tunneled || proxied ? NO_SIDECAR : NO_READY_POD;
	} else {
		count(NO_LISTENER);
		return t;
	}
	t.address = rule.address;
	return t;
}

static __always_inline struct number *find_number(__u32 address)
{
	__u64 key = address;

	return bpf_map_lookup_elem(&numbers, &key);
}

// Reports whether the current process is the sidecar of a network namespace.
static __always_inline int is_sidecar(__u64 cookie)
{
	__u32 *uid = bpf_map_lookup_elem(&pods, &cookie), exempt_uid;

	if (!uid)
		return 0;
	exempt_uid = *uid;
	return exempt_uid == (__u32)bpf_get_current_uid_gid();
}

static __always_inline int has_passthrough_mark(struct bpf_sock_addr *ctx)
{
	struct bpf_sock *sk = ctx->sk;

	return sk && sk->priority == PASSTHROUGH_PRIORITY;
}

// Records a connection that the packet programs inspect: it is direct, tunneled, passed through, or goes to a detected
// port. They see UIDs as the pod's user namespace maps them, so only this hook can recognize the sidecar.
static __always_inline void record_direct(struct bpf_sock_addr *ctx, struct ip to, __u32 flags)
{
	__u64 cookie = bpf_get_netns_cookie(ctx);
	__u32 port = ctx->user_port;
	struct number *n;

	if (!is_sidecar(cookie)) {
		store_direct(ctx, cookie, to, port, flags);
		return;
	}
	if (!has_passthrough_mark(ctx)) {
		store_direct(ctx, 0, to, port, flags);
		return;
	}
	// For a fallback or a tunnel, the sidecar connects to the number of the dialed address.
	n = find_number(ip_is4(to) ? ip_to4(to) : 0);
	if (n) {
		__builtin_memcpy(&to, n->destination.addr, sizeof(to));
		port = n->destination.port;
	}
	store_direct(ctx, cookie, to, port, PASSED_THROUGH);
}

// Counts a connection of a redirected application if this hook refuses it, and marks it for the programs that see the
// other failures.
static __always_inline void record_attempt(struct bpf_sock_addr *ctx, struct ip to, struct target t)
{
	struct flow flow = {bpf_get_netns_cookie(ctx), to, bpf_ntohs(ctx->user_port)};
	__u32 *uid = bpf_map_lookup_elem(&pods, &flow.network), exempt_uid;
	__u64 refusal = !t.address && t.strict ? UNSUPPORTED_SOCKET : t.refusal;
	struct attempt *a;
	struct bpf_sock *sk;

	if (!uid)
		return;
	exempt_uid = *uid;
	if (exempt_uid == (__u32)bpf_get_current_uid_gid() || (ip_is4(to) && is_loopback4(ip_to4(to))))
		return;
	if (refusal)
		record_failure(&flow, refusal, 0, 1);
	sk = ctx->sk;
	if (!sk)
		return;
	a = bpf_sk_storage_get(&attempts, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
	if (a)
		*a = (struct attempt){flow, refusal};
}

// Reports whether a sidecar is connecting to the original destination of a number, as it does once it has given up on the
// number's endpoints.
static __always_inline int is_fallback(struct bpf_sock_addr *ctx)
{
	return ctx->user_port == bpf_htons(ORIGINAL_PORT) && is_sidecar(bpf_get_netns_cookie(ctx));
}

// Records a fallback, and reports whether it may proceed. It would be plaintext, so it is refused for a sidecar with mTLS.
// It is also refused if it would skip the rules of a headless Service, which the sidecar may never have heard of.
static __always_inline int allow_fallback(struct bpf_sock_addr *ctx, __u32 address)
{
	__u64 key[] = {bpf_get_netns_cookie(ctx), address};
	__u64 now = bpf_ktime_get_ns();
	struct number *n = find_number(address);
	__u32 has_rules = 0;

	bpf_map_update_elem(&failed_pods, key, &now, BPF_ANY);
	if (n) {
		__u16 port = n->destination.port;
		struct ip to;

		__builtin_memcpy(&to, n->destination.addr, sizeof(to));
		record_member(key[0], to, port, now, BPF_EXIST);
		has_rules = find_rule(to, port).routed & HAS_RULES;
	}
	record_direct(ctx, ip_from4(address), 0);
	return !has_rules && !bpf_map_lookup_elem(&tls_pods, &key[0]);
}

// Reports whether a sidecar with mTLS is connecting to its own application. All callers of the pod share the ephemeral
// ports of these connections, and Linux reuses a port in TIME_WAIT only if one end is a loopback address. They therefore
// get a loopback source, which hop_peer4 and hop_peer6 hide from the application.
static __always_inline int is_inbound_hop(struct bpf_sock_addr *ctx, struct ip to)
{
	__u64 cookie = bpf_get_netns_cookie(ctx);

	return ctx->user_port != bpf_htons(MTLS_PORT) && is_own_address(cookie, to) && is_sidecar(cookie) &&
	       bpf_map_lookup_elem(&tls_pods, &cookie);
}

// Replaces the address in ctx with the IPv4 destination of a number, if it has one.
static __always_inline void restore4(struct bpf_sock_addr *ctx, __u32 address)
{
	struct number *n = find_number(address);

	if (n && !(n->destination.addr[0] | n->destination.addr[1]) && n->destination.addr[2] == bpf_htonl(0xffff)) {
		ctx->user_ip4 = n->destination.addr[3];
		ctx->user_port = n->destination.port;
	}
}

// Replaces the address in ctx with the destination of a number, if it has one.
static __always_inline void restore6(struct bpf_sock_addr *ctx, __u32 address)
{
	struct number *n = find_number(address);

	if (n) {
		ctx->user_ip6[0] = n->destination.addr[0];
		ctx->user_ip6[1] = n->destination.addr[1];
		ctx->user_ip6[2] = n->destination.addr[2];
		ctx->user_ip6[3] = n->destination.addr[3];
		ctx->user_port = n->destination.port;
	}
}

// Binds an IPv4 socket to an address, without a port. Returns 0 on success.
static __always_inline long bind4(struct bpf_sock_addr *ctx, __u32 address)
{
	__u64 sockaddr[] = {word(AF_INET, address), 0};

	return bpf_bind(ctx, (struct sockaddr *)sockaddr, sizeof(sockaddr));
}

SEC("cgroup/connect4")
int connect4(struct bpf_sock_addr *ctx)
{
	struct target t;

	if (!is_tcp(ctx))
		return ALLOW;
	if (is_fallback(ctx)) {
		if (allow_fallback(ctx, ctx->user_ip4))
			restore4(ctx, ctx->user_ip4);
		return ALLOW;
	}
	if (is_inbound_hop(ctx, ip_from4(ctx->user_ip4))) {
		bind4(ctx, HOP_SOURCE4);
		return ALLOW;
	}
	t = find_target(ctx, ip_from4(ctx->user_ip4));
	record_attempt(ctx, ip_from4(ctx->user_ip4), t);
	if (!t.address) {
		record_direct(ctx, ip_from4(ctx->user_ip4), 0);
		return t.strict ? DENY : ALLOW;
	}
	if (t.port == TUNNEL_PORT || t.detected)
		record_direct(ctx, ip_from4(ctx->user_ip4), 0);
	ctx->user_ip4 = t.address;
	ctx->user_port = bpf_htons(t.port);
	if (t.port != CLOSED_PORT)
		count_redirected(ctx, REDIRECTED4);
	return ALLOW;
}

// Binds an IPv6 socket to an address, without a port. Returns 0 on success.
static __always_inline long bind6(struct bpf_sock_addr *ctx, struct ip address)
{
	// struct sockaddr_in6: family, port and flow label, then the address and the scope.
	__u64 sockaddr[] = {AF_INET6, address.first, address.second, 0};

	return bpf_bind(ctx, (struct sockaddr *)sockaddr, sizeof(sockaddr));
}

// Clears a loopback binding that can_use_ipv4 left on the socket for an earlier connection. Otherwise the socket could
// reach only loopback.
static __always_inline void unbind6(struct bpf_sock_addr *ctx)
{
	struct bpf_sock *sk = ctx->sk;
	struct ip source;

	if (!sk)
		return;
	source = ip_from6(sk->src_ip6[0], sk->src_ip6[1], sk->src_ip6[2], sk->src_ip6[3]);
	if (ip_is4(source) && ip_to4(source) == bpf_htonl(IPV6_SOURCE))
		bind6(ctx, (struct ip){});
}

// Reports whether an IPv6 socket can connect to an IPv4-mapped address, by binding it to IPV6_SOURCE. The bind fails for
// an IPV6_V6ONLY socket and for one that is already bound.
static __always_inline int can_use_ipv4(struct bpf_sock_addr *ctx)
{
	return bind6(ctx, ip_from4(bpf_htonl(IPV6_SOURCE))) == 0;
}

SEC("cgroup/connect6")
int connect6(struct bpf_sock_addr *ctx)
{
	struct ip to = ip_from6(ctx->user_ip6[0], ctx->user_ip6[1], ctx->user_ip6[2], ctx->user_ip6[3]);
	__u32 flags = 0;
	struct target t;

	if (!is_tcp(ctx))
		return ALLOW;
	if (ip_is4(to) && is_fallback(ctx)) {
		if (allow_fallback(ctx, ip_to4(to)))
			restore6(ctx, ip_to4(to));
		return ALLOW;
	}
	if (is_inbound_hop(ctx, to)) {
		bind6(ctx, ip_is4(to) ? ip_from4(HOP_SOURCE4) : HOP_SOURCE6);
		return ALLOW;
	}
	t = find_target(ctx, to);
	if (t.address && !ip_is4(to) && !can_use_ipv4(ctx)) {
		count(IPV6_ONLY);
		flags = CANNOT_USE_IPV4;
		t.address = 0;
		t.refusal = NO_FAILURE;
	}
	record_attempt(ctx, to, t);
	if (!t.address) {
		if (!ip_is4(to) || !is_loopback4(ip_to4(to)))
			unbind6(ctx);
		record_direct(ctx, to, flags);
		return t.strict ? DENY : ALLOW;
	}
	if (t.port == TUNNEL_PORT || t.detected)
		record_direct(ctx, to, 0);
	ctx->user_ip6[0] = 0;
	ctx->user_ip6[1] = 0;
	ctx->user_ip6[2] = bpf_htonl(0xffff);
	ctx->user_ip6[3] = t.address;
	ctx->user_port = bpf_htons(t.port);
	if (t.port != CLOSED_PORT)
		count_redirected(ctx, REDIRECTED6);
	return ALLOW;
}

// Reports whether the socket's peer is one of the sidecar's listeners. A socket that has since reconnected elsewhere has
// a different peer.
static __always_inline int is_redirected(struct bpf_sock_addr *ctx, __u32 address, __u16 port)
{
	return bpf_ntohs(port) >= capture_port && bpf_ntohs(port) <= ROUTED_PORT && is_loopback4(address) && is_tcp(ctx);
}

SEC("cgroup/getpeername4")
int getpeername4(struct bpf_sock_addr *ctx)
{
	__u32 address = ctx->user_ip4;

	if (is_redirected(ctx, address, (__u16)ctx->user_port))
		restore4(ctx, address);
	return ALLOW;
}

SEC("cgroup/getpeername6")
int getpeername6(struct bpf_sock_addr *ctx)
{
	__u32 a0 = ctx->user_ip6[0], a1 = ctx->user_ip6[1], a2 = ctx->user_ip6[2], a3 = ctx->user_ip6[3];

	if (a0 == 0 && a1 == 0 && a2 == bpf_htonl(0xffff) && is_redirected(ctx, a3, (__u16)ctx->user_port))
		restore6(ctx, a3);
	return ALLOW;
}

// Servers trust loopback peers, so accept and getpeername report the pod's address as the source of an inbound hop.
// That must last as long as the connection, so these programs use no map.
SEC("cgroup/getpeername4")
int hop_peer4(struct bpf_sock_addr *ctx)
{
	struct bpf_sock *sk = ctx->sk;
	__u32 local;

	if (!sk)
		return ALLOW;
	local = sk->src_ip4;
	if (ctx->user_ip4 == HOP_SOURCE4 && !is_loopback4(local))
		ctx->user_ip4 = local;
	return ALLOW;
}

SEC("cgroup/getpeername6")
int hop_peer6(struct bpf_sock_addr *ctx)
{
	struct ip peer = ip_from6(ctx->user_ip6[0], ctx->user_ip6[1], ctx->user_ip6[2], ctx->user_ip6[3]);
	struct ip source = ip_is4(peer) ? ip_from4(HOP_SOURCE4) : HOP_SOURCE6;
	volatile struct bpf_sock *sk = ctx->sk;
	__u32 a0, a1, a2, a3;

	if (peer.first != source.first || peer.second != source.second || !sk)
		return ALLOW;
	a0 = sk->src_ip6[0];
	a1 = sk->src_ip6[1];
	a2 = sk->src_ip6[2];
	a3 = sk->src_ip6[3];
	if (ip_is4(peer) && is_loopback4(a3))
		return ALLOW;
	ctx->user_ip6[0] = a0;
	ctx->user_ip6[1] = a1;
	ctx->user_ip6[2] = a2;
	ctx->user_ip6[3] = a3;
	return ALLOW;
}

// Records whether a connection that record_attempt has marked is established. A client waits 20 seconds or more for a
// response to its SYN, so retransmissions are recorded too.
static __always_inline void follow_attempt(struct bpf_sock_ops *ctx)
{
	__u32 op = ctx->op, old_state = ctx->args[0], new_state = ctx->args[1], state = ctx->state;
	__u32 segments = ctx->segs_in, flags = ctx->bpf_sock_ops_cb_flags;
	struct bpf_sock *sk = ctx->sk;
	struct attempt *a;
	struct flow flow;
	int is_waiting, has_failed;

	asm volatile("" ::: "memory"); // the verifier rejects a read of the context through a computed pointer
	is_waiting = op == BPF_SOCK_OPS_RTO_CB && state == BPF_TCP_SYN_SENT;
	has_failed = op == BPF_SOCK_OPS_STATE_CB && old_state == BPF_TCP_SYN_SENT && new_state == BPF_TCP_CLOSE;
	if (!is_waiting && !has_failed && op != BPF_SOCK_OPS_TCP_CONNECT_CB && op != BPF_SOCK_OPS_ACTIVE_ESTABLISHED_CB)
		return;
	if (!sk)
		return;
	a = bpf_sk_storage_get(&attempts, sk, 0, 0);
	if (!a)
		return;
	flow = a->flow;
	if (a->refused)
		return;
	if (op == BPF_SOCK_OPS_TCP_CONNECT_CB)
		bpf_sock_ops_cb_flags_set(ctx, flags | BPF_SOCK_OPS_STATE_CB_FLAG | BPF_SOCK_OPS_RTO_CB_FLAG);
	else if (op == BPF_SOCK_OPS_ACTIVE_ESTABLISHED_CB)
		record_success(&flow, UNANSWERED);
	else
		record_failure(&flow, segments ? REJECTED : UNANSWERED, 0, op == BPF_SOCK_OPS_STATE_CB);
}

// Tells the agent that a connection to a number is still open, if the agent has asked.
static __always_inline void mark_used(__u32 address)
{
	__u64 key = address;
	__u64 *used = bpf_map_lookup_elem(&watched_numbers, &key);

	if (used)
		*used = 1;
}

// Resets proxied connections whose destination was deleted. Otherwise the sidecar would keep them open and the
// application would keep calling a dead address. The sidecar's socket is made to stop receiving packets, so the kernel
// responds to the application's next packet with an RST. The check runs on each RTT sample, that is, whenever the
// application acknowledges data from the sidecar.
SEC("sockops")
int reset(struct bpf_sock_ops *ctx)
{
	__u32 op = ctx->op, address = ctx->local_ip4, port = ctx->local_port;
	__u64 ifname = half_word('e' | 't' << 8, 'h' | '0' << 8); // "eth0"
	struct number *n;

	follow_attempt(ctx);
	if ((op != BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB && op != BPF_SOCK_OPS_RTT_CB) ||
	    ctx->family != AF_INET || (port != capture_port && port != ROUTED_PORT) || !is_loopback4(address))
		return ALLOW;
	if (op == BPF_SOCK_OPS_PASSIVE_ESTABLISHED_CB) {
		bpf_sock_ops_cb_flags_set(ctx, ctx->bpf_sock_ops_cb_flags | BPF_SOCK_OPS_RTT_CB_FLAG);
		return ALLOW;
	}
	mark_used(address);
	n = find_number(address);
	if (!n || !n->gone)
		return ALLOW;
	// Bind the socket to a nonexistent interface index, so that loopback packets no longer match it. Kernels before 6.1
	// accept only an interface name.
	if (set_option(ctx, SOL_SOCKET, SO_BINDTOIFINDEX, 0x7fffffff))
		bpf_setsockopt(ctx, SOL_SOCKET, SO_BINDTODEVICE, &ifname, sizeof(ifname));
	// Keepalive probes now get no response, so the sidecar notices within seconds.
	set_option(ctx, IPPROTO_TCP, TCP_USER_TIMEOUT, 1000);
	set_option(ctx, IPPROTO_TCP, TCP_KEEPIDLE, 1);
	set_option(ctx, IPPROTO_TCP, TCP_KEEPINTVL, 1);
	set_option(ctx, SOL_SOCKET, SO_KEEPALIVE, 1);
	return ALLOW;
}

// No GPL-only helpers are called.
char _license[] SEC("license") = "Apache-2.0";
