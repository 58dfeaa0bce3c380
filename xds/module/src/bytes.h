// Byte strings.
#pragma once

#include <stddef.h>
#include <stdint.h>
#include <string.h>

// A slice refers to bytes that something else owns. Envoy's interface uses the same layout.
struct slice {
	const uint8_t *data;
	size_t length;
};

// A growing buffer. The zero value is empty.
struct bytes {
	uint8_t *data;
	size_t length;
	size_t capacity;
};

static inline size_t min(size_t a, size_t b)
{
	return a < b ? a : b;
}

static inline struct slice text(const char *s)
{
	return (struct slice){(const uint8_t *)s, strlen(s)};
}

static inline struct slice contents(const struct bytes *b)
{
	return (struct slice){b->data, b->length};
}

// take removes up to n bytes from the start of a slice, and returns them.
static inline struct slice take(struct slice *s, size_t n)
{
	struct slice start = {s->data, min(n, s->length)};
	if (start.length > 0) {
		s->data += start.length;
		s->length -= start.length;
	}
	return start;
}

static inline bool starts_with(struct slice s, struct slice prefix)
{
	return s.length >= prefix.length && (prefix.length == 0 || memcmp(s.data, prefix.data, prefix.length) == 0);
}

static inline bool equals(struct slice s, const char *other)
{
	return s.length == strlen(other) && starts_with(s, text(other));
}

static inline uint32_t read32(const uint8_t *p)
{
	return (uint32_t)p[0] << 24 | (uint32_t)p[1] << 16 | (uint32_t)p[2] << 8 | p[3];
}

static inline void write32(uint8_t *p, uint32_t value)
{
	p[0] = value >> 24;
	p[1] = value >> 16;
	p[2] = value >> 8;
	p[3] = value;
}

// Both functions abort if there is no memory, as Envoy does. allocate returns zeros.
void *allocate(size_t size);
void *resize(void *p, size_t size);

void append(struct bytes *b, struct slice more);
void append_byte(struct bytes *b, uint8_t byte);
// clear empties a buffer, and frees its memory.
void clear(struct bytes *b);

// The slices of one of Envoy's buffers. Few buffers have so many that the list needs an allocation.
struct slices {
	struct slice *items;
	size_t count;
	struct slice few[32];
};

void reserve_slices(struct slices *s, size_t count);
void release_slices(struct slices *s);
