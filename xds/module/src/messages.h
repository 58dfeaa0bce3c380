// The gRPC messages of a response. A caller gets only whole messages, because grpc-go reports INTERNAL for any status
// that follows half of one.
#pragma once

#include "envoy.h"

constexpr size_t PREFIX_SIZE = 5;

// The zero value is at the start of a response.
struct messages {
	// The message in progress.
	uint8_t prefix[PREFIX_SIZE];
	uint8_t prefix_length;
	uint32_t left;
	bool passes; // it is too large to hold
	struct bytes held;

	// This response's part of the sidecar's budget for large messages.
	size_t reserved; // for the message in progress
	size_t sent;     // the size of those that were passed on last
	size_t unread;   // sent, while the caller is behind
};

// pass_whole_messages edits the response body that Envoy is filtering, and reports whether any of it is left.
bool pass_whole_messages(struct messages *m, struct envoy_stream *envoy, bool end_stream);
// set_caller_behind tells whether Envoy's buffer for the caller is full.
void set_caller_behind(struct messages *m, bool is_behind);
void free_messages(struct messages *m);
