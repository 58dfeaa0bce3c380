// The network filters of this module. filter.c connects them to Envoy.
#pragma once

#include "envoy.h"

struct filter_kind;

// Each kind of filter has this as its first member.
struct filter {
	const struct filter_kind *kind;
	struct envoy_connection *envoy; // null once Envoy has destroyed the filter
	size_t holders;                 // besides Envoy
};

struct filter_kind {
	const char *name; // in Envoy's configuration
	size_t size;
	enum filter_status (*read)(struct filter *, size_t length, bool end_stream);
	// The others are optional.
	enum filter_status (*write)(struct filter *, size_t length, bool end_stream);
	void (*open)(struct filter *);
	void (*close)(struct filter *);
	void (*wake)(struct filter *);
	void (*destroy)(struct filter *);
};

extern const struct filter_kind CALLER_FILTER, IDENTITY_FILTER, TUNNEL_CALLER_FILTER, TUNNEL_SERVER_FILTER;

// retain_filter keeps a filter's memory until release_filter.
void retain_filter(struct filter *f);
void release_filter(struct filter *f);

// A direction has the functions for one of a connection's two buffers. To edit a buffer, a filter appends the new
// bytes, which leaves the slices valid, and then drains the old ones.
struct direction {
	size_t (*count)(struct envoy_connection *);
	bool (*slices)(struct envoy_connection *, struct slice *);
	bool (*drain)(struct envoy_connection *, size_t);
	bool (*prepend)(struct envoy_connection *, struct slice);
	bool (*append)(struct envoy_connection *, struct slice);
	void (*inject)(struct envoy_connection *, struct slice, bool end_stream);
};

extern const struct direction INCOMING, OUTGOING;

void get_slices(struct filter *f, const struct direction *d, struct slices *s);
// take_buffer appends the buffer's contents to b, and empties the buffer.
void take_buffer(struct filter *f, const struct direction *d, struct bytes *b);
