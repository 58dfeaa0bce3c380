// The transport sockets between a TCP proxy and an application.
//
// An application gets a regular close only if its peer has sent one. Every other ending is a reset, even if the sidecar
// is killed, because SO_LINGER is set until the regular close.
#include <errno.h>
#include <sys/socket.h>

#include "socket.h"

// A reset waits for this many turns of Envoy's event loop, in which the proxy sends the data that preceded it.
constexpr int RESET_DELAY = 3;

// A tunnel puts a length of 4 bytes before what was read. The first read fills the rest of that TLS record, so that each
// later slice of 16 KiB is one record. Envoy would otherwise copy them all.
constexpr size_t FIRST_READ_SIZE = (16 << 10) - 4;

struct tcp {
	struct socket socket;
	bool read_ended;
	bool was_asked_to_end;
	bool has_shut_down;
	bool cannot_write;
	bool was_reset;
	bool is_closing;
	int turns_since_reset;
};

static thread_local struct {
	uint64_t connection;
	bool is_complete;
} announcement = {.connection = UINT64_MAX};

void announce_close(uint64_t connection, bool is_complete)
{
	announcement.connection = connection;
	announcement.is_complete = is_complete;
}

static void reset_on_close(struct tcp *t, bool on)
{
	struct linger linger = {.l_onoff = on};
	setsockopt(socket_fd(t->socket.envoy), SOL_SOCKET, SO_LINGER, &linger, sizeof linger);
}

static void tcp_open(struct socket *socket)
{
	reset_on_close((struct tcp *)socket, true);
}

static struct io_result tcp_read(struct socket *socket)
{
	struct tcp *t = (struct tcp *)socket;
	struct io_result result = {};
	if (t->turns_since_reset == 0) {
		result = read_plain(socket, FIRST_READ_SIZE);
		if (result.action == KEEP_OPEN && !result.end_stream)
			return result;
		if (result.action == KEEP_OPEN && !t->was_reset) {
			t->read_ended = true;
			if (t->cannot_write)
				result.action = CLOSE;
			return result;
		}
	}
	t->turns_since_reset++;
	if (t->turns_since_reset > RESET_DELAY)
		return (struct io_result){.action = RESET};
	socket_read_again(socket->envoy);
	return (struct io_result){.bytes = result.bytes};
}

// write_last sends what fits before a reset. It leaves the buffer as it is, or Envoy would close the socket again.
static void write_last(struct tcp *t)
{
	struct slices unsent;
	get_unsent(&t->socket, &unsent);
	for (size_t i = 0; i < unsent.count; i++) {
		size_t n = 0;
		socket_write(t->socket.envoy, unsent.items[i].data, unsent.items[i].length, &n);
		if (n < unsent.items[i].length)
			break;
	}
	release_slices(&unsent);
}

// discard_unsent handles a failed write. The application may have sent data before it closed, which must still be read.
static struct io_result discard_unsent(struct tcp *t)
{
	size_t length = socket_unsent_length(t->socket.envoy);
	socket_drain_unsent(t->socket.envoy, length);
	socket_read_again(t->socket.envoy);
	return (struct io_result){.action = t->read_ended ? CLOSE : KEEP_OPEN, .bytes = length};
}

static struct io_result tcp_write(struct socket *socket, bool end_stream)
{
	struct tcp *t = (struct tcp *)socket;
	if (t->is_closing) {
		write_last(t);
		return (struct io_result){};
	}
	if (t->cannot_write)
		return discard_unsent(t);
	// Envoy also sets end_stream for a last write before it aborts a connection. Only a regular end is repeated.
	if (end_stream && !t->was_asked_to_end && socket_unsent_length(socket->envoy) > 0) {
		t->was_asked_to_end = true;
		socket_write_again(socket->envoy);
		return (struct io_result){};
	}

	struct io_result result = write_plain(socket);
	if (result.action == CLOSE) {
		t->cannot_write = true;
		t->was_reset = errno != EPIPE; // EPIPE means that the application's close came first
		return discard_unsent(t);
	}
	if (end_stream && !t->has_shut_down && socket_unsent_length(socket->envoy) == 0) {
		t->has_shut_down = true;
		reset_on_close(t, false);
		socket_shut_down(socket->envoy);
	}
	// If Envoy itself closed the connection now, the proxy would discard what it has not yet sent the other way.
	if (t->has_shut_down && t->read_ended)
		result.action = CLOSE;
	return result;
}

// is_complete reports whether a close without a shutdown is regular. That is the case if the application has closed its
// side, and the peer's close is the last event: Envoy then skips the write that would have passed it on.
static bool is_complete(struct tcp *t)
{
	if (!t->read_ended || t->was_asked_to_end)
		return false;
	if (announcement.connection == id_of(&t->socket))
		return announcement.is_complete;
	return t->socket.kind == &TCP_SOCKET;
}

static void tcp_close(struct socket *socket, bool is_reset)
{
	struct tcp *t = (struct tcp *)socket;
	if (t->has_shut_down || t->cannot_write)
		return;
	if (!is_reset && is_complete(t)) {
		reset_on_close(t, false);
		return;
	}
	t->is_closing = true;
	socket_write_now(socket->envoy);
}

const struct socket_kind TCP_SOCKET = {
	.name = "tcp",
	.size = sizeof(struct tcp),
	.read = tcp_read,
	.write = tcp_write,
	.open = tcp_open,
	.close = tcp_close,
};

// The socket beside a tunnel's caller filter, which announces every regular close.
const struct socket_kind TUNNEL_SOCKET = {
	.name = "tunnel",
	.size = sizeof(struct tcp),
	.read = tcp_read,
	.write = tcp_write,
	.open = tcp_open,
	.close = tcp_close,
};
