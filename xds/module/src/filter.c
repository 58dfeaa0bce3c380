#include "filter.h"

#include <stdlib.h>

const struct direction INCOMING = {
	.count = incoming_count,
	.slices = incoming_slices,
	.drain = incoming_drain,
	.prepend = incoming_prepend,
	.append = incoming_append,
	.inject = incoming_inject,
};

const struct direction OUTGOING = {
	.count = outgoing_count,
	.slices = outgoing_slices,
	.drain = outgoing_drain,
	.prepend = outgoing_prepend,
	.append = outgoing_append,
	.inject = outgoing_inject,
};

void get_slices(struct filter *f, const struct direction *d, struct slices *s)
{
	reserve_slices(s, d->count(f->envoy));
	d->slices(f->envoy, s->items);
}

void take_buffer(struct filter *f, const struct direction *d, struct bytes *b)
{
	size_t before = b->length;
	struct slices s;
	get_slices(f, d, &s);
	for (size_t i = 0; i < s.count; i++)
		append(b, s.items[i]);
	release_slices(&s);
	d->drain(f->envoy, b->length - before);
}

static void free_if_unused(struct filter *f)
{
	if (f->envoy || f->holders > 0)
		return;
	if (f->kind->destroy)
		f->kind->destroy(f);
	free(f);
}

void retain_filter(struct filter *f)
{
	f->holders++;
}

void release_filter(struct filter *f)
{
	f->holders--;
	free_if_unused(f);
}

EXPORT const struct filter_kind *HOOK(network_filter_config_new)(void *, struct slice name, struct slice)
{
	const struct filter_kind *kinds[] = {&CALLER_FILTER, &IDENTITY_FILTER, &TUNNEL_CALLER_FILTER, &TUNNEL_SERVER_FILTER};
	for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++)
		if (equals(name, kinds[i]->name))
			return kinds[i];
	return nullptr;
}

EXPORT struct filter *HOOK(network_filter_new)(const struct filter_kind *kind, struct envoy_connection *envoy)
{
	struct filter *f = allocate(kind->size);
	f->kind = kind;
	f->envoy = envoy;
	return f;
}

EXPORT enum filter_status HOOK(network_filter_new_connection)(void *, struct filter *f)
{
	if (f->kind->open)
		f->kind->open(f);
	return CONTINUE;
}

EXPORT enum filter_status HOOK(network_filter_read)(void *, struct filter *f, size_t length, bool end_stream)
{
	return f->kind->read(f, length, end_stream);
}

EXPORT enum filter_status HOOK(network_filter_write)(void *, struct filter *f, size_t length, bool end_stream)
{
	return f->kind->write ? f->kind->write(f, length, end_stream) : CONTINUE;
}

EXPORT void HOOK(network_filter_event)(void *, struct filter *f, enum event event)
{
	if (f->kind->close && (event == REMOTE_CLOSE || event == LOCAL_CLOSE))
		f->kind->close(f);
}

EXPORT void HOOK(network_filter_scheduled)(void *, struct filter *f, uint64_t)
{
	f->kind->wake(f);
}

EXPORT void HOOK(network_filter_destroy)(struct filter *f)
{
	f->envoy = nullptr;
	free_if_unused(f);
}

// Envoy requires this hook.
EXPORT void HOOK(network_filter_config_destroy)(void *) {}
