// The network filter in front of a connection manager. It makes two changes to HTTP/2 streams that an HTTP filter cannot.
//
// If a response ends before its request, Envoy resets the stream, and discards what the caller has not read. This filter
// therefore ends the request first, and drops the data that the caller still sends.
//
// After the response headers, Envoy reports every failure as a reset, which is INTERNAL to gRPC. This filter sends
// trailers instead.
//
// Envoy does not tell an HTTP filter its stream. But it creates the filters in the order of the requests, while it parses
// what this filter has passed on.
#include "caller.h"

#include <stdlib.h>

#include "filter.h"
#include "frames.h"
#include "timer.h"

// The limit of the requests that are ENDING or MUTED. A gRPC client ends a stream when it has the trailers.
constexpr size_t MAX_MUTED = 1 << 16;
// Dropped bytes are returned to the connection's window in steps of this size. Envoy's window is 2 GiB.
constexpr uint32_t WINDOW_STEP = 1 << 20;

struct request {
	uint32_t stream;
	enum {
		OPEN,
		ENDED,  // by the caller
		ENDING, // by this filter, after the frame in progress
		MUTED,  // ended by this filter, and not yet by the caller
	} state;
};

struct caller {
	struct filter filter;
	struct scanner scanner;
	bool is_in_header_block;
	struct frame block; // its HEADERS frame

	// The requests that have a call or are MUTED, sorted.
	struct request *requests;
	size_t count;
	size_t capacity;
	uint32_t newest;
	size_t ending;
	size_t muted;

	// The frame in progress.
	bool withholds_header;
	bool drops_payload;
	uint32_t dropped; // bytes that the caller's window lacks

	// The tickets of the requests that Envoy is parsing.
	uint32_t last_ticket;
	size_t tickets;

	uint32_t reset_stream;
	const struct status *reset_status; // null unless a reset is expected
};

// The connection whose bytes Envoy is parsing.
static thread_local struct caller *parsing;

