// A stand-in for Envoy, which the fuzzer's input controls.
#pragma once

#include <stdlib.h>

#include "../src/envoy.h"

#define REQUIRE(condition) ((condition) ? (void)0 : abort())

// The rest of the fuzzer's input.
extern struct slice script;

// next_byte returns 0 at the end of the script.
uint8_t next_byte();
// next_bytes returns up to 63 bytes of the script, or a longer run of one byte, which is valid until the next call.
struct slice next_bytes();

// A buffer has each slice in its own allocation, so that ASan sees any access beyond one.
struct buffer {
	struct slice *slices;
	size_t count;
	size_t capacity;
};

void buffer_add(struct buffer *b, struct slice bytes);
void buffer_drain(struct buffer *b, size_t length);
size_t buffer_length(const struct buffer *b);
// buffer_move appends the buffer's contents to out, and empties the buffer.
void buffer_move(struct buffer *b, struct bytes *out);

struct envoy_socket {
	struct buffer unsent;
	struct bytes sent;
	size_t room; // in the kernel's send buffer
	struct buffer unread;
	struct bytes delivered;
	bool is_closed;
	bool is_broken;
};

// One direction of a connection, as a network filter sees it.
struct flow {
	struct buffer buffer;
	struct bytes passed; // to the next filter
	bool has_ended;
};

struct envoy_connection {
	struct flow incoming;
	struct flow outgoing;
	bool is_closed;
	void (*parse)(struct envoy_connection *); // optional; the next filter
};

struct envoy_stream {
	struct buffer body;
	struct slice timeout;
	bool is_grpc;
	bool is_cut;
	bool has_ended;
};

struct envoy_accepted {
	struct slice first;
};

void free_connection(struct envoy_connection *c);

// The module's hooks.
void *HOOK(transport_socket_factory_config_new)(void *, struct slice, struct slice, bool);
void HOOK(transport_socket_factory_config_destroy)(void *);
void *HOOK(transport_socket_new)(const void *, struct envoy_socket *);
struct io_result HOOK(transport_socket_do_read)(void *, void *);
struct io_result HOOK(transport_socket_do_write)(void *, void *, bool);
void HOOK(transport_socket_destroy)(void *);

const void *HOOK(network_filter_config_new)(void *, struct slice, struct slice);
void *HOOK(network_filter_new)(const void *, struct envoy_connection *);
enum filter_status HOOK(network_filter_new_connection)(void *, void *);
enum filter_status HOOK(network_filter_read)(void *, void *, size_t, bool);
enum filter_status HOOK(network_filter_write)(void *, void *, size_t, bool);
void HOOK(network_filter_scheduled)(void *, void *, uint64_t);
void HOOK(network_filter_destroy)(void *);

const void *HOOK(http_filter_config_new)(struct envoy_filter *, struct slice, struct slice);
void *HOOK(http_filter_new)(const void *, struct envoy_stream *);
enum filter_status HOOK(http_filter_local_reply)(void *, void *, uint32_t, struct slice, bool);
enum filter_status HOOK(http_filter_response_headers)(void *, void *, bool);
enum filter_status HOOK(http_filter_response_body)(void *, void *, bool);
enum filter_status HOOK(http_filter_response_trailers)(void *, void *);
void HOOK(http_filter_downstream_above_write_buffer_high_watermark)(void *, void *);
void HOOK(http_filter_downstream_below_write_buffer_low_watermark)(void *, void *);
void HOOK(http_filter_scheduled)(void *, void *, uint64_t);
void HOOK(http_filter_destroy)(void *);

enum filter_status HOOK(listener_filter_on_data)(struct envoy_accepted *, const void *, size_t);
