#include "fake.h"

#include "../src/lease.h"
#include "../src/timer.h"

struct slice script;

uint8_t next_byte()
{
	return script.length > 0 ? *take(&script, 1).data : 0;
}

struct slice next_bytes()
{
	constexpr size_t unit = 80; // the longest run exceeds a frame
	static uint8_t run[UINT8_MAX * unit];
	uint8_t length = next_byte();
	if (length < UINT8_MAX)
		return take(&script, length % 64);
	size_t size = next_byte() * unit;
	memset(run, next_byte() | 1, size); // zeros would be thousands of empty frames
	return (struct slice){run, size};
}

static struct slice copy(struct slice bytes)
{
	return (struct slice){memcpy(resize(nullptr, bytes.length), bytes.data, bytes.length), bytes.length};
}

static void buffer_insert(struct buffer *b, size_t index, struct slice bytes)
{
	if (bytes.length == 0)
		return;
	if (b->count == b->capacity) {
		b->capacity = 2 * b->capacity + 4;
		b->slices = resize(b->slices, b->capacity * sizeof *b->slices);
	}
	memmove(b->slices + index + 1, b->slices + index, (b->count - index) * sizeof *b->slices);
	b->slices[index] = copy(bytes);
	b->count++;
}

void buffer_add(struct buffer *b, struct slice bytes)
{
	buffer_insert(b, b->count, bytes);
}

void buffer_drain(struct buffer *b, size_t length)
{
	size_t whole = 0;
	for (; whole < b->count && b->slices[whole].length <= length; whole++) {
		length -= b->slices[whole].length;
		free((void *)b->slices[whole].data);
	}
	b->count -= whole;
	if (b->count == 0) {
		free(b->slices);
		*b = (struct buffer){};
		return;
	}
	memmove(b->slices, b->slices + whole, b->count * sizeof *b->slices);
	if (length > 0) {
		struct slice old = b->slices[0];
		b->slices[0] = copy((struct slice){old.data + length, old.length - length});
		free((void *)old.data);
	}
}

size_t buffer_length(const struct buffer *b)
{
	size_t length = 0;
	for (size_t i = 0; i < b->count; i++)
		length += b->slices[i].length;
	return length;
}

void buffer_move(struct buffer *b, struct bytes *out)
{
	for (size_t i = 0; i < b->count; i++)
		append(out, b->slices[i]);
	buffer_drain(b, SIZE_MAX);
}

static bool buffer_list(const struct buffer *b, struct slice *slices)
{
	for (size_t i = 0; i < b->count; i++)
		slices[i] = b->slices[i];
	return true;
}

// Transport sockets

enum io_status socket_read(struct envoy_socket *s, void *to, size_t limit, size_t *n)
{
	*n = 0;
	if (s->unread.count == 0) {
		if (s->is_broken)
			return IO_FAILED;
		return s->is_closed ? IO_DONE : IO_AGAIN;
	}
	*n = min(limit, s->unread.slices[0].length);
	memcpy(to, s->unread.slices[0].data, *n);
	buffer_drain(&s->unread, *n);
	return IO_DONE;
}

enum io_status socket_read_to_buffer(struct envoy_socket *s, size_t limit, size_t *n)
{
	uint8_t part[4096];
	enum io_status status = socket_read(s, part, min(limit, sizeof part), n);
	socket_deliver(s, part, *n);
	return status;
}

enum io_status socket_write(struct envoy_socket *s, const void *from, size_t length, size_t *n)
{
	*n = s->is_broken ? 0 : min(length, s->room);
	s->room -= *n;
	append(&s->sent, (struct slice){from, *n});
	if (s->is_broken)
		return IO_FAILED;
	return *n > 0 ? IO_DONE : IO_AGAIN;
}

enum io_status socket_write_from_buffer(struct envoy_socket *s, size_t *n)
{
	REQUIRE(s->unsent.count > 0);
	enum io_status status = socket_write(s, s->unsent.slices[0].data, s->unsent.slices[0].length, n);
	buffer_drain(&s->unsent, *n);
	return status;
}

void socket_unsent_slices(struct envoy_socket *s, struct slice *slices, size_t *count)
{
	*count = slices ? min(*count, s->unsent.count) : s->unsent.count;
	for (size_t i = 0; slices && i < *count; i++)
		slices[i] = s->unsent.slices[i];
}

void socket_deliver(struct envoy_socket *s, const void *data, size_t length) { append(&s->delivered, (struct slice){data, length}); }
size_t socket_unsent_length(struct envoy_socket *s) { return buffer_length(&s->unsent); }
void socket_drain_unsent(struct envoy_socket *s, size_t length) { buffer_drain(&s->unsent, length); }
bool socket_has_read_enough(struct envoy_socket *s) { return s->delivered.length % 7 == 0; }
int socket_fd(struct envoy_socket *) { return -1; }
bool socket_id(struct envoy_socket *, uint64_t *) { return false; }
void socket_shut_down(struct envoy_socket *) {}
void socket_raise(struct envoy_socket *, enum event) {}
void socket_read_again(struct envoy_socket *) {}
void socket_write_again(struct envoy_socket *) {}
void socket_write_now(struct envoy_socket *) {}

// Network filters

static void inject(struct flow *f, struct slice bytes, bool end)
{
	REQUIRE(!f->has_ended || bytes.length == 0);
	append(&f->passed, bytes);
	if (end)
		f->has_ended = true;
}

static bool drain(struct buffer *b, size_t length)
{
	REQUIRE(length <= buffer_length(b));
	buffer_drain(b, length);
	return true;
}

