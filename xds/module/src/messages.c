#include "messages.h"

#include <stdatomic.h>

// Each stream may hold a message of up to SMALL bytes. Larger ones share the BUDGET, and pass unchanged if it is used up.
// LARGEST is gRPC's default limit.
constexpr size_t SMALL = 16 << 10;
constexpr size_t LARGEST = 4 << 20;
constexpr size_t BUDGET = 32 << 20;

static atomic_size_t used;

static void start_message(struct messages *m)
{
	m->left = read32(m->prefix + 1);
	if (m->left <= SMALL)
		return;
	m->passes = m->left > LARGEST;
	if (m->passes)
		return;
	m->reserved = m->left;
	if (atomic_fetch_add(&used, m->reserved) + m->reserved > BUDGET) {
		used -= m->reserved;
		m->reserved = 0;
		m->passes = true;
	}
}

static void end_message(struct messages *m)
{
	if (m->reserved > 0) {
		used -= m->reserved;
		m->sent += m->reserved;
		m->reserved = 0;
	}
	m->prefix_length = 0;
	m->passes = false;
}

// follow scans a part of the body. It adds its length to *seen, and sets *passable to the end of what need not wait.
static void follow(struct messages *m, struct slice input, size_t *seen, size_t *passable)
{
	while (input.length > 0) {
		if (m->prefix_length < PREFIX_SIZE) {
			struct slice part = take(&input, PREFIX_SIZE - m->prefix_length);
			memcpy(m->prefix + m->prefix_length, part.data, part.length);
			m->prefix_length += part.length;
			*seen += part.length;
			if (m->prefix_length < PREFIX_SIZE)
				return;
			start_message(m);
		}
		size_t n = take(&input, m->left).length;
		m->left -= n;
		*seen += n;
		if (m->left == 0 || m->passes)
			*passable = *seen;
		if (m->left == 0)
			end_message(m);
	}
}

// exchange replaces the body with the held bytes and the first passable bytes of the body, and holds the rest.
static void exchange(struct messages *m, struct envoy_stream *envoy, const struct slices *body, size_t passable)
{
	for (size_t i = 0; i < body->count; i++) {
		struct slice part = body->items[i];
		struct slice passed = take(&part, passable);
		passable -= passed.length;
		if (passed.length > 0)
			stream_body_append(envoy, RESPONSE_BODY, passed);
		append(&m->held, part);
	}
}

bool pass_whole_messages(struct messages *m, struct envoy_stream *envoy, bool end_stream)
{
	struct slices body;
	reserve_slices(&body, stream_body_count(envoy, RESPONSE_BODY));
	stream_body_slices(envoy, RESPONSE_BODY, body.items);
	size_t length = 0;
	size_t passable = 0;
	m->sent = 0;
	for (size_t i = 0; i < body.count; i++)
		follow(m, body.items[i], &length, &passable);
	if (end_stream)
		passable = length;

	bool passes = passable > 0 || end_stream;
	if (passable < length || m->held.length > 0) {
		if (passes && m->held.length > 0) {
			stream_body_append(envoy, RESPONSE_BODY, contents(&m->held));
			clear(&m->held);
		}
		exchange(m, envoy, &body, passable);
		stream_body_drain(envoy, RESPONSE_BODY, length);
	}
	release_slices(&body);
	return passes;
}

void set_caller_behind(struct messages *m, bool is_behind)
{
	if (m->unread > 0)
		used -= m->unread;
	m->unread = is_behind ? m->sent : 0;
	if (m->unread > 0)
		used += m->unread;
}

void free_messages(struct messages *m)
{
	set_caller_behind(m, false);
	end_message(m);
	clear(&m->held);
}
