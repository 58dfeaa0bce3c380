#include "socket.h"

#include <stdlib.h>

struct io_result read_plain(struct socket *s, size_t first_size)
{
	struct io_result result = {};
	for (;;) {
		size_t n = 0;
		enum io_status status = socket_read_to_buffer(s->envoy, result.bytes == 0 ? first_size : READ_SIZE, &n);
		result.bytes += n;
		if (status == IO_FAILED)
			result.action = CLOSE;
		if (status != IO_DONE)
			return result;
		if (n == 0) {
			result.end_stream = true;
			return result;
		}
		if (socket_has_read_enough(s->envoy)) {
			socket_read_again(s->envoy);
			return result;
		}
	}
}

struct io_result write_plain(struct socket *s)
{
	struct io_result result = {};
	for (size_t length = socket_unsent_length(s->envoy); result.bytes < length;) {
		size_t n = 0;
		enum io_status status = socket_write_from_buffer(s->envoy, &n);
		result.bytes += n;
		if (status == IO_FAILED)
			result.action = CLOSE;
		if (status != IO_DONE)
			break;
	}
	return result;
}

void get_unsent(struct socket *s, struct slices *unsent)
{
	constexpr size_t few = sizeof unsent->few / sizeof *unsent->few;
	reserve_slices(unsent, few);
	socket_unsent_slices(s->envoy, unsent->items, &unsent->count);
	if (unsent->count < few)
		return;
	size_t count = 0;
	socket_unsent_slices(s->envoy, nullptr, &count);
	reserve_slices(unsent, count);
	socket_unsent_slices(s->envoy, unsent->items, &unsent->count);
}

uint64_t id_of(struct socket *s)
{
	uint64_t id = 0;
	socket_id(s->envoy, &id);
	return id;
}

EXPORT const char *HOOK(program_init)()
{
	return "v0.2.0"; // the version of Envoy's interface
}

struct config {
	const struct socket_kind *kind;
	struct service *service; // nullptr unless the cluster has a ClusterIP
};

EXPORT struct config *HOOK(transport_socket_factory_config_new)(void *, struct slice name, struct slice cluster_ips, bool)
{
	const struct socket_kind *kinds[] = {&SERVER_SOCKET, &TCP_SOCKET, &TUNNEL_SOCKET};
	for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) {
		if (!equals(name, kinds[i]->name))
			continue;
		struct config *config = allocate(sizeof *config);
		*config = (struct config){.kind = kinds[i], .service = hold_service(cluster_ips)};
		return config;
	}
	return nullptr;
}

EXPORT void HOOK(transport_socket_factory_config_destroy)(struct config *config)
{
	if (config)
		release_service(config->service);
	free(config);
}

EXPORT struct socket *HOOK(transport_socket_new)(const struct config *config, struct envoy_socket *envoy)
{
	struct socket *s = allocate(config->kind->size);
	s->kind = config->kind;
	s->envoy = envoy;
	link_connecting(&s->link, config->service);
	return s;
}

EXPORT void HOOK(transport_socket_set_callbacks)(void *, struct socket *s)
{
	if (s->kind->open)
		s->kind->open(s);
}

EXPORT void HOOK(transport_socket_on_connected)(void *, struct socket *s)
{
	link_connected(&s->link, socket_fd(s->envoy));
	socket_raise(s->envoy, CONNECTED);
}

EXPORT struct io_result HOOK(transport_socket_do_read)(void *, struct socket *s)
{
	return s->kind->read(s);
}

EXPORT struct io_result HOOK(transport_socket_do_write)(void *, struct socket *s, bool end_stream)
{
	return s->kind->write(s, end_stream);
}

EXPORT void HOOK(transport_socket_close)(void *, struct socket *s, enum event, bool is_reset)
{
	link_ended(&s->link);
	if (s->kind->close)
		s->kind->close(s, is_reset);
}

EXPORT void HOOK(transport_socket_destroy)(struct socket *s)
{
	link_ended(&s->link);
	if (s->kind->destroy)
		s->kind->destroy(s);
	free(s);
}

EXPORT bool HOOK(transport_socket_can_flush_close)(void *, void *)
{
	return true;
}

EXPORT bool HOOK(transport_socket_start_secure_transport)(void *, void *)
{
	return false;
}

// Envoy requires these hooks.
EXPORT void HOOK(transport_socket_get_protocol)(void *, void *, struct slice *) {}
EXPORT void HOOK(transport_socket_get_failure_reason)(void *, void *, struct slice *) {}
