// The part of Envoy's interface for dynamic modules that this module calls, under short names. Envoy promises that
// released entries never change.
#pragma once

#include "bytes.h"

// HOOK names a function that Envoy calls. Each needs EXPORT.
#define HOOK(name) envoy_dynamic_module_on_##name
#define EXPORT [[gnu::visibility("default")]]
#define CALLBACK(name) __asm__("envoy_dynamic_module_callback_" name)

// Envoy's objects.
struct envoy_socket;
struct envoy_connection; // as one network filter sees it
struct envoy_stream;     // as one HTTP filter sees it
struct envoy_filter;     // the configuration of an HTTP filter
struct envoy_accepted;   // a connection that a listener filter inspects
struct envoy_listener;   // the configuration of a listener filter
struct envoy_scheduler;

enum event { REMOTE_CLOSE, LOCAL_CLOSE, CONNECTED };
enum filter_status { CONTINUE, STOP, STOP_AND_DISCARD = 3, STOP_ALL = 4 };

// It works only on the main thread.
uint64_t runtime_number(struct slice key, uint64_t otherwise) CALLBACK("get_runtime_int");

// Transport sockets

enum io_status { IO_DONE, IO_AGAIN, IO_FAILED };

struct io_result {
	enum { KEEP_OPEN, CLOSE, RESET } action;
	uint64_t bytes;
	bool end_stream;
};

enum io_status socket_read(struct envoy_socket *, void *to, size_t limit, size_t *n) CALLBACK("transport_socket_io_read");
enum io_status socket_write(struct envoy_socket *, const void *from, size_t length, size_t *n)
	CALLBACK("transport_socket_io_write");
enum io_status socket_read_to_buffer(struct envoy_socket *, size_t limit, size_t *n)
	CALLBACK("transport_socket_io_read_to_read_buffer");
enum io_status socket_write_from_buffer(struct envoy_socket *, size_t *n)
	CALLBACK("transport_socket_io_write_from_write_buffer");
void socket_shut_down(struct envoy_socket *) CALLBACK("transport_socket_io_shutdown_write");
int socket_fd(struct envoy_socket *) CALLBACK("transport_socket_get_fd");
bool socket_id(struct envoy_socket *, uint64_t *id) CALLBACK("transport_socket_get_connection_id");
void socket_deliver(struct envoy_socket *, const void *data, size_t length) CALLBACK("transport_socket_read_buffer_add");
size_t socket_unsent_length(struct envoy_socket *) CALLBACK("transport_socket_write_buffer_length");
void socket_unsent_slices(struct envoy_socket *, struct slice *, size_t *count)
	CALLBACK("transport_socket_write_buffer_get_slices");
void socket_drain_unsent(struct envoy_socket *, size_t length) CALLBACK("transport_socket_write_buffer_drain");
void socket_raise(struct envoy_socket *, enum event) CALLBACK("transport_socket_raise_event");
bool socket_has_read_enough(struct envoy_socket *) CALLBACK("transport_socket_should_drain_read_buffer");
void socket_read_again(struct envoy_socket *) CALLBACK("transport_socket_set_is_readable");
void socket_write_again(struct envoy_socket *) CALLBACK("transport_socket_set_is_writable");
void socket_write_now(struct envoy_socket *) CALLBACK("transport_socket_flush_write_buffer");

// Network filters

enum close_type { CLOSE_WITH_RESET = 4 };

size_t incoming_count(struct envoy_connection *) CALLBACK("network_filter_get_read_buffer_chunks_size");
bool incoming_slices(struct envoy_connection *, struct slice *) CALLBACK("network_filter_get_read_buffer_chunks");
bool incoming_drain(struct envoy_connection *, size_t) CALLBACK("network_filter_drain_read_buffer");
bool incoming_prepend(struct envoy_connection *, struct slice) CALLBACK("network_filter_prepend_read_buffer");
bool incoming_append(struct envoy_connection *, struct slice) CALLBACK("network_filter_append_read_buffer");
void incoming_inject(struct envoy_connection *, struct slice, bool end) CALLBACK("network_filter_inject_read_data");
void incoming_continue(struct envoy_connection *) CALLBACK("network_filter_continue_reading");
size_t outgoing_count(struct envoy_connection *) CALLBACK("network_filter_get_write_buffer_chunks_size");
bool outgoing_slices(struct envoy_connection *, struct slice *) CALLBACK("network_filter_get_write_buffer_chunks");
bool outgoing_drain(struct envoy_connection *, size_t) CALLBACK("network_filter_drain_write_buffer");
bool outgoing_prepend(struct envoy_connection *, struct slice) CALLBACK("network_filter_prepend_write_buffer");
bool outgoing_append(struct envoy_connection *, struct slice) CALLBACK("network_filter_append_write_buffer");
void outgoing_inject(struct envoy_connection *, struct slice, bool end) CALLBACK("network_filter_inject_write_data");
void connection_close(struct envoy_connection *, enum close_type) CALLBACK("network_filter_close");
uint64_t connection_id(struct envoy_connection *) CALLBACK("network_filter_get_connection_id");
uint64_t connection_upstream_id(struct envoy_connection *) CALLBACK("network_filter_get_upstream_connection_id");
bool connection_state(struct envoy_connection *, struct slice key, struct slice *value)
	CALLBACK("network_get_filter_state_bytes");
