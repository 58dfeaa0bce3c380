// The fuzz target for all of the module's parsers. The first byte of its input selects a part, and the rest is a script
// of events. Besides the sanitizers' checks, each part must keep its promise about the bytes that it passes on.
#include "../src/frames.h"
#include "fake.h"

static bool are_equal(const struct bytes *a, const struct bytes *b)
{
	return a->length == b->length && starts_with(contents(a), contents(b));
}

// next_frames appends arbitrary bytes, or a frame that is likely to be valid.
static void next_frames(struct bytes *b)
{
	uint8_t type = next_byte();
	if (type > CONTINUATION) {
		append(b, next_bytes());
		return;
	}
	struct frame f = {.type = type};
	f.flags = next_byte();
	f.stream = next_byte() % 16;
	append_frame(b, f, next_bytes());
}

// add_in_parts moves bytes to a buffer, in slices of any size.
static void add_in_parts(struct buffer *to, struct bytes *from, size_t limit)
{
	struct slice rest = contents(from);
	struct slice moved = take(&rest, limit);
	uint8_t parts = next_byte();
	for (int i = parts == UINT8_MAX ? 40 : parts % 3; i > 0; i--)
		buffer_add(to, take(&moved, 3));
	buffer_add(to, moved);
	if (rest.length > 0)
		memmove(from->data, rest.data, rest.length);
	from->length = rest.length;
}

static size_t next_limit()
{
	uint8_t n = next_byte();
	return n < 128 ? n : SIZE_MAX;
}

// The server gets Envoy's bytes unchanged.
static void fuzz_server_socket()
{
	struct envoy_socket envoy = {};
	void *config = HOOK(transport_socket_factory_config_new)(nullptr, text("server"), text("10.96.0.1:80"), true);
	void *s = HOOK(transport_socket_new)(config, &envoy);
	HOOK(transport_socket_factory_config_destroy)(config);
	struct bytes requests = {};
	struct bytes all_requests = {};
	struct bytes responses = {};
	if (next_byte() > 0)
		append(&requests, text(PREFACE));
	append(&all_requests, contents(&requests));
	for (bool is_open = true; is_open && script.length > 0;) {
		size_t before = requests.length;
		switch (next_byte() % 8) {
		case 0:
		case 1:
			next_frames(&requests);
			if (requests.length > before)
				append(&all_requests, (struct slice){requests.data + before, requests.length - before});
			break;
		case 2:
			add_in_parts(&envoy.unsent, &requests, next_limit());
			envoy.room = next_limit();
			is_open = HOOK(transport_socket_do_write)(nullptr, s, false).action == KEEP_OPEN;
			break;
		case 3:
		case 4:
			next_frames(&responses);
			break;
		case 5:
			add_in_parts(&envoy.unread, &responses, next_limit());
			is_open = HOOK(transport_socket_do_read)(nullptr, s).action == KEEP_OPEN;
			break;
		case 6:
			envoy.is_closed = true;
			break;
		default:
			envoy.is_broken = true;
		}
	}
	REQUIRE(starts_with(contents(&all_requests), contents(&envoy.sent)));
	HOOK(transport_socket_destroy)(s);
	buffer_drain(&envoy.unsent, SIZE_MAX);
	buffer_drain(&envoy.unread, SIZE_MAX);
	struct bytes *all[] = {&requests, &all_requests, &responses, &envoy.sent, &envoy.delivered};
	for (size_t i = 0; i < sizeof all / sizeof *all; i++)
		clear(all[i]);
}

struct end {
	struct envoy_connection envoy;
	void *filter;
};

static void open_filter(struct end *e, const char *name)
{
	e->filter = HOOK(network_filter_new)(HOOK(network_filter_config_new)(nullptr, text(name), text("")), &e->envoy);
	HOOK(network_filter_new_connection)(nullptr, e->filter);
}

static void close_filter(struct end *e)
{
	HOOK(network_filter_destroy)(e->filter);
	free_connection(&e->envoy);
}

// run_filter moves up to limit bytes from input through one direction of a filter.
static void run_filter(struct end *e, struct flow *f, struct bytes *input, size_t limit, bool may_end)
{
	if (e->envoy.is_closed)
		return;
	add_in_parts(&f->buffer, input, limit);
	bool ends = may_end && input->length == 0;
	size_t length = buffer_length(&f->buffer);
	if (length == 0 && !ends)
		return;
	enum filter_status status = f == &e->envoy.incoming ? HOOK(network_filter_read)(nullptr, e->filter, length, ends)
							    : HOOK(network_filter_write)(nullptr, e->filter, length, ends);
	if (status == CONTINUE) {
		REQUIRE(!f->has_ended || f->buffer.count == 0);
		buffer_move(&f->buffer, &f->passed);
		if (ends)
			f->has_ended = true;
	}
}

