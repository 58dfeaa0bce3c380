// What only the connect hook knows about a direct, tunneled or detected connection. redirect/redirect.c writes it, and
// strict/strict.c and bypass/bypass.c read it. The map is pinned, so it also covers connections opened while no
// agent runs.

#pragma once

#include "words.h"

// redirection.PassthroughPriority.
#define PASSTHROUGH_PRIORITY 4

// The bits of direct_socket.flags.
#define CANNOT_USE_IPV4 1 // the socket would have been redirected otherwise
#define PASSED_THROUGH 2  // the socket is the sidecar's, and forwards a connection of the application unchanged

struct direct_socket {
	struct ip address; // as dialed: a socket-level load balancer replaces it afterward
	__u64 network;	   // network namespace cookie; 0 for a sidecar's socket, unless it is PASSED_THROUGH
	__u32 port;	   // as dialed, in network byte order
	__u32 flags;
};

struct {
	__uint(type, BPF_MAP_TYPE_SK_STORAGE);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, int);
	__type(value, struct direct_socket);
} direct_sockets SEC(".maps");

static __always_inline void store_direct(struct bpf_sock_addr *ctx, __u64 network, struct ip to, __u32 port, __u32 flags)
{
	struct bpf_sock *sk = ctx->sk;
	struct direct_socket *s;

	if (!sk)
		return;
	s = bpf_sk_storage_get(&direct_sockets, sk, 0, BPF_SK_STORAGE_GET_F_CREATE);
	if (s)
		*s = (struct direct_socket){to, network, port, flags};
}
