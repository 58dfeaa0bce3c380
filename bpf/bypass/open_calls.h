// Counts the calls in flight on an HTTP/2 connection, by following its frames in both directions.

#pragma once

#include "content.h"

#define FOLLOWED_FRAMES 16 // per packet
#define PREFACE_SIZE 24
#define RST_STREAM 3

// The position in one direction.
struct position {
	__u64 is_known;
	__u64 next; // the sequence number of the next frame header
};

struct call_count {
	struct position sent, received;
	__u64 lost; // when a frame was last missed, which restarts the count; 0 if none was
	__s64 open;
};

struct stream {
	__u64 cookie, lost, id;
};

struct { // A stream can end twice, by its trailers and by a reset. An evicted stream stays open.
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 8192);
	__type(key, struct stream);
	__type(value, __u64); // unused
} open_streams SEC(".maps");

static __always_inline void restart_count(struct call_count *count)
{
	count->lost = bpf_ktime_get_ns();
	count->open = 0;
}

static __always_inline void count_frame(struct call_count *count, struct stream *s, struct frame f, int is_egress)
{
	int ends_response = !is_egress && f.type <= HEADERS && (f.flags & END_STREAM);

	s->id = f.stream;
	if (is_egress && f.type == HEADERS) {
		if (!bpf_map_update_elem(&open_streams, s, &s->id, BPF_NOEXIST))
			__sync_fetch_and_add(&count->open, 1);
	} else if (ends_response || f.type == RST_STREAM) {
		if (!bpf_map_delete_elem(&open_streams, s))
			__sync_fetch_and_add(&count->open, -1);
	}
}

// Adds a packet with data to the count. is_first is set for the preface and for the server's first SETTINGS.
static __always_inline void count_calls(struct __sk_buff *skb, struct call_count *count, struct payload payload,
					enum content content, int is_first, int is_egress)
{
	struct position *p = is_egress ? &count->sent : &count->received;
	__u32 size = skb->len - payload.offset, at = p->next - payload.sequence; // a retransmission ends before that
	struct stream s;

	if (!p->is_known || (__s32)at < 0) {
		if (!is_first)
			restart_count(count);
		p->is_known = is_first || content >= HTTP2;
		if (!p->is_known)
			return;
		at = is_first && is_egress ? PREFACE_SIZE : 0;
	}
	s = (struct stream){bpf_get_socket_cookie(skb), count->lost, 0};
#pragma unroll
	for (int i = 0; i < FOLLOWED_FRAMES; i++) {
		__u64 bytes[2] = {};
		struct frame f;

		if (at >= size || bpf_skb_load_bytes(skb, payload.offset + at, bytes, FRAME_HEADER))
			break;
		f = decode_frame(bytes);
		count_frame(count, &s, f, is_egress);
		at += FRAME_HEADER + f.length;
	}
	p->next = payload.sequence + at;
	if (at < size) { // too many frames, or a part of a header
		p->is_known = 0;
		restart_count(count);
	}
}
