// The HTTP filter that ends each call as a direct connection would. It is the first filter, so it sees a response as the
// caller will.
//
// Its "outbound" form is for the pod's own application. The "inbound" form is for other sidecars, so it leaves
// CUT_HEADER in place, and holds no messages.
#include <stdlib.h>
#include <time.h>

#include "caller.h"
#include "fallback.h"
#include "frames.h"
#include "lease.h"
#include "messages.h"
#include "timer.h"

struct form {
	bool is_outbound;
	struct watch *lease; // only if it is
};

struct call {
	const struct form *form;
	struct envoy_stream *envoy;
	struct ticket ticket;
	struct timespec start;
	bool request_ended;
	bool is_grpc; // the response
	bool has_data;
	bool holds_trailers;
	unsigned wait_ms; // until the next look at the request, while the trailers wait for its end
	int full_buffers; // toward the caller
	// What replaces the status of Envoy's own response, if the server did not respond.
	const struct status *failure;
	struct messages messages;
	struct fallback fallback;
};

static struct slice header(struct call *c, enum header_type type, const char *name)
{
	struct slice value = {};
	stream_header(c->envoy, type, text(name), &value, 0, nullptr);
	return value;
}

static void remove_header(struct call *c, enum header_type type, const char *name)
{
	stream_set_header(c->envoy, type, text(name), (struct slice){});
}

static void set_status(struct call *c, enum header_type type, const char *code, const char *message)
{
	stream_set_header(c->envoy, type, text("grpc-status"), text(code));
	stream_set_header(c->envoy, type, text("grpc-message"), text(message));
}

// is_grpc excludes gRPC-Web, whose status is in the body.
static bool is_grpc(struct slice content_type)
{
	struct slice name = text("application/grpc");
	return starts_with(content_type, name) && (content_type.length == name.length || content_type.data[name.length] != '-');
}

// timeout_of returns the value of a grpc-timeout header in seconds, or a negative number if it is invalid.
static double timeout_of(struct slice value)
{
	constexpr size_t max_digits = 8;
	static const char units[] = {'H', 'M', 'S', 'm', 'u', 'n'};
	static const double seconds[] = {3600, 60, 1, 1e-3, 1e-6, 1e-9};
	if (value.length < 2 || value.length > max_digits + 1)
		return -1;
	struct slice digits = take(&value, value.length - 1);
	double number = 0;
	for (size_t i = 0; i < digits.length; i++) {
		if (digits.data[i] < '0' || digits.data[i] > '9')
			return -1;
		number = 10 * number + (digits.data[i] - '0');
	}
	const char *unit = memchr(units, value.data[0], sizeof units);
	return unit ? number * seconds[unit - units] : -1;
}

// has_reached_deadline allows for servers whose timers have a resolution of a millisecond.
static bool has_reached_deadline(struct call *c)
{
	double timeout = timeout_of(header(c, REQUEST_HEADERS, "grpc-timeout"));
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	double age = (double)(now.tv_sec - c->start.tv_sec) + 1e-9 * (double)(now.tv_nsec - c->start.tv_nsec);
	return timeout >= 0 && age + 2e-3 >= timeout;
}

// log_cut gives the access logs the response flag that Envoy would have set.
static void log_cut(struct call *c, struct slice flag)
{
	bool is_lost = starts_with(flag, text(CONNECTION_LOST.flag));
	stream_set_metadata(c->envoy, text("fingerpost"), text("cut"), text(is_lost ? ",UC" : ",UR"));
}

// takes_status_from_goaway reports whether the caller is grpc-js. The other libraries ignore the error code of GOAWAY.
static bool takes_status_from_goaway(struct call *c)
{
	struct slice agent = header(c, REQUEST_HEADERS, "user-agent");
	struct slice name = text("grpc-node-js/"); // an application can add its own name on either side
	for (; agent.length > 0; take(&agent, 1))
		if (starts_with(agent, name))
			return true;
	return false;
}

