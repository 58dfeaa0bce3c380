// The gRPC status of a call that its server did not finish.
#pragma once

#include "bytes.h"

// CUT_HEADER marks a status that a sidecar made up. Its value starts with the response flag that Envoy has for the cause.
#define CUT_HEADER "fingerpost-cut"

struct status {
	const char *code;
	const char *message;
	const char *flag;
};

extern const struct status CONNECTION_LOST;
// CONNECTION_CANCELED is a connection that the server closed after GOAWAY with the error code CANCEL.
extern const struct status CONNECTION_CANCELED;
extern const struct status DEADLINE_PASSED;

// status_of_reset returns what a gRPC client reports for an HTTP/2 error code, before its deadline.
const struct status *status_of_reset(uint32_t code);
// append_trailers appends a frame that ends a response.
void append_trailers(struct bytes *b, uint32_t stream, const struct status *s);

// Envoy tells a filter neither the error code of a reset, nor that a reset stands for a lost connection. The transport
// socket therefore records the status, and Envoy handles the reset before this thread reads from another connection.
void record_reset(uint64_t connection, const struct status *s);
// recorded_reset returns null unless the last reset was on that connection.
const struct status *recorded_reset(uint64_t connection);
