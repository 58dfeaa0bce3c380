// The listener filter that tells HTTP from other protocols, in place of Envoy's HTTP inspector.
//
// While a listener filter waits, Envoy drops a connection whose data and close arrive together. This filter rarely
// waits, because TCP_DEFER_ACCEPT makes the kernel keep a connection until its first bytes are there. It also requires a
// version in a request line, so Redis's "GET /key" is not HTTP.
//
// Its "timed" form takes a second of silence for a protocol in which the server speaks first. The "patient" form waits.
// The configuration is the listener's port.
#include <dirent.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "envoy.h"
#include "frames.h"

// A longer request line is taken for HTTP/1.1.
constexpr size_t MAX_LINE = 8 << 10;

struct detector {
	bool is_timed;
	uint16_t port;
};

// A protocol is an ALPN name, OTHER, or null if it takes more bytes to tell.
#define OTHER ""

// may_start_with reports whether input starts with the prefix, or is a part of it.
static bool may_start_with(struct slice input, const char *prefix)
{
	return starts_with(input, text(prefix)) || starts_with(text(prefix), input);
}

static bool is_letter_of_method(uint8_t c)
{
	return (c >= 'A' && c <= 'Z') || c == '-' || c == '_';
}

// protocol_of_line ignores the line's end.
static const char *protocol_of_line(struct slice line)
{
	if (line.length > 0 && line.data[line.length - 1] == '\r')
		line.length--;
	size_t method = 0;
	while (method < line.length && is_letter_of_method(line.data[method]))
		method++;
	constexpr size_t version = sizeof " HTTP/1.1" - 1;
	if (method == 0 || line.length <= method + version || line.data[method] != ' ')
		return OTHER;
	take(&line, line.length - version);
	if (equals(line, " HTTP/1.1"))
		return "http/1.1";
	return equals(line, " HTTP/1.0") ? "http/1.0" : OTHER;
}

static const char *protocol_of(struct slice input)
{
	if (may_start_with(input, PREFACE))
		return input.length < PREFACE_SIZE ? nullptr : "h2c";
	const uint8_t *end = memchr(input.data, '\n', input.length);
	if (end)
		return protocol_of_line(take(&input, end - input.data));
	static const char *const methods[] = {"GET ", "HEAD ", "POST ", "PUT ", "PATCH ", "DELETE ", "OPTIONS ", "CONNECT "};
	for (size_t i = 0; i < sizeof methods / sizeof *methods; i++)
		if (may_start_with(input, methods[i]))
			return input.length < MAX_LINE ? nullptr : "http/1.1";
	return OTHER;
}

static enum filter_status decide(struct envoy_accepted *envoy, const char *protocol)
{
	if (!protocol)
		return STOP;
	struct slice name = text(protocol);
	if (name.length > 0)
		accepted_set_protocols(envoy, &name, 1);
	return CONTINUE;
}

static bool has_closed(int fd)
{
	struct pollfd request = {.fd = fd, .events = POLLRDHUP};
	return poll(&request, 1, 0) > 0;
}

EXPORT enum filter_status HOOK(listener_filter_on_accept)(struct envoy_accepted *envoy, const struct detector *d)
{
	int fd = (int)accepted_fd(envoy);
	uint8_t first[MAX_LINE];
	ssize_t n = recv(fd, first, sizeof first, MSG_PEEK | MSG_DONTWAIT);
	if (n <= 0 && d->is_timed)
		return CONTINUE;
	const char *protocol = n > 0 ? protocol_of((struct slice){first, n}) : nullptr;
	if (!protocol && has_closed(fd))
		return CONTINUE;
	return decide(envoy, protocol);
}

EXPORT enum filter_status HOOK(listener_filter_on_data)(struct envoy_accepted *envoy, const struct detector *, size_t)
{
	struct slice first = {};
	if (!accepted_bytes(envoy, &first) || first.length == 0)
		return STOP;
	return decide(envoy, protocol_of(first));
}

static bool is_socket_of_listener(int fd, uint16_t port)
{
	struct sockaddr_in address = {};
	socklen_t size = sizeof address;
	if (getsockname(fd, (struct sockaddr *)&address, &size) != 0)
		return false;
	return address.sin_family == AF_INET && address.sin_addr.s_addr == INADDR_ANY && ntohs(address.sin_port) == port;
}

// Envoy calls this once the listener has its sockets. The option cannot be in the listener's configuration, because
// Envoy rejects an update that adds or removes one.
EXPORT void HOOK(listener_filter_config_scheduled)(void *, const struct detector *d, uint64_t)
{
	int seconds = d->is_timed ? 1 : 120;
	DIR *files = opendir("/proc/self/fd");
	if (!files)
		return;
	for (struct dirent *file = readdir(files); file; file = readdir(files)) {
		int fd = (int)strtol(file->d_name, nullptr, 10);
		if (is_socket_of_listener(fd, d->port))
			setsockopt(fd, IPPROTO_TCP, TCP_DEFER_ACCEPT, &seconds, sizeof seconds);
	}
	closedir(files);
}

EXPORT struct detector *HOOK(listener_filter_config_new)(struct envoy_listener *envoy, struct slice name, struct slice port)
{
	if (!equals(name, "timed") && !equals(name, "patient"))
		return nullptr;
	struct detector *d = allocate(sizeof *d);
	d->is_timed = equals(name, "timed");
	for (size_t i = 0; i < port.length; i++)
		d->port = 10 * d->port + (port.data[i] - '0');
	struct envoy_scheduler *scheduler = listener_scheduler(envoy);
	listener_schedule(scheduler, 0);
	listener_scheduler_free(scheduler);
	return d;
}

EXPORT void HOOK(listener_filter_config_destroy)(struct detector *d)
{
	free(d);
}

EXPORT const struct detector *HOOK(listener_filter_new)(const struct detector *d, void *)
{
	return d;
}

EXPORT size_t HOOK(listener_filter_get_max_read_bytes)(void *, void *)
{
	return MAX_LINE;
}

// Envoy requires these hooks.
EXPORT void HOOK(listener_filter_on_close)() {}
EXPORT void HOOK(listener_filter_destroy)() {}
EXPORT void HOOK(listener_filter_scheduled)() {}
