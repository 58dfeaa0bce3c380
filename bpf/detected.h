// Which pods are proxied at a detected port. redirect/redirect.c and bypass/bypass.c read it.

#pragma once

#include "words.h"

// Bits in rule.needs_detection. They are set only if rule.proxy is NO_CALLERS.
#define DETECTED_FOR_ALL 2
#define DETECTED_FOR_SOME 4

struct { // netns cookie, address, and port in network byte order
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(key_size, 32);
	__uint(value_size, 4); // unused
} detected_ports SEC(".maps");

// Reports whether the bits of a destination's rule apply to a network namespace.
static __always_inline int is_detected(__u32 bits, __u64 network, struct ip to, __u16 port)
{
	if (bits & DETECTED_FOR_SOME) {
		__u64 key[] = {network, to.first, to.second, port};

		if (bpf_map_lookup_elem(&detected_ports, key))
			return 1;
		asm volatile(""); // keeps the compiler from computing the result from the pointer
	}
	return (bits & DETECTED_FOR_ALL) != 0;
}
