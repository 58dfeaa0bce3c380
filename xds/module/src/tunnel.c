// The network filters at both ends of a tunnel, which mark the end of its data.
//
// Envoy can lose its TLS close alert, and takes a TLS connection that ends without one for complete. So the data travels
// in chunks, each after its length, and a close is an empty chunk: the mark. A tunnel that ends without it is reset.
//
// A filter cannot see which protocol the TLS handshake chose, and the caller must not wait for a server that may be an
// older sidecar. The server therefore starts with a banner. The caller sends plain data until it has the banner, and
// then the banner's random token, after which it sends chunks too:
//
//	caller:  data... token chunk... mark
//	server:  MAGIC token chunk... mark
#include <sys/random.h>

#include "filter.h"
#include "socket.h"
#include "timer.h"

#define MAGIC "\xf1ngerpost marks\n"

constexpr size_t MAGIC_SIZE = sizeof MAGIC - 1;
constexpr size_t TOKEN_SIZE = 16;
constexpr size_t LENGTH_SIZE = 4;

// A client may close before the banner has arrived. After more than SAFE_SIZE bytes, the close alert might not fit in
// the socket's buffer, so the close waits for the banner. An older sidecar gets it after BANNER_TIMEOUT_MS.
constexpr size_t SAFE_SIZE = 2048;
constexpr unsigned BANNER_TIMEOUT_MS = 200;

// A reader takes apart the chunks from the other sidecar.
struct reader {
	uint8_t length[LENGTH_SIZE];
	uint8_t length_read;
	uint32_t chunk_left;
	bool has_mark;
};

// read_chunks appends the data in input to the buffer.
static void read_chunks(struct filter *f, const struct direction *d, struct reader *r, struct slice input)
{
	while (input.length > 0 && !r->has_mark) {
		if (r->chunk_left > 0) {
			struct slice data = take(&input, r->chunk_left);
			r->chunk_left -= data.length;
			d->append(f->envoy, data);
			continue;
		}
		r->length[r->length_read++] = *take(&input, 1).data;
		if (r->length_read == LENGTH_SIZE) {
			r->length_read = 0;
			r->chunk_left = read32(r->length);
			r->has_mark = r->chunk_left == 0;
		}
	}
}

// forward passes the buffer on, with another end_stream than Envoy has for it.
static enum filter_status forward(struct filter *f, const struct direction *d, bool end_stream)
{
	struct bytes b = {};
	take_buffer(f, d, &b);
	d->inject(f->envoy, contents(&b), end_stream);
	clear(&b);
	return STOP;
}

// finish_chunks passes on what read_chunks has produced.
static enum filter_status finish_chunks(struct filter *f, const struct direction *d, struct reader *r, bool end_stream)
{
	if (r->has_mark)
		return forward(f, d, true);
	if (!end_stream)
		return CONTINUE;
	forward(f, d, false);
	connection_close(f->envoy, CLOSE_WITH_RESET);
	return STOP;
}

// write_chunk turns the buffer into a chunk. The mark replaces the close alert, so the TLS connection stays open until
// both applications have closed theirs.
static enum filter_status write_chunk(struct filter *f, const struct direction *d, size_t length, bool end_stream)
{
	uint8_t number[LENGTH_SIZE];
	if (length > 0) {
		write32(number, length);
		d->prepend(f->envoy, (struct slice){number, sizeof number});
	}
	if (!end_stream)
		return CONTINUE;
	write32(number, 0);
	d->append(f->envoy, (struct slice){number, sizeof number});
	return forward(f, d, false);
}

// The caller's end. Incoming data is from the application.

struct caller_end {
	struct filter filter;
	enum { UNKNOWN, UNMARKED, MARKED } server;
	enum { OPEN, CLOSE_WAITS, CLOSED } client;
	size_t sent;
	struct reader reader;
};

static void pass_waiting_close(struct filter *f)
{
	struct caller_end *c = (struct caller_end *)f;
	if (c->client == CLOSE_WAITS) {
		c->client = CLOSED;
		incoming_inject(f->envoy, (struct slice){}, true);
	}
}

static enum filter_status caller_read(struct filter *f, size_t length, bool end_stream)
{
	struct caller_end *c = (struct caller_end *)f;
	if (c->client != OPEN)
		return STOP; // Envoy repeats the end
	if (end_stream)
		c->client = CLOSED;
	if (c->server == MARKED)
		return write_chunk(f, &INCOMING, length, end_stream);
	c->sent += length;
	bool needs_banner = end_stream && c->server == UNKNOWN && c->sent > SAFE_SIZE;
	if (needs_banner && wake_after(&OF_CONNECTION, connection_scheduler(f->envoy), BANNER_TIMEOUT_MS)) {
		c->client = CLOSE_WAITS;
		return forward(f, &INCOMING, false);
	}
	return CONTINUE;
}

