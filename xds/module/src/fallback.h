// The ClusterIP fallback for calls that cannot go to their original destination; see fallback.c.
#pragma once

#include <netinet/in.h>

#include "envoy.h"

// A port of a Service. All of its clusters and all workers share it.
struct service;

// hold_service returns the Service with the given ClusterIPs, such as "10.96.0.1:80 [fd00::1]:80", or nullptr if there
// are none.
struct service *hold_service(struct slice addresses);
void release_service(struct service *s);

union address {
	struct sockaddr any;
	struct sockaddr_in v4;
	struct sockaddr_in6 v6;
};

// A connection to an endpoint of a Service. The zero value is not tracked.
struct link {
	struct service *service;
	struct link *next; // among those that are connecting
	int64_t start_ms;
	bool is_open;
	bool is_counted; // as a sign that its pod is alive
	union address peer; // once it is open
};

void link_connecting(struct link *l, struct service *s);
void link_connected(struct link *l, int fd);
// link_has_no_goaway is for HTTP/1.1, whose WebSockets and downloads stay open while their pod shuts down.
void link_has_no_goaway(struct link *l);
// link_ended is for a connection that takes no more calls. It may be called again.
void link_ended(struct link *l);

// The state of one call.
struct fallback {
	struct service *service; // nullptr while the sidecar has a lease
	int64_t start_ms;
	bool is_hashed;
	bool is_waiting; // for a probe
	bool has_failed_to_connect;
};

// choose_endpoint may send a call to the ClusterIP. It returns false if the call must wait, and then wakes it soon.
// resume_call continues such a call.
bool choose_endpoint(struct fallback *f, struct envoy_stream *envoy);
void resume_call(struct fallback *f, struct envoy_stream *envoy);
void call_ended(struct fallback *f, struct envoy_stream *envoy);
