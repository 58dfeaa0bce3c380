// Compares the first bytes of the two sides of a redirected application's connection. A client that starts with the
// HTTP/2 preface or a TLS handshake can continue only if the server responds in the same protocol.

#pragma once

#include "../attempts.h"
#include "detect.h"

enum opening { NOT_SEEN, OPENS_OTHER, OPENS_HTTP2, OPENS_TLS, OPENS_WITH_CLOSE };

// The first two bytes of a TLS record, as a little-endian number.
#define TLS_ALERT 0x0315
#define TLS_HANDSHAKE 0x0316

// Returns what a segment begins with, or NOT_SEEN unless it has the given sequence number.
static __always_inline __u64 read_opening(struct __sk_buff *skb, __u32 sequence, int is_egress)
{
	STACK_BUFFER(struct tcphdr, tcp);
	__u32 offset = 40, length = skb->len;
	__u64 bytes = 0;

	if (bpf_skb_load_bytes(skb, 0, &bytes, sizeof(bytes)))
		return NOT_SEEN;
	if (skb->protocol == bpf_htons(ETH_P_IP))
		offset = (bytes & 0xf) * 4;
	else if ((__u8)(bytes >> 48) != IPPROTO_TCP)
		return NOT_SEEN;
	if (bpf_skb_load_bytes(skb, offset, tcp, sizeof(*tcp)) || bpf_ntohl(tcp->seq) != sequence)
		return NOT_SEEN;
	offset += tcp->doff * 4;
	if (length <= offset)
		return tcp->fin || tcp->rst ? OPENS_WITH_CLOSE : NOT_SEEN;
	if (is_egress ? is_preface(skb, offset) : is_settings(skb, offset))
		return OPENS_HTTP2;
	if (bpf_skb_load_bytes(skb, offset, &bytes, sizeof(bytes) - 1)) // an alert has 7 bytes
		return is_egress ? OPENS_OTHER : NOT_SEEN; // too short to contradict the client
	return (__u16)bytes == TLS_HANDSHAKE || (__u16)bytes == TLS_ALERT ? OPENS_TLS : OPENS_OTHER;
}

static __always_inline void judge_handshake(struct flow *flow, __u64 client, __u64 server, int is_tunneled)
{
	int expects_same = client == OPENS_HTTP2 || client == OPENS_TLS;

	if (client == NOT_SEEN || server == NOT_SEEN || client == OPENS_WITH_CLOSE)
		return;
	if (server == OPENS_WITH_CLOSE) {
		if (expects_same)
			record_failure(flow, is_tunneled ? TUNNEL_CLOSED : CLOSED_EARLY, client == OPENS_TLS, 1);
	} else if (expects_same && client != server) {
		record_failure(flow, client == OPENS_TLS ? NOT_TLS : NOT_HTTP2, client == OPENS_TLS, 1);
	} else {
		record_success(flow, NOT_HTTP2);
	}
}

static __always_inline void check_handshake(struct __sk_buff *skb, int is_egress)
{
	struct bpf_sock *sk = skb->sk;
	struct bpf_tcp_sock *tcp;
	__u64 opening, client, server, port, state;
	struct attempt *a;
	struct flow flow;
	__u32 sequence;

	if (!sk || !(sk = bpf_sk_fullsock(sk)))
		return;
	port = bpf_ntohs(sk->dst_port);
	state = sk->state;
	tcp = bpf_tcp_sock(sk);
	if (!tcp)
		return;
	sequence = is_egress ? tcp->snd_una : tcp->rcv_nxt;
	if ((is_egress ? tcp->bytes_acked : tcp->bytes_received) > 1) // the SYN counts as a byte
		return;
	if (state != BPF_TCP_ESTABLISHED && state != BPF_TCP_CLOSE_WAIT) // a client that has closed expects nothing
		return;
	if (!bpf_sk_storage_get(&attempts, sk, 0, 0))
		return;
	opening = read_opening(skb, sequence, is_egress);
	a = bpf_sk_storage_get(&attempts, sk, 0, 0);
	if (!a)
		return;
	flow = a->flow;
	client = is_egress ? opening : a->client;
	server = is_egress ? a->server : opening;
	if (is_egress ? a->client : a->server) // a retransmission
		return;
	*(is_egress ? &a->client : &a->server) = opening;
	judge_handshake(&flow, client, server, skb->ifindex == LOOPBACK_IFINDEX && port == TUNNEL_PORT);
}