// An application at one end of a tunnel.
struct application {
	struct bytes written;
	bool has_closed;
};

static void write_to_tunnel(struct application *a, struct end *e, struct flow *f, bool closes)
{
	if (a->has_closed)
		return;
	struct bytes more = {};
	append(&more, next_bytes());
	append(&a->written, contents(&more));
	a->has_closed = closes;
	run_filter(e, f, &more, SIZE_MAX, closes);
	clear(&more);
}

// Each application gets exactly what the other wrote, and a close only after all of it.
static void fuzz_tunnel()
{
	struct end caller = {};
	struct end server = {};
	struct application client = {};
	struct application service = {};
	struct flow *upload = &caller.envoy.incoming;
	struct flow *download = &server.envoy.outgoing;
	open_filter(&caller, "tunnel-caller");
	open_filter(&server, "tunnel-server");
	size_t banner = download->passed.length;
	while (script.length > 0) {
		switch (next_byte() % 5) {
		case 0:
			write_to_tunnel(&client, &caller, upload, next_byte() > 200);
			break;
		case 1:
			write_to_tunnel(&service, &server, download, next_byte() > 200);
			break;
		case 2:
			run_filter(&server, &server.envoy.incoming, &upload->passed, next_limit(), upload->has_ended);
			break;
		case 3:
			run_filter(&caller, &caller.envoy.outgoing, &download->passed, next_limit() | banner, false);
			banner = 0;
			break;
		default:
			HOOK(network_filter_scheduled)(nullptr, caller.filter, 0);
		}
		REQUIRE(!server.envoy.incoming.has_ended || are_equal(&server.envoy.incoming.passed, &client.written));
		REQUIRE(!caller.envoy.outgoing.has_ended || are_equal(&caller.envoy.outgoing.passed, &service.written));
	}
	run_filter(&caller, &caller.envoy.outgoing, &download->passed, SIZE_MAX, false);
	run_filter(&server, &server.envoy.incoming, &upload->passed, SIZE_MAX, upload->has_ended);
	REQUIRE(are_equal(&server.envoy.incoming.passed, &client.written) && server.envoy.incoming.has_ended == client.has_closed);
	REQUIRE(are_equal(&caller.envoy.outgoing.passed, &service.written) && caller.envoy.outgoing.has_ended == service.has_closed);
	close_filter(&caller);
	close_filter(&server);
	clear(&client.written);
	clear(&service.written);
}

// Either end of a tunnel survives any chunks.
static void fuzz_tunnel_peer()
{
	struct end caller = {};
	struct end server = {};
	open_filter(&caller, "tunnel-caller");
	open_filter(&server, "tunnel-server");
	struct bytes *download = &server.envoy.outgoing.passed;
	struct bytes *upload = &caller.envoy.incoming.passed;
	run_filter(&caller, &caller.envoy.outgoing, download, next_limit(), false);
	while (script.length > 0 && !caller.envoy.outgoing.has_ended && !server.envoy.incoming.has_ended) {
		append(download, next_bytes());
		run_filter(&caller, &caller.envoy.outgoing, download, next_limit(), next_byte() > 250);
		append(upload, next_bytes());
		run_filter(&server, &server.envoy.incoming, upload, next_limit(), next_byte() > 250);
	}
	close_filter(&caller);
	close_filter(&server);
}

// The result does not depend on how the bytes are divided.
static void fuzz_identity()
{
	struct end whole = {};
	struct end parts = {};
	struct bytes all = {};
	struct bytes rest = {};
	open_filter(&whole, "identity");
	open_filter(&parts, "identity");
	if (next_byte() > 0)
		append(&rest, text(PREFACE));
	append(&all, contents(&rest));
	while (script.length > 0) {
		struct bytes more = {};
		next_frames(&more);
		append(&all, contents(&more));
		append(&rest, contents(&more));
		clear(&more);
		run_filter(&parts, &parts.envoy.incoming, &rest, next_limit(), false);
	}
	run_filter(&parts, &parts.envoy.incoming, &rest, SIZE_MAX, false);
	run_filter(&whole, &whole.envoy.incoming, &all, SIZE_MAX, false);
	REQUIRE(whole.envoy.is_closed == parts.envoy.is_closed);
	REQUIRE(whole.envoy.is_closed || are_equal(&whole.envoy.incoming.passed, &parts.envoy.incoming.passed));
	close_filter(&whole);
	close_filter(&parts);
	clear(&all);
	clear(&rest);
}