// read_banner removes the banner from the buffer, if that starts with one. It is the start of the first TLS record, so
// it arrives whole. The result is the buffer's new length.
static size_t read_banner(struct caller_end *c)
{
	struct filter *f = &c->filter;
	struct bytes first = {};
	take_buffer(f, &OUTGOING, &first);
	struct slice rest = contents(&first);
	c->server = UNMARKED;
	if (rest.length >= MAGIC_SIZE + TOKEN_SIZE && starts_with(rest, text(MAGIC))) {
		c->server = MARKED;
		take(&rest, MAGIC_SIZE);
		uint8_t answer[TOKEN_SIZE + LENGTH_SIZE] = {}; // the token and the mark
		memcpy(answer, take(&rest, TOKEN_SIZE).data, TOKEN_SIZE);
		if (c->client != CLOSED)
			incoming_inject(f->envoy, (struct slice){answer, c->client == OPEN ? TOKEN_SIZE : sizeof answer}, false);
		if (c->client == CLOSE_WAITS)
			c->client = CLOSED;
	}
	pass_waiting_close(f);
	outgoing_append(f->envoy, rest);
	clear(&first);
	return rest.length;
}

static enum filter_status caller_write(struct filter *f, size_t length, bool end_stream)
{
	struct caller_end *c = (struct caller_end *)f;
	if (c->server == UNKNOWN && (length > 0 || end_stream))
		length = read_banner(c);
	if (c->server != MARKED) {
		if (end_stream)
			announce_close(connection_id(f->envoy), true);
		return CONTINUE;
	}

	struct slices input;
	get_slices(f, &OUTGOING, &input);
	for (size_t i = 0; i < input.count; i++)
		read_chunks(f, &OUTGOING, &c->reader, input.items[i]);
	release_slices(&input);
	outgoing_drain(f->envoy, length);
	if (c->reader.has_mark)
		announce_close(connection_id(f->envoy), true);
	return finish_chunks(f, &OUTGOING, &c->reader, end_stream);
}

const struct filter_kind TUNNEL_CALLER_FILTER = {
	.name = "tunnel-caller",
	.size = sizeof(struct caller_end),
	.read = caller_read,
	.write = caller_write,
	.wake = pass_waiting_close,
};

// The server's end. Incoming data is from the tunnel.

struct server_end {
	struct filter filter;
	uint8_t token[TOKEN_SIZE];
	size_t matched; // how much of the token the data ends with
	struct reader reader;
};

static void send_banner(struct filter *f)
{
	struct server_end *s = (struct server_end *)f;
	if (getrandom(s->token, TOKEN_SIZE, 0) != TOKEN_SIZE) {
		connection_close(f->envoy, CLOSE_WITH_RESET);
		return;
	}
	// The first byte occurs only once, so a failed match cannot contain the start of another.
	for (size_t i = 1; i < TOKEN_SIZE; i++)
		s->token[i] &= 0x7f;
	s->token[0] |= 0x80;

	struct bytes banner = {};
	append(&banner, text(MAGIC));
	append(&banner, (struct slice){s->token, TOKEN_SIZE});
	outgoing_inject(f->envoy, contents(&banner), false);
	clear(&banner);
}

// release_match passes on the bytes that only looked like the start of the token.
static void release_match(struct server_end *s)
{
	incoming_append(s->filter.envoy, (struct slice){s->token, s->matched});
	s->matched = 0;
}

// read_until_token appends the data before the token to the buffer, and returns what follows the token.
static struct slice read_until_token(struct server_end *s, struct slice input)
{
	while (input.length > 0 && s->matched < TOKEN_SIZE) {
		if (input.data[0] == s->token[s->matched]) {
			s->matched++;
			take(&input, 1);
		} else if (s->matched > 0) {
			release_match(s);
		} else {
			const uint8_t *start = memchr(input.data, s->token[0], input.length);
			incoming_append(s->filter.envoy, take(&input, start ? (size_t)(start - input.data) : input.length));
		}
	}
	return input;
}

static enum filter_status server_read(struct filter *f, size_t length, bool end_stream)
{
	struct server_end *s = (struct server_end *)f;
	struct slices input;
	get_slices(f, &INCOMING, &input);
	for (size_t i = 0; i < input.count; i++)
		read_chunks(f, &INCOMING, &s->reader, read_until_token(s, input.items[i]));
	release_slices(&input);
	incoming_drain(f->envoy, length);
	if (s->matched == TOKEN_SIZE)
		return finish_chunks(f, &INCOMING, &s->reader, end_stream);
	if (end_stream)
		release_match(s);
	return CONTINUE;
}

static enum filter_status server_write(struct filter *f, size_t length, bool end_stream)
{
	return write_chunk(f, &OUTGOING, length, end_stream);
}

static void server_close(struct filter *f)
{
	struct server_end *s = (struct server_end *)f;
	if (s->matched == TOKEN_SIZE && !s->reader.has_mark)
		announce_close(connection_upstream_id(f->envoy), false);
}

const struct filter_kind TUNNEL_SERVER_FILTER = {
	.name = "tunnel-server",
	.size = sizeof(struct server_end),
	.read = server_read,
	.write = server_write,
	.open = send_banner,
	.close = server_close,
};
