// What the HTTP filter of a call can ask of the network filter on its caller's HTTP/2 connection.
#pragma once

#include "status.h"

struct caller;

// A ticket identifies a call's stream. The zero value is for a call without one, as over HTTP/1.1.
struct ticket {
	struct caller *caller;
	uint32_t stream;
};

// take_ticket returns the ticket of the call that Envoy is creating. Each needs a return_ticket.
struct ticket take_ticket();
void return_ticket(struct ticket t);

// end_request reports whether Envoy is going to get the end of the request, without waiting for the caller.
bool end_request(struct ticket t);
// replace_reset reports whether the caller gets trailers in place of the reset that Envoy is about to send.
bool replace_reset(struct ticket t, const struct status *s);
