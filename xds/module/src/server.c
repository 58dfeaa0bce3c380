// The transport socket of plaintext connections to servers.
//
// While a caller is behind, Envoy keeps the server's data and trailers in its HTTP/2 codec. A reset or a close discards
// them. This socket therefore turns both into trailers, which wait for their turn. In place of a close it also adds
// GOAWAY, so Envoy closes the connection itself once the callers have read everything.
//
// It changes no byte toward the server. Other protocols pass through.
#include <stdlib.h>

#include "frames.h"
#include "socket.h"
#include "status.h"

struct stream {
	uint32_t id;
	bool has_response;
	bool request_ended;
	bool response_ended;
};

struct server {
	struct socket socket;
	bool is_other_protocol;
	bool has_settings;
	bool is_in_header_block;
	bool cannot_write;
	bool is_lost;
	bool has_shut_down;

	// The streams that either side has yet to end. The cluster's stream limit bounds them.
	struct stream *streams;
	size_t count;
	size_t capacity;
	uint32_t newest;     // the last stream that Envoy has started
	bool has_gone_away;  // the server has sent GOAWAY
	uint32_t last_taken; // the stream in that frame
	bool has_canceled;   // its error code was CANCEL

	// Toward the server. The offsets count from the start of the connection.
	struct scanner scanner;
	uint64_t scanned;
	uint64_t written;
	uint64_t first_call; // 0 until there is one
	uint8_t ping[8];
	bool owes_ping;

	// From the server. Envoy gets only whole frames, so that the socket can add its own at any time.
	struct bytes partial;
	uint64_t delivered; // during this read
};

static struct stream *find(struct server *s, uint32_t id)
{
	for (size_t i = 0; i < s->count; i++)
		if (s->streams[i].id == id)
			return &s->streams[i];
	return nullptr;
}

static struct stream *add(struct server *s, uint32_t id)
{
	if (s->count == s->capacity) {
		s->capacity = 2 * s->capacity + 4;
		s->streams = resize(s->streams, s->capacity * sizeof *s->streams);
	}
	s->newest = id;
	s->streams[s->count] = (struct stream){.id = id};
	return &s->streams[s->count++];
}

static void forget(struct server *s, struct stream *stream)
{
	s->count--;
	*stream = s->streams[s->count];
}

static void forget_if_ended(struct server *s, struct stream *stream)
{
	if (stream->request_ended && stream->response_ended)
		forget(s, stream);
}

// Requests

static void on_request_frame(struct server *s, struct frame f)
{
	if (f.type == HEADERS && f.stream > s->newest) {
		if (s->first_call == 0)
			s->first_call = s->scanned - HEADER_SIZE;
		add(s, f.stream);
	}
	if (f.type != RST_STREAM && !ends_stream(f))
		return;
	struct stream *stream = find(s, f.stream);
	if (!stream)
		return;
	stream->request_ended = true;
	if (f.type == RST_STREAM)
		stream->response_ended = true;
	forget_if_ended(s, stream);
}

// on_ping makes the socket answer in place of a lost server, because a slow caller can outlast the keepalive.
static void on_ping(struct server *s, struct piece p)
{
	struct frame f = s->scanner.frame;
	if (!s->is_lost || (f.flags & ACK) != 0 || f.length != sizeof s->ping)
		return;
	size_t end = sizeof s->ping - s->scanner.payload_left;
	memcpy(s->ping + end - p.bytes.length, p.bytes.data, p.bytes.length);
	if (p.ends_frame) {
		s->owes_ping = true;
		socket_read_again(s->socket.envoy);
	}
}

// scan_unsent follows the part of Envoy's write buffer that is new.
static void scan_unsent(struct server *s)
{
	struct slices unsent;
	get_unsent(&s->socket, &unsent);
	size_t seen = s->scanned - s->written;
	for (size_t i = 0; i < unsent.count; i++) {
		struct slice input = unsent.items[i];
		seen -= take(&input, seen).length;
		while (input.length > 0) {
			struct piece p = scan(&s->scanner, &input);
			s->scanned += p.bytes.length;
			if (p.ends_header)
				on_request_frame(s, s->scanner.frame);
			else if (p.place == IN_PAYLOAD && s->scanner.frame.type == PING)
				on_ping(s, p);
		}
	}
	release_slices(&unsent);
	if (s->scanner.is_other_protocol)
		s->is_other_protocol = true;
}