// Any thread may use a scheduler, even after its connection has closed.
struct envoy_scheduler *connection_scheduler(struct envoy_connection *) CALLBACK("network_filter_scheduler_new");
void connection_schedule(struct envoy_scheduler *, uint64_t event) CALLBACK("network_filter_scheduler_commit");
void connection_scheduler_free(struct envoy_scheduler *) CALLBACK("network_filter_scheduler_delete");

// HTTP filters

enum header_type { REQUEST_HEADERS, RESPONSE_HEADERS = 2, RESPONSE_TRAILERS };
enum body_type { RESPONSE_BODY = 2 };
enum reset_reason { LOCAL_RESET };
enum metadata_source { OF_CLUSTER = 2 };

// The times of a stream's events, and whether each has happened.
struct timing {
	int64_t nanoseconds[19];
	bool has_happened[19];
};

enum { REQUEST_ENDED = 5 }; // an index of struct timing

void stream_timing(struct envoy_stream *, struct timing *) CALLBACK("http_get_timing_info");
bool stream_header(struct envoy_stream *, enum header_type, struct slice name, struct slice *value, size_t index,
		   size_t *count) CALLBACK("http_get_header");
// A value without data removes the header.
bool stream_set_header(struct envoy_stream *, enum header_type, struct slice name, struct slice value)
	CALLBACK("http_set_header");
size_t stream_body_count(struct envoy_stream *, enum body_type) CALLBACK("http_get_body_chunks_size");
bool stream_body_slices(struct envoy_stream *, enum body_type, struct slice *) CALLBACK("http_get_body_chunks");
bool stream_body_drain(struct envoy_stream *, enum body_type, size_t) CALLBACK("http_drain_body");
bool stream_body_append(struct envoy_stream *, enum body_type, struct slice) CALLBACK("http_append_body");
void stream_set_metadata(struct envoy_stream *, struct slice space, struct slice key, struct slice value)
	CALLBACK("http_set_dynamic_metadata_string");
bool stream_metadata(struct envoy_stream *, enum metadata_source, struct slice space, struct slice key, struct slice *value)
	CALLBACK("http_get_metadata_string");
// It applies only to a call's first attempt.
bool stream_prefer_endpoint(struct envoy_stream *, struct slice address, bool is_strict)
	CALLBACK("http_set_upstream_override_host");
void stream_continue_request(struct envoy_stream *) CALLBACK("http_filter_continue_decoding");
uint64_t stream_upstream_id(struct envoy_stream *) CALLBACK("http_get_upstream_connection_id");
void stream_continue_response(struct envoy_stream *) CALLBACK("http_filter_continue_encoding");
void stream_reset(struct envoy_stream *, enum reset_reason, struct slice details) CALLBACK("http_filter_reset_stream");
struct envoy_scheduler *stream_scheduler(struct envoy_stream *) CALLBACK("http_filter_scheduler_new");
void stream_schedule(struct envoy_scheduler *, uint64_t event) CALLBACK("http_filter_scheduler_commit");
void stream_scheduler_free(struct envoy_scheduler *) CALLBACK("http_filter_scheduler_delete");
// Its events run on the main thread.
struct envoy_scheduler *filter_scheduler(struct envoy_filter *) CALLBACK("http_filter_config_scheduler_new");
void filter_schedule(struct envoy_scheduler *, uint64_t event) CALLBACK("http_filter_config_scheduler_commit");
void filter_scheduler_free(struct envoy_scheduler *) CALLBACK("http_filter_config_scheduler_delete");

// Listener filters

int64_t accepted_fd(struct envoy_accepted *) CALLBACK("listener_filter_get_socket_fd");
bool accepted_bytes(struct envoy_accepted *, struct slice *) CALLBACK("listener_filter_get_buffer_chunk");
void accepted_set_protocols(struct envoy_accepted *, struct slice *, size_t count)
	CALLBACK("listener_filter_set_requested_application_protocols");
struct envoy_scheduler *listener_scheduler(struct envoy_listener *) CALLBACK("listener_filter_config_scheduler_new");
void listener_schedule(struct envoy_scheduler *, uint64_t event) CALLBACK("listener_filter_config_scheduler_commit");
void listener_scheduler_free(struct envoy_scheduler *) CALLBACK("listener_filter_config_scheduler_delete");