constexpr size_t MAX_CALLS = 8;

static struct call {
	struct envoy_stream envoy;
	void *filter;
	struct bytes body;
	struct bytes passed;
	int full_buffers;
} calls[MAX_CALLS];

static void end_call(struct call *c)
{
	if (!c->filter)
		return;
	HOOK(http_filter_destroy)(c->filter);
	clear(&c->body);
	clear(&c->passed);
	*c = (struct call){};
}

static void start_calls(struct envoy_connection *)
{
	for (int n = next_byte() % 4; n > 0; n--) {
		struct call *c = &calls[next_byte() % MAX_CALLS];
		if (c->filter)
			continue;
		c->envoy.is_grpc = next_byte() < 224;
		c->envoy.timeout = take(&script, next_byte() % 11);
		static const void *form;
		if (!form)
			form = HOOK(http_filter_config_new)(nullptr, text("outbound"), text(""));
		c->filter = HOOK(http_filter_new)(form, &c->envoy);
		HOOK(http_filter_response_headers)(nullptr, c->filter, false);
	}
}

// The caller gets the start of the body, and all of it at the end.
static void respond(struct call *c)
{
	struct bytes more = {};
	append(&more, next_bytes());
	append(&c->body, contents(&more));
	add_in_parts(&c->envoy.body, &more, SIZE_MAX);
	clear(&more);
	bool ends = next_byte() > 240;
	if (HOOK(http_filter_response_body)(nullptr, c->filter, ends) == CONTINUE)
		buffer_move(&c->envoy.body, &c->passed);
	REQUIRE(c->envoy.body.count == 0 && starts_with(contents(&c->body), contents(&c->passed)));
	REQUIRE(!ends || c->passed.length == c->body.length);
	if (ends)
		end_call(c);
}

static void run_call(struct call *c)
{
	switch (c->filter ? next_byte() % 7 : UINT8_MAX) {
	case 0:
		respond(c);
		break;
	case 1:
		c->envoy.is_cut = next_byte() > 127;
		HOOK(http_filter_response_trailers)(nullptr, c->filter);
		break;
	case 2:
		HOOK(http_filter_local_reply)(nullptr, c->filter, 503, text("upstream_reset_after_response_started{connection_termination}"), true);
		break;
	case 3:
		c->full_buffers++;
		HOOK(http_filter_downstream_above_write_buffer_high_watermark)(nullptr, c->filter);
		break;
	case 4:
		if (c->full_buffers == 0)
			break;
		c->full_buffers--;
		HOOK(http_filter_downstream_below_write_buffer_low_watermark)(nullptr, c->filter);
		break;
	case 5:
		c->envoy.has_ended = next_byte() > 127;
		HOOK(http_filter_scheduled)(nullptr, c->filter, 0);
		break;
	default:
		end_call(c);
	}
}

static void fuzz_calls()
{
	struct end e = {.envoy.parse = start_calls};
	struct bytes requests = {};
	struct bytes responses = {};
	open_filter(&e, "caller");
	if (next_byte() > 0)
		append(&requests, text(PREFACE));
	while (script.length > 0) {
		switch (next_byte() % 6) {
		case 0:
			next_frames(&requests);
			break;
		case 1:
			run_filter(&e, &e.envoy.incoming, &requests, next_limit(), false);
			break;
		case 2:
			next_frames(&responses);
			run_filter(&e, &e.envoy.outgoing, &responses, SIZE_MAX, false);
			break;
		case 3:
			HOOK(network_filter_scheduled)(nullptr, e.filter, 0);
			break;
		default:
			run_call(&calls[next_byte() % MAX_CALLS]);
		}
	}
	close_filter(&e); // calls can outlive their connection
	for (size_t i = 0; i < MAX_CALLS; i++)
		end_call(&calls[i]);
	clear(&requests);
	clear(&responses);
}

static void fuzz_detection()
{
	HOOK(listener_filter_on_data)(&(struct envoy_accepted){script}, nullptr, script.length);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	void (*const parts[])() = {fuzz_server_socket, fuzz_tunnel, fuzz_tunnel_peer, fuzz_identity, fuzz_calls, fuzz_detection};
	script = (struct slice){data, size};
	parts[next_byte() % (sizeof parts / sizeof *parts)]();
	return 0;
}
