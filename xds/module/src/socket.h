// The transport sockets of this module. socket.c connects them to Envoy.
#pragma once

#include "envoy.h"
#include "fallback.h"

struct socket_kind;

// Each kind of socket has this as its first member.
struct socket {
	const struct socket_kind *kind;
	struct envoy_socket *envoy;
	struct link link;
};

struct socket_kind {
	const char *name; // in Envoy's configuration
	size_t size;
	struct io_result (*read)(struct socket *);
	struct io_result (*write)(struct socket *, bool end_stream);
	// The others are optional.
	void (*open)(struct socket *);
	void (*close)(struct socket *, bool is_reset);
	void (*destroy)(struct socket *);
};

extern const struct socket_kind SERVER_SOCKET, TCP_SOCKET, TUNNEL_SOCKET;

constexpr size_t READ_SIZE = 128 << 10;

// read_plain and write_plain do what Envoy's own plaintext socket does, except for the shutdown. first_size limits the first
// of the reads.
struct io_result read_plain(struct socket *s, size_t first_size);
struct io_result write_plain(struct socket *s);
// get_unsent lists Envoy's write buffer. It works only during a write.
void get_unsent(struct socket *s, struct slices *unsent);
uint64_t id_of(struct socket *s);

// announce_close tells the TCP or tunnel socket of a connection whether its data is complete, in case Envoy closes it
// before its next write.
void announce_close(uint64_t connection, bool is_complete);
