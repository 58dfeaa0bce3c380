// Records the connections of redirected applications that fail before a sidecar can parse a call. redirect/redirect.c
// and the agent's bypass/handshake.h write the maps, and the agent's package attempts reads them. They are pinned, so a
// new agent knows a client that retries only every two minutes.

#pragma once

#include "words.h"

// See attempts.Reason.
enum failure_reason {
	NO_FAILURE,
	NO_READY_POD,
	NO_SIDECAR,
	UNSUPPORTED_SOCKET,
	REJECTED,
	UNANSWERED,
	// The connection was established.
	CLOSED_EARLY,
	TUNNEL_CLOSED,
	NOT_TLS,
	NOT_HTTP2,
};

#define MAX_FAILURES_PER_POD 32

struct flow {
	__u64 network;	  // network namespace cookie
	struct ip dialed; // as dialed
	__u64 port;	  // in host byte order
};

struct attempt {
	struct flow flow;
	__u64 refused;	      // the connect hook has counted the connection
	__u64 client, server; // what each side sent first; see handshake.h
};

// Times are in ns of the monotonic clock.
struct failure {
	__u64 count;
	__u64 reason;	// of the last failure
	__u64 uses_tls; // that connection began with a TLS handshake
	__u64 since;	// the first failure after the last success; 0 after a success
	__u64 last;
	__u64 longest_pause; // between the failures since then
};

struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct attempt);
} attempts SEC(".maps");

struct { // the agent deletes old entries
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 512 * MAX_FAILURES_PER_POD);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct flow);
	__type(value, struct failure);
} failures SEC(".maps");

struct { // netns cookie -> its number of entries in failures; the agent corrects it after deletions
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u64);
	__type(value, __u64);
} failure_shares SEC(".maps");

// Adds an entry to failures, unless the pod has used up its share.
static __always_inline void add_failure(struct flow *flow)
{
	__u64 empty[sizeof(struct failure) / sizeof(__u64)] = {};
	__u64 *used;

	bpf_map_update_elem(&failure_shares, &flow->network, empty, BPF_NOEXIST);
	used = bpf_map_lookup_elem(&failure_shares, &flow->network);
	if (!used || *used >= MAX_FAILURES_PER_POD)
		return;
	__sync_fetch_and_add(used, 1);
	bpf_map_update_elem(&failures, flow, empty, BPF_NOEXIST);
}

// Records a number of failed connections. It is 0 for a connection that is still being attempted.
static __always_inline void record_failure(struct flow *flow, __u64 reason, __u64 uses_tls, __u64 count)
{
	__u64 now = bpf_ktime_get_ns(), since, last;
	struct failure *f;

	if (!bpf_map_lookup_elem(&failures, flow))
		add_failure(flow);
	f = bpf_map_lookup_elem(&failures, flow);
	if (!f)
		return;
	since = f->since;
	last = f->last;
	f->reason = reason;
	f->uses_tls = uses_tls;
	f->last = now;
	__sync_fetch_and_add(&f->count, count);
	if (!since) {
		f->since = now;
		f->longest_pause = 0;
	} else if (now > last + f->longest_pause) {
		f->longest_pause = now - last;
	}
}

// Ends a series of failures whose reason is at most the given one.
static __always_inline void record_success(struct flow *flow, __u64 disproved)
{
	struct failure *f = bpf_map_lookup_elem(&failures, flow);

	if (f && f->reason <= disproved)
		f->since = 0;
}
