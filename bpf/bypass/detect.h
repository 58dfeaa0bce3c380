// Records the destinations to which redirected pods speak HTTP/2, on direct and tunneled connections, and on those that
// are proxied because their port was detected. Pods are identified by their network namespace, because an application can
// connect before the kubelet has reported its address.

#pragma once

#include "../direct.h"
#include "content.h"
#include "open_calls.h"

#define PROXY_PORT 15002  // redirection.Port
#define TUNNEL_PORT 15003 // redirection.TunnelPort

// Any protocol resembles HTTP/2 once in a while. Without its handshake, a connection needs frequent matches.
#define MIN_MATCHES 3
#define MAX_PACKETS_PER_MATCH 256

// What a socket has carried. Both programs can run at once, so each counter has only one writer.
struct evidence {
	__u64 preface, other; // the client's first bytes were, or were not, the connection preface
	__u64 settings;	      // the server's first bytes were SETTINGS, which may precede the preface
	__u64 packets;	      // data packets sent
	__u64 sent, received; // packets that looked like HTTP/2
	struct call_count calls;
};

static __always_inline void record_open_calls(struct __sk_buff *skb, struct call_count *count); // in bypass.c

struct sighting {
	__u64 network; // network namespace cookie
	struct ip dialed;
	__u64 dialed_port; // in host byte order
	__u64 handshake;
};

struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct evidence);
} socket_evidence SEC(".maps");

struct { // the agent deletes what it has read; a sighting returns with its next packet
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct sighting);
	__type(value, __u64); // unused
} sightings SEC(".maps");

struct { // belongs to redirect.c: netns cookie -> the sidecar's UID
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 16384);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(key_size, 8);
	__uint(value_size, 4);
} pods SEC(".maps");

// Reports whether a socket carries the bytes of a redirected pod's application, and fills s.
static __always_inline int is_from_application(struct __sk_buff *skb, struct bpf_sock *sk, struct sighting *s)
{
	struct direct_socket *direct = bpf_sk_storage_get(&direct_sockets, sk, 0, 0);
	__u32 *uid, sidecar_uid, flags;

	if (!direct)
		return 0;
	s->network = direct->network;
	flags = direct->flags;
	uid = bpf_map_lookup_elem(&pods, &s->network);
	if (!uid)
		return 0;
	sidecar_uid = *uid;
	if (bpf_get_socket_uid(skb) == sidecar_uid && !(flags & PASSED_THROUGH))
		return 0;
	s->dialed = direct->address;
	s->dialed_port = bpf_ntohs(direct->port);
	return 1;
}

// Reports whether a packet's connection is known to have begun with anything but the HTTP/2 preface.
static __always_inline int began_without_preface(struct __sk_buff *skb)
{
	struct bpf_sock *sk = skb->sk;
	struct evidence *e;

	if (!sk || !(sk = bpf_sk_fullsock(sk)))
		return 0;
	e = bpf_sk_storage_get(&socket_evidence, sk, 0, 0);
	return e && e->other;
}

static __always_inline int is_preface(struct __sk_buff *skb, __u32 offset)
{
	__u64 bytes[2] = {};

	return !bpf_skb_load_bytes(skb, offset, bytes, sizeof(bytes)) &&
	       bytes[0] == word(bpf_htonl(TEXT("PRI ")), bpf_htonl(TEXT("* HT"))) &&
	       bytes[1] == word(bpf_htonl(TEXT("TP/2")), bpf_htonl(TEXT(".0\r\n")));
}

// Reports whether a payload begins with a SETTINGS frame that is no acknowledgment.
static __always_inline int is_settings(struct __sk_buff *skb, __u32 offset)
{
	__u64 bytes[2] = {};

	return !bpf_skb_load_bytes(skb, offset, bytes, FRAME_HEADER) && bytes[0] >> 24 == SETTINGS && !bytes[1];
}

// Adds a packet to the evidence, and reports whether it had data. The SYN counts as a byte.
static __always_inline int examine(struct __sk_buff *skb, struct bpf_sock *sk, struct evidence *e, int is_egress)
{
	struct payload payload = {};
	enum content content = classify(skb, &payload);
	struct bpf_tcp_sock *tcp;
	int is_first = 0;

	if (!payload.offset || !(tcp = bpf_tcp_sock(sk)))
		return 0;
	if (is_egress) {
		if (tcp->bytes_acked <= 1 && tcp->snd_una == payload.sequence) {
			is_first = is_preface(skb, payload.offset);
			e->preface = is_first;
			e->other = !is_first;
		}
		e->packets++;
		e->sent += content >= HTTP2;
	} else {
		is_first = tcp->bytes_received <= 1 && is_settings(skb, payload.offset);
		e->settings |= is_first;
		e->received += content >= HTTP2;
	}
	if (skb->ifindex != LOOPBACK_IFINDEX) {
		count_calls(skb, &e->calls, payload, content, is_first, is_egress);
		record_open_calls(skb, &e->calls);
	}
	return 1;
}

static __always_inline void detect(struct __sk_buff *skb, int is_egress)
{
	struct bpf_sock *sk = skb->sk;
	struct evidence *e;
	struct sighting s;
	__u16 port;
	int is_loopback = skb->ifindex == LOOPBACK_IFINDEX;

	if (!sk || !(sk = bpf_sk_fullsock(sk)))
		return;
	port = bpf_ntohs(sk->dst_port);
	if (is_loopback && port != TUNNEL_PORT && port != PROXY_PORT)
		return;
	if (!is_from_application(skb, sk, &s))
		return;
	e = bpf_sk_storage_get(&socket_evidence, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
	if (!e || e->other || !examine(skb, sk, e, is_egress))
		return;
	s.handshake = e->preface & e->settings;
	if (!s.handshake && (e->sent < MIN_MATCHES || e->received < MIN_MATCHES || e->packets > e->sent * MAX_PACKETS_PER_MATCH))
		return;
	if (is_loopback && port == PROXY_PORT) // an earlier agent has seen a handshake
		s.handshake = 1;
	if (!bpf_map_lookup_elem(&sightings, &s))
		bpf_map_update_elem(&sightings, &s, &s.handshake, BPF_NOEXIST);
}