static bool insert(struct buffer *b, size_t index, struct slice bytes)
{
	buffer_insert(b, index, bytes);
	return true;
}

void incoming_continue(struct envoy_connection *c)
{
	buffer_move(&c->incoming.buffer, &c->incoming.passed);
	if (c->parse)
		c->parse(c);
}

bool connection_state(struct envoy_connection *, struct slice, struct slice *value)
{
	*value = text("y");
	return true;
}

void free_connection(struct envoy_connection *c)
{
	buffer_drain(&c->incoming.buffer, SIZE_MAX);
	buffer_drain(&c->outgoing.buffer, SIZE_MAX);
	clear(&c->incoming.passed);
	clear(&c->outgoing.passed);
}

size_t incoming_count(struct envoy_connection *c) { return c->incoming.buffer.count; }
bool incoming_slices(struct envoy_connection *c, struct slice *s) { return buffer_list(&c->incoming.buffer, s); }
bool incoming_drain(struct envoy_connection *c, size_t n) { return drain(&c->incoming.buffer, n); }
bool incoming_prepend(struct envoy_connection *c, struct slice s) { return insert(&c->incoming.buffer, 0, s); }
bool incoming_append(struct envoy_connection *c, struct slice s) { return insert(&c->incoming.buffer, incoming_count(c), s); }
void incoming_inject(struct envoy_connection *c, struct slice s, bool end) { inject(&c->incoming, s, end); }
size_t outgoing_count(struct envoy_connection *c) { return c->outgoing.buffer.count; }
bool outgoing_slices(struct envoy_connection *c, struct slice *s) { return buffer_list(&c->outgoing.buffer, s); }
bool outgoing_drain(struct envoy_connection *c, size_t n) { return drain(&c->outgoing.buffer, n); }
bool outgoing_prepend(struct envoy_connection *c, struct slice s) { return insert(&c->outgoing.buffer, 0, s); }
bool outgoing_append(struct envoy_connection *c, struct slice s) { return insert(&c->outgoing.buffer, outgoing_count(c), s); }
void outgoing_inject(struct envoy_connection *c, struct slice s, bool end) { inject(&c->outgoing, s, end); }
void connection_close(struct envoy_connection *c, enum close_type) { c->is_closed = true; }
uint64_t connection_id(struct envoy_connection *) { return 1; }
uint64_t connection_upstream_id(struct envoy_connection *) { return 2; }

// HTTP filters

bool stream_header(struct envoy_stream *s, enum header_type, struct slice name, struct slice *value, size_t, size_t *)
{
	*value = (struct slice){};
	if (equals(name, "content-type"))
		*value = text(s->is_grpc ? "application/grpc" : "text/plain");
	if (equals(name, "grpc-timeout"))
		*value = s->timeout;
	if (equals(name, "fingerpost-cut") && s->is_cut)
		*value = text(s->timeout.length % 2 == 0 ? "UC" : "UC-cancel");
	if (equals(name, "user-agent"))
		*value = s->timeout; // arbitrary bytes
	return value->length > 0;
}

void stream_timing(struct envoy_stream *s, struct timing *t) { t->has_happened[REQUEST_ENDED] = s->has_ended; }
size_t stream_body_count(struct envoy_stream *s, enum body_type) { return s->body.count; }
bool stream_body_slices(struct envoy_stream *s, enum body_type, struct slice *to) { return buffer_list(&s->body, to); }
bool stream_body_drain(struct envoy_stream *s, enum body_type, size_t n) { return drain(&s->body, n); }
bool stream_body_append(struct envoy_stream *s, enum body_type, struct slice b) { return insert(&s->body, s->body.count, b); }
bool stream_set_header(struct envoy_stream *, enum header_type, struct slice, struct slice) { return true; }
void stream_set_metadata(struct envoy_stream *, struct slice, struct slice, struct slice) {}
uint64_t stream_upstream_id(struct envoy_stream *) { return 0; }
bool stream_metadata(struct envoy_stream *, enum metadata_source, struct slice, struct slice, struct slice *) { return false; }
bool stream_prefer_endpoint(struct envoy_stream *, struct slice, bool) { return true; }
void stream_continue_request(struct envoy_stream *) {}
void stream_continue_response(struct envoy_stream *) {}
void stream_reset(struct envoy_stream *, enum reset_reason, struct slice) {}

// Listener filters

bool accepted_bytes(struct envoy_accepted *a, struct slice *first)
{
	*first = a->first;
	return true;
}

int64_t accepted_fd(struct envoy_accepted *) { return -1; }
void accepted_set_protocols(struct envoy_accepted *, struct slice *, size_t) {}

// The sidecar always has its lease, so these replace lease.c.

_Atomic int64_t lease_lost_ms;
int64_t now_ms() { return 1; }
struct watch *watch_lease(struct envoy_filter *) { return nullptr; }
void end_watch(struct watch *) {}
void check_lease() {}

// The script decides when a filter wakes, so these replace timer.c.

const struct scheduling OF_CONNECTION, OF_STREAM;
void wake_now(const struct scheduling *, struct envoy_scheduler *) {}
bool wake_after(const struct scheduling *, struct envoy_scheduler *, unsigned) { return true; }
struct envoy_scheduler *connection_scheduler(struct envoy_connection *) { return nullptr; }
struct envoy_scheduler *stream_scheduler(struct envoy_stream *) { return nullptr; }
struct envoy_scheduler *listener_scheduler(struct envoy_listener *) { return nullptr; }
void listener_schedule(struct envoy_scheduler *, uint64_t) {}
void listener_scheduler_free(struct envoy_scheduler *) {}
