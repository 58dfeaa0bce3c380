#include "bytes.h"

#include <stdlib.h>

void *resize(void *p, size_t size)
{
	void *resized = realloc(p, size);
	if (!resized)
		abort();
	return resized;
}

void *allocate(size_t size)
{
	return memset(resize(nullptr, size), 0, size);
}

void append(struct bytes *b, struct slice more)
{
	if (more.length == 0)
		return;
	if (more.length > b->capacity - b->length) {
		b->capacity = b->length + b->length / 2 + more.length + 32;
		b->data = resize(b->data, b->capacity);
	}
	memcpy(b->data + b->length, more.data, more.length);
	b->length += more.length;
}

void append_byte(struct bytes *b, uint8_t byte)
{
	append(b, (struct slice){&byte, 1});
}

void clear(struct bytes *b)
{
	if (b->data)
		free(b->data);
	*b = (struct bytes){};
}

void reserve_slices(struct slices *s, size_t count)
{
	s->count = count;
	s->items = s->few;
	if (count > sizeof s->few / sizeof *s->few)
		s->items = resize(nullptr, count * sizeof *s->items);
}

void release_slices(struct slices *s)
{
	if (s->items != s->few)
		free(s->items);
}