// take_cut reports whether a sidecar made up the status in the headers or trailers.
static bool take_cut(struct call *c, enum header_type type)
{
	struct slice flag = header(c, type, CUT_HEADER);
	if (flag.length == 0)
		return false;
	log_cut(c, flag);
	if (c->is_grpc && has_reached_deadline(c))
		set_status(c, type, DEADLINE_PASSED.code, DEADLINE_PASSED.message);
	else if (c->is_grpc && equals(flag, CONNECTION_CANCELED.flag) && takes_status_from_goaway(c))
		set_status(c, type, status_of_reset(CANCEL)->code, CONNECTION_CANCELED.message);
	if (c->form->is_outbound)
		remove_header(c, type, CUT_HEADER);
	return true;
}

// has_request_ended is for a response that has ended, after which Envoy no longer calls the hooks for the request.
static bool has_request_ended(struct call *c)
{
	struct timing timing = {};
	stream_timing(c->envoy, &timing);
	return timing.has_happened[REQUEST_ENDED];
}

// await_end_of_request returns false if the trailers need not or cannot wait. The request normally ends within the same
// turn of the event loop. It takes longer if the caller is in the middle of a frame, or Envoy has a backlog.
static bool await_end_of_request(struct call *c)
{
	constexpr unsigned longest_wait_ms = 1000;
	if (c->request_ended || !c->has_data || has_request_ended(c) || !end_request(c->ticket))
		return false;
	unsigned wait_ms = c->wait_ms;
	c->wait_ms = min(2 * wait_ms + 1, longest_wait_ms);
	if (wait_ms > 0)
		return wake_after(&OF_STREAM, stream_scheduler(c->envoy), wait_ms);
	wake_now(&OF_STREAM, stream_scheduler(c->envoy));
	return true;
}

// must_hold_trailers also holds them behind a large message that waits for the caller, because that counts against the
// budget only while its call exists.
static bool must_hold_trailers(struct call *c)
{
	return c->messages.unread > 0 || await_end_of_request(c);
}

EXPORT struct form *HOOK(http_filter_config_new)(struct envoy_filter *envoy, struct slice name, struct slice)
{
	if (!equals(name, "outbound") && !equals(name, "inbound"))
		return nullptr;
	struct form *form = allocate(sizeof *form);
	form->is_outbound = equals(name, "outbound");
	if (form->is_outbound)
		form->lease = watch_lease(envoy);
	return form;
}

EXPORT void HOOK(http_filter_config_scheduled)(void *, struct form *, uint64_t)
{
	check_lease();
}

EXPORT void HOOK(http_filter_config_destroy)(struct form *form)
{
	if (form && form->lease)
		end_watch(form->lease);
	free(form);
}

EXPORT struct call *HOOK(http_filter_new)(const struct form *form, struct envoy_stream *envoy)
{
	struct call *c = resize(nullptr, sizeof *c);
	*c = (struct call){.form = form, .envoy = envoy, .ticket = take_ticket()};
	clock_gettime(CLOCK_MONOTONIC, &c->start);
	return c;
}

EXPORT void HOOK(http_filter_destroy)(struct call *c)
{
	return_ticket(c->ticket);
	free_messages(&c->messages);
	release_service(c->fallback.service);
	free(c);
}

EXPORT enum filter_status HOOK(http_filter_request_headers)(void *, struct call *c, bool end_stream)
{
	c->request_ended = end_stream;
	if (c->form->is_outbound && !choose_endpoint(&c->fallback, c->envoy))
		return STOP_ALL;
	return CONTINUE;
}

EXPORT enum filter_status HOOK(http_filter_request_body)(void *, struct call *c, bool end_stream)
{
	c->request_ended = end_stream;
	return CONTINUE;
}

EXPORT enum filter_status HOOK(http_filter_request_trailers)(void *, struct call *c)
{
	c->request_ended = true;
	return CONTINUE;
}

// Envoy calls this before it responds in place of the server. If the response has begun, it resets the stream instead.
EXPORT enum filter_status HOOK(http_filter_local_reply)(void *, struct call *c, uint32_t, struct slice details, bool)
{
	if (starts_with(details, text("upstream_reset_before_response_started{remote_re"))) { // a reset or a refusal
		c->failure = recorded_reset(stream_upstream_id(c->envoy));
		return CONTINUE;
	}
	if (starts_with(details, text("upstream_reset_before_response_started{remote_connection_failure")))
		c->fallback.has_failed_to_connect = true;
	if (!c->is_grpc || !starts_with(details, text("upstream_reset_after_response_started")))
		return CONTINUE;
	// This connection to the server does not have the module's socket, or Envoy itself has closed it.
	const struct status *s = nullptr;
	if (has_reached_deadline(c))
		s = &DEADLINE_PASSED;
	else if (starts_with(details, text("upstream_reset_after_response_started{connection_termination")))
		s = &CONNECTION_LOST;
	if (s && replace_reset(c->ticket, s))
		set_status(c, RESPONSE_HEADERS, s->code, s->message); // they have been sent, so only the logs see it
	return CONTINUE;
}