// search returns the index of the first request whose stream is at least the given one.
static size_t search(const struct caller *c, uint32_t stream)
{
	size_t low = 0;
	for (size_t high = c->count; low < high;) {
		size_t middle = (low + high) / 2;
		if (c->requests[middle].stream < stream)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

static struct request *find(struct caller *c, uint32_t stream)
{
	size_t i = search(c, stream);
	return i < c->count && c->requests[i].stream == stream ? &c->requests[i] : nullptr;
}

static void add(struct caller *c, uint32_t stream)
{
	if (c->count == c->capacity) {
		c->capacity = 2 * c->capacity + 4;
		c->requests = resize(c->requests, c->capacity * sizeof *c->requests);
	}
	c->requests[c->count++] = (struct request){.stream = stream, .state = OPEN};
	c->newest = stream;
}

static void forget(struct caller *c, struct request *r)
{
	if (r->state == ENDING)
		c->ending--;
	if (r->state == MUTED)
		c->muted--;
	c->count--;
	memmove(r, r + 1, (c->requests + c->count - r) * sizeof *r);
}

static void on_end_of_request(struct caller *c, uint32_t stream)
{
	struct request *r = find(c, stream);
	if (!r)
		return;
	if (r->state == MUTED) {
		forget(c, r);
		return;
	}
	if (r->state == ENDING)
		c->ending--;
	r->state = ENDED;
}

// on_frame follows a whole frame, and returns how many requests it starts.
static size_t on_frame(struct caller *c, struct frame f)
{
	if (f.type == HEADERS)
		c->block = f;
	if (has_header_block(f)) {
		c->is_in_header_block = (f.flags & END_HEADERS) == 0;
		if (c->is_in_header_block)
			return 0;
		f = c->block;
	}
	bool is_new = f.type == HEADERS && f.stream > c->newest;
	if (is_new)
		add(c, f.stream);
	if (ends_stream(f) || f.type == RST_STREAM)
		on_end_of_request(c, f.stream);
	return is_new ? 1 : 0;
}

// append_ends adds the frames that end the ENDING requests, if the caller's frames leave room for them.
static void append_ends(struct caller *c, struct bytes *out)
{
	if (!is_between_frames(&c->scanner) || c->is_in_header_block)
		return;
	for (size_t i = 0; i < c->count && c->ending > 0; i++) {
		struct request *r = &c->requests[i];
		if (r->state != ENDING)
			continue;
		r->state = MUTED;
		c->ending--;
		c->muted++;
		append_frame(out, (struct frame){.type = DATA, .flags = END_STREAM, .stream = r->stream}, (struct slice){});
	}
}

// copy_piece appends a piece to out, unless it belongs to the data of a MUTED request.
static void copy_piece(struct caller *c, struct piece p, struct bytes *out)
{
	if (p.place == IN_PAYLOAD && c->drops_payload)
		return;
	if (p.place != IN_HEADER || !c->withholds_header) {
		append(out, p.bytes);
		return;
	}
	if (!p.ends_header)
		return;
	struct frame f = c->scanner.frame;
	struct request *r = f.type == DATA && f.length <= MAX_PAYLOAD ? find(c, f.stream) : nullptr;
	c->withholds_header = false;
	c->drops_payload = r && r->state == MUTED;
	if (c->drops_payload)
		c->dropped += f.length;
	else
		append(out, (struct slice){c->scanner.header, HEADER_SIZE});
}

// follow scans bytes from the caller, and returns how many requests they start. If out is not null, it gets what Envoy
// should parse in their place.
static size_t follow(struct caller *c, struct slice input, struct bytes *out)
{
	size_t started = 0;
	while (input.length > 0) {
		if (out && is_between_frames(&c->scanner)) {
			append_ends(c, out);
			c->withholds_header = true;
		}
		struct piece p = scan(&c->scanner, &input);
		if (out)
			copy_piece(c, p, out);
		if (p.ends_frame) {
			c->drops_payload = false;
			started += on_frame(c, c->scanner.frame);
		}
	}
	if (out)
		append_ends(c, out);
	return started;
}

static void return_window(struct caller *c)
{
	struct bytes frame = {};
	append_number_frame(&frame, (struct frame){.type = WINDOW_UPDATE}, c->dropped);
	c->dropped = 0;
	outgoing_inject(c->filter.envoy, contents(&frame), false);
	clear(&frame);
}

// parse makes Envoy parse the buffer. If that gives fewer calls than requests, Envoy has rejected some, and the tickets
// of the others may be wrong. They are all made void.
static void parse(struct caller *c, uint32_t earlier, size_t started)
{
	struct caller *outer = parsing;
	c->last_ticket = earlier;
	c->tickets = 0;
	parsing = c;
	incoming_continue(c->filter.envoy);
	parsing = outer;
	if (c->tickets == started)
		return;
	while (c->count > 0 && c->requests[c->count - 1].stream > earlier)
		forget(c, &c->requests[c->count - 1]);
}

static enum filter_status caller_read(struct filter *f, size_t length, bool)
{
	struct caller *c = (struct caller *)f;
	if (c->scanner.is_other_protocol)
		return CONTINUE;
	bool edits = c->ending > 0 || c->muted > 0 || c->withholds_header || c->drops_payload;
	uint32_t earlier = c->newest;
	size_t started = 0;
	struct bytes edited = {};
	struct slices input;
	get_slices(f, &INCOMING, &input);
	for (size_t i = 0; i < input.count; i++)
		started += follow(c, input.items[i], edits ? &edited : nullptr);
	release_slices(&input);
	if (edits) {
		incoming_drain(f->envoy, length);
		incoming_append(f->envoy, contents(&edited));
		clear(&edited);
	}
	if (c->dropped >= WINDOW_STEP)
		return_window(c);
	parse(c, earlier, started);
	return STOP;
}

static void send_ends(struct filter *f)
{
	struct bytes frames = {};
	append_ends((struct caller *)f, &frames);
	if (frames.length > 0)
		incoming_inject(f->envoy, contents(&frames), false);
	clear(&frames);
}

// caller_write relies on Envoy writing each frame separately.
static enum filter_status caller_write(struct filter *f, size_t length, bool)
{
	struct caller *c = (struct caller *)f;
	if (!c->reset_status || length != HEADER_SIZE + 4)
		return CONTINUE;
	struct bytes frame = {};
	take_buffer(f, &OUTGOING, &frame);
	struct frame reset = parse_header(frame.data);
	if (reset.type == RST_STREAM && reset.stream == c->reset_stream) {
		clear(&frame);
		append_trailers(&frame, reset.stream, c->reset_status);
		append_number_frame(&frame, reset, NO_ERROR); // in case the request is open
		c->reset_status = nullptr;
	}
	outgoing_append(f->envoy, contents(&frame));
	clear(&frame);
	return CONTINUE;
}

static void caller_destroy(struct filter *f)
{
	free(((struct caller *)f)->requests);
}

const struct filter_kind CALLER_FILTER = {
	.name = "caller",
	.size = sizeof(struct caller),
	.read = caller_read,
	.write = caller_write,
	.wake = send_ends,
	.destroy = caller_destroy,
};

struct ticket take_ticket()
{
	struct caller *c = parsing;
	if (!c)
		return (struct ticket){};
	c->tickets++;
	size_t next = search(c, c->last_ticket + 1);
	if (next == c->count)
		return (struct ticket){};
	c->last_ticket = c->requests[next].stream;
	retain_filter(&c->filter);
	return (struct ticket){.caller = c, .stream = c->last_ticket};
}

// request_of returns null if the ticket is void.
static struct request *request_of(struct ticket t)
{
	return t.caller && t.caller->filter.envoy ? find(t.caller, t.stream) : nullptr;
}

void return_ticket(struct ticket t)
{
	if (!t.caller)
		return;
	struct request *r = find(t.caller, t.stream);
	if (r && r->state != MUTED)
		forget(t.caller, r);
	release_filter(&t.caller->filter);
}

bool end_request(struct ticket t)
{
	struct request *r = request_of(t);
	if (!r)
		return false;
	if (r->state != OPEN)
		return true;
	struct caller *c = t.caller;
	if (c->ending + c->muted >= MAX_MUTED)
		return false;
	r->state = ENDING;
	c->ending++;
	// Envoy is in the middle of a response, and must not parse a request now.
	wake_now(&OF_CONNECTION, connection_scheduler(c->filter.envoy));
	return true;
}

bool replace_reset(struct ticket t, const struct status *s)
{
	if (!request_of(t))
		return false;
	t.caller->reset_stream = t.stream;
	t.caller->reset_status = s;
	return true;
}