// write_handshake sends what precedes the first call. Like a gRPC client, the socket sends no call before it has the
// server's SETTINGS. The calls can then be retried if the server closes the connection first.
static struct io_result write_handshake(struct server *s)
{
	struct io_result result = {};
	while (s->written + result.bytes < s->first_call) {
		struct slice first = {};
		size_t count = 1;
		socket_unsent_slices(s->socket.envoy, &first, &count);
		size_t n = 0;
		size_t length = min(first.length, s->first_call - s->written - result.bytes);
		enum io_status status = socket_write(s->socket.envoy, first.data, length, &n);
		socket_drain_unsent(s->socket.envoy, n);
		result.bytes += n;
		if (status == IO_FAILED)
			result.action = CLOSE;
		if (status != IO_DONE)
			break;
	}
	return result;
}

static struct io_result write_http2(struct server *s)
{
	struct io_result result = {};
	if (s->is_lost) {
		result.bytes = socket_unsent_length(s->socket.envoy);
		socket_drain_unsent(s->socket.envoy, result.bytes);
	} else if (s->cannot_write) {
		return result;
	} else if (!s->has_settings && s->first_call > 0) {
		result = write_handshake(s);
	} else {
		result = write_plain(&s->socket);
	}
	s->written += result.bytes;
	if (result.action == CLOSE) { // the kernel may still have responses
		result.action = KEEP_OPEN;
		s->cannot_write = true;
		socket_read_again(s->socket.envoy);
	}
	return result;
}

static struct io_result server_write(struct socket *socket, bool end_stream)
{
	struct server *s = (struct server *)socket;
	if (!s->is_other_protocol)
		scan_unsent(s);
	if (!s->is_other_protocol)
		return write_http2(s);

	link_has_no_goaway(&socket->link);
	struct io_result result = write_plain(socket);
	if (end_stream && !s->has_shut_down && socket_unsent_length(socket->envoy) == 0) {
		s->has_shut_down = true;
		socket_shut_down(socket->envoy);
	}
	return result;
}

// Responses

static void deliver(struct server *s, struct slice bytes)
{
	if (bytes.length > 0)
		socket_deliver(s->socket.envoy, bytes.data, bytes.length);
	s->delivered += bytes.length;
}

static void deliver_and_clear(struct server *s, struct bytes *b)
{
	deliver(s, contents(b));
	clear(b);
}

// on_reset returns false if Envoy must not get the server's frame, and then puts what replaces it in replacement. Envoy
// itself resets a stream whose response ends before its request, once the caller has the response.
static bool on_reset(struct server *s, struct stream *stream, uint32_t code, struct bytes *replacement)
{
	if (!stream->has_response) {
		record_reset(id_of(&s->socket), status_of_reset(code));
		forget(s, stream);
		return true;
	}
	if (!stream->response_ended)
		append_trailers(replacement, stream->id, status_of_reset(code));
	forget(s, stream);
	return false;
}

static void on_goaway(struct server *s, uint32_t last)
{
	if (!s->has_gone_away || last < s->last_taken)
		s->last_taken = last;
	s->has_gone_away = true;
	link_ended(&s->socket.link);
}

// on_response_frame returns the same as on_reset.
static bool on_response_frame(struct server *s, struct frame f, const uint8_t *payload, struct bytes *replacement)
{
	if (has_header_block(f))
		s->is_in_header_block = (f.flags & END_HEADERS) == 0;
	else if (s->is_in_header_block)
		return true; // Envoy reports the error
	if (f.type == GOAWAY && f.length >= 8) {
		on_goaway(s, read32(payload) & INT32_MAX);
		s->has_canceled = read32(payload + 4) == CANCEL;
	}
	if (f.type != HEADERS && f.type != RST_STREAM && !ends_stream(f))
		return true;

	struct stream *stream = find(s, f.stream);
	if (!stream)
		return true;
	if (f.type == RST_STREAM)
		return f.length != 4 || on_reset(s, stream, read32(payload), replacement);
	stream->has_response = true;
	if (ends_stream(f))
		stream->response_ended = true;
	forget_if_ended(s, stream);
	return true;
}