EXPORT enum filter_status HOOK(http_filter_response_headers)(void *, struct call *c, bool end_stream)
{
	c->is_grpc = is_grpc(header(c, RESPONSE_HEADERS, "content-type"));
	if (c->failure) {
		stream_set_header(c->envoy, RESPONSE_HEADERS, text(CUT_HEADER), text(c->failure->flag));
		if (c->is_grpc)
			set_status(c, RESPONSE_HEADERS, c->failure->code, c->failure->message);
	}
	if (!end_stream && c->is_grpc)
		return CONTINUE;
	take_cut(c, RESPONSE_HEADERS);
	// A sidecar has added this header to stop its own retries.
	if (c->form->is_outbound && header(c, RESPONSE_HEADERS, "grpc-retry-pushback-ms").length > 0)
		remove_header(c, RESPONSE_HEADERS, "x-envoy-ratelimited");
	return CONTINUE;
}

EXPORT enum filter_status HOOK(http_filter_response_body)(void *, struct call *c, bool end_stream)
{
	c->has_data = true;
	if (!c->is_grpc || !c->form->is_outbound)
		return CONTINUE;
	return pass_whole_messages(&c->messages, c->envoy, end_stream) ? CONTINUE : STOP_AND_DISCARD;
}

EXPORT enum filter_status HOOK(http_filter_response_trailers)(void *, struct call *c)
{
	bool was_cut = take_cut(c, RESPONSE_TRAILERS);
	if (!c->is_grpc) {
		if (!was_cut || !starts_with(header(c, RESPONSE_HEADERS, ":status"), text("2")))
			return CONTINUE;
		stream_reset(c->envoy, LOCAL_RESET, text("response_cut")); // only a reset shows that the body is incomplete
		return STOP;
	}
	if (c->messages.held.length > 0 && equals(header(c, RESPONSE_TRAILERS, "grpc-status"), "0"))
		set_status(c, RESPONSE_TRAILERS, status_of_reset(INTERNAL_ERROR)->code, "the last message is incomplete");
	c->holds_trailers = must_hold_trailers(c);
	return c->holds_trailers ? STOP : CONTINUE;
}

EXPORT void HOOK(http_filter_downstream_above_write_buffer_high_watermark)(void *, struct call *c)
{
	if (c->full_buffers == 0)
		set_caller_behind(&c->messages, true);
	c->full_buffers++;
}

EXPORT void HOOK(http_filter_downstream_below_write_buffer_low_watermark)(void *, struct call *c)
{
	c->full_buffers--;
	if (c->full_buffers > 0)
		return;
	set_caller_behind(&c->messages, false);
	if (c->holds_trailers) // Envoy is in the middle of a write
		wake_now(&OF_STREAM, stream_scheduler(c->envoy));
}

EXPORT void HOOK(http_filter_scheduled)(void *, struct call *c, uint64_t)
{
	if (c->fallback.is_waiting) {
		resume_call(&c->fallback, c->envoy);
		return;
	}
	if (!c->holds_trailers || must_hold_trailers(c))
		return;
	c->holds_trailers = false;
	stream_continue_response(c->envoy);
}

EXPORT void HOOK(http_filter_stream_complete)(void *, struct call *c)
{
	call_ended(&c->fallback, c->envoy);
}

// Envoy requires these hooks.
EXPORT void HOOK(http_filter_http_callout_done)() {}
EXPORT void HOOK(http_filter_http_stream_headers)() {}
EXPORT void HOOK(http_filter_http_stream_data)() {}
EXPORT void HOOK(http_filter_http_stream_trailers)() {}
EXPORT void HOOK(http_filter_http_stream_complete)() {}
EXPORT void HOOK(http_filter_http_stream_reset)() {}
