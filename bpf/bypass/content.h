// Guesses what a TCP segment contains.

#pragma once

#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/tcp.h>

#include "../words.h"

#define PASS 1
#define LOOPBACK_IFINDEX 1

// HTTP/2 frames (RFC 9113).
#define FRAME_HEADER 9
#define DEFAULT_FRAME_SIZE 16384
#define DATA 0
#define HEADERS 1
#define SETTINGS 4
#define PING 6
#define WINDOW_UPDATE 8
#define END_STREAM 1
#define END_HEADERS 4
#define PRIORITY 0x20
#define PING_SIZE 17
#define UPDATE_SIZE 13
#define MAX_FRAMES 4 // that count_headers reads

enum content { EMPTY, CLOSE, UNKNOWN, HTTP1, HTTP2, HTTP2_CONTROL };

#define TEXT(s) ((__u32)s[0] << 24 | s[1] << 16 | s[2] << 8 | s[3])

// Guesses from its size whether a payload that begins with a control frame carries no call. After a response, grpc-go
// can send a PING, the acknowledgment of the server's PING, and window updates together.
static __always_inline int has_only_control(__u32 size)
{
	return size <= PING_SIZE + 2 * UPDATE_SIZE || size == 2 * PING_SIZE + UPDATE_SIZE ||
	       size == 2 * PING_SIZE + 2 * UPDATE_SIZE;
}

// The fields of a frame header. text is its first four bytes.
struct frame {
	__u32 text, length, type, flags, stream;
};

static __always_inline struct frame decode_frame(__u64 bytes[2])
{
	__u32 text = bpf_ntohl(bytes[0]);

	return (struct frame){text, text >> 8, (__u8)text, (__u8)(bytes[0] >> 32), bpf_ntohl(bytes[0] >> 40 | bytes[1] << 24)};
}

static __always_inline int is_on_client_stream(struct frame f)
{
	return (f.stream & 1) && !(f.stream >> 31) && f.length;
}

static __always_inline int is_headers(struct frame f)
{
	__u32 flags = f.flags & ~(END_STREAM | PRIORITY);
	int is_continued = !flags && f.length == DEFAULT_FRAME_SIZE;

	return f.type == HEADERS && (flags == END_HEADERS || is_continued) && is_on_client_stream(f);
}

// Counts the HEADERS frames among the first frames of a client's payload. Each starts a call, and can follow control
// frames.
static __always_inline __u64 count_headers(struct __sk_buff *skb, __u32 offset)
{
	__u64 count = 0;

#pragma unroll
	for (int i = 0; i < MAX_FRAMES; i++) {
		__u64 bytes[2] = {};
		struct frame f;

		if (bpf_skb_load_bytes(skb, offset, bytes, FRAME_HEADER))
			break;
		f = decode_frame(bytes);
		count += is_headers(f);
		offset += FRAME_HEADER + f.length;
	}
	return count;
}

// Guesses a payload's protocol from its first bytes.
static __always_inline enum content classify_payload(struct __sk_buff *skb, __u32 offset, __u32 size)
{
	__u64 bytes[2] = {};
	struct frame f;

	if (bpf_skb_load_bytes(skb, offset, bytes, FRAME_HEADER))
		return UNKNOWN;
	f = decode_frame(bytes);
	if (f.text == TEXT("PRI "))
		return HTTP2;
	if (f.text == TEXT("POST") || f.text == TEXT("HEAD") || f.text == TEXT("PATC") || f.text == TEXT("DELE") ||
	    ((f.text == TEXT("GET ") || f.text == TEXT("PUT ")) && f.flags == '/'))
		return HTTP1;
	if (f.length + FRAME_HEADER > size)
		return is_headers(f) && f.length == DEFAULT_FRAME_SIZE ? HTTP2 : UNKNOWN;
	if ((f.type == PING && f.length == 8 && f.flags <= 1 && !f.stream) ||
	    (f.type == WINDOW_UPDATE && f.length == 4 && !f.flags) ||
	    (f.type == SETTINGS && !f.length && f.flags == 1 && !f.stream))
		return has_only_control(size) ? HTTP2_CONTROL : HTTP2;
	if (is_headers(f) || (f.type == DATA && f.flags <= END_STREAM && f.length + FRAME_HEADER == size && is_on_client_stream(f)))
		return HTTP2;
	return UNKNOWN;
}

struct payload {
	__u64 offset, sequence;
};

// Classifies a packet. It fills payload if it finds any data.
static __always_inline enum content classify(struct __sk_buff *skb, struct payload *payload)
{
	STACK_BUFFER(struct tcphdr, tcp);
	__u32 offset = 40, length = skb->len;
	__u64 ip = 0;

	if (bpf_skb_load_bytes(skb, 0, &ip, sizeof(ip)))
		return EMPTY;
	if (skb->protocol == bpf_htons(ETH_P_IP))
		offset = (ip & 0xf) * 4;
	else if ((__u8)(ip >> 48) != IPPROTO_TCP) // an extension header
		return UNKNOWN;
	if (bpf_skb_load_bytes(skb, offset, tcp, sizeof(*tcp)))
		return EMPTY;
	if (tcp->fin || tcp->rst)
		return CLOSE;
	offset += tcp->doff * 4;
	if (length <= offset)
		return EMPTY;
	*payload = (struct payload){offset, bpf_ntohl(tcp->seq)};
	return classify_payload(skb, offset, length - offset);
}