// deliver_frames delivers the whole frames at the start of input, and returns the rest.
static struct slice deliver_frames(struct server *s, struct slice input)
{
	size_t checked = 0; // and not yet delivered
	while (input.length - checked >= HEADER_SIZE) {
		const uint8_t *start = input.data + checked;
		struct frame f = parse_header(start);
		if (f.length > MAX_PAYLOAD || (!s->has_settings && f.type != SETTINGS)) {
			s->is_other_protocol = true; // Envoy reports the error, if it is one
			checked = input.length;
			break;
		}
		size_t size = HEADER_SIZE + f.length;
		if (input.length - checked < size)
			break;
		if (!s->has_settings) {
			s->has_settings = true;
			socket_write_again(s->socket.envoy);
		}
		struct bytes replacement = {};
		if (on_response_frame(s, f, start + HEADER_SIZE, &replacement)) {
			checked += size;
			continue;
		}
		deliver(s, take(&input, checked));
		deliver_and_clear(s, &replacement);
		take(&input, size);
		checked = 0;
	}
	deliver(s, take(&input, checked));
	return input;
}

// end_streams replaces the close of the connection.
static void end_streams(struct server *s)
{
	struct bytes frames = {};
	const struct status *status = s->has_canceled ? &CONNECTION_CANCELED : &CONNECTION_LOST;
	s->is_lost = true;
	record_reset(id_of(&s->socket), status);
	if (!s->has_settings)
		append_frame(&frames, (struct frame){.type = SETTINGS}, (struct slice){});

	// GOAWAY comes first, so that no retry uses this connection. It refuses the calls that were never sent.
	on_goaway(s, s->has_settings ? s->newest : 0);
	uint8_t goaway[8] = {};
	write32(goaway, s->last_taken);
	append_frame(&frames, (struct frame){.type = GOAWAY}, (struct slice){goaway, sizeof goaway});

	for (size_t i = 0; i < s->count; i++) {
		struct stream *stream = &s->streams[i];
		if (stream->id > s->last_taken || stream->response_ended)
			continue;
		if (stream->has_response)
			append_trailers(&frames, stream->id, status);
		else
			append_number_frame(&frames, (struct frame){.type = RST_STREAM, .stream = stream->id}, INTERNAL_ERROR);
	}
	deliver_and_clear(s, &frames);
}

static enum io_status read_frames(struct server *s, size_t *n)
{
	constexpr size_t read_size = 64 << 10;
	uint8_t buffer[HEADER_SIZE + MAX_PAYLOAD + read_size];
	size_t kept = s->partial.length;
	enum io_status status = socket_read(s->socket.envoy, buffer + kept, read_size, n);
	if (*n == 0)
		return status;
	if (kept > 0) {
		memcpy(buffer, s->partial.data, kept);
		clear(&s->partial);
	}
	append(&s->partial, deliver_frames(s, (struct slice){buffer, kept + *n}));
	return status;
}

// may_replace_close reports whether Envoy speaks HTTP/2 on the connection, and would accept further frames.
static bool may_replace_close(const struct server *s)
{
	bool is_garbled = !s->has_settings && s->partial.length > 0;
	return s->scanner.preface_length == PREFACE_SIZE && !s->is_in_header_block && !is_garbled;
}

static void answer_ping(struct server *s)
{
	struct bytes frame = {};
	s->owes_ping = false;
	append_frame(&frame, (struct frame){.type = PING, .flags = ACK}, (struct slice){s->ping, sizeof s->ping});
	deliver_and_clear(s, &frame);
}

static struct io_result server_read(struct socket *socket)
{
	struct server *s = (struct server *)socket;
	s->delivered = 0;
	if (s->owes_ping)
		answer_ping(s);
	while (!s->is_lost && !s->is_other_protocol) {
		size_t n = 0;
		if (read_frames(s, &n) == IO_AGAIN)
			return (struct io_result){.bytes = s->delivered};
		if (n == 0 && may_replace_close(s)) {
			end_streams(s);
		} else if (n == 0) {
			deliver_and_clear(s, &s->partial);
			return (struct io_result){.action = CLOSE, .bytes = s->delivered};
		} else if (socket_has_read_enough(socket->envoy)) {
			socket_read_again(socket->envoy);
			return (struct io_result){.bytes = s->delivered};
		}
	}
	if (s->is_lost)
		return (struct io_result){.bytes = s->delivered};

	deliver_and_clear(s, &s->partial);
	struct io_result result = read_plain(socket, READ_SIZE);
	result.bytes += s->delivered;
	return result;
}

static void server_destroy(struct socket *socket)
{
	struct server *s = (struct server *)socket;
	clear(&s->partial);
	free(s->streams);
}

const struct socket_kind SERVER_SOCKET = {
	.name = "server",
	.size = sizeof(struct server),
	.read = server_read,
	.write = server_write,
	.destroy = server_destroy,
};
