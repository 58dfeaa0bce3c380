// While the agent is down, a cluster's pods may have been replaced, and their addresses usually drop packets. Its last
// endpoint is the ClusterIP, but Envoy hardly gets there: it counts a connect timeout only while a call waits for it, and
// hashing ignores a retry's priority. A route table cannot select that endpoint either.
//
// Without a lease, the module therefore makes it the first attempt of each call, once the Service's pods seem to be gone:
//
//   - A connection to a pod has ended, and the pod accepts no new one. The next calls wait for that probe.
//   - A connection attempt has had no response for SILENT_MS.
//   - A call has ended without getting a connection.
//
// Hashed calls ignore the first two signs while any pod still has an HTTP/2 connection. Envoy ignores the choice if the
// ClusterIP is not an endpoint of the cluster.
#include "fallback.h"

#include <arpa/inet.h>
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "lease.h"
#include "timer.h"

// SILENT_MS is longer than Envoy waits for the first address of a dual-stack pod, and shorter than its connect timeout.
constexpr int64_t SILENT_MS = 500;
// PROBE_MS is how long a probe waits for the pod, and how long a call must have waited in vain to count.
constexpr int64_t PROBE_MS = 150;

// A sidecar notices this much later that its agent has crashed.
constexpr int64_t LEASE_MS = 2000;

#define METADATA "fingerpost.module.fallback" // of a cluster

// What is known about a Service's pods in one outage.
struct evidence {
	int64_t lease_lost_ms;
	bool has_lost_pod;
	bool has_failed_call;
};

struct service {
	struct service *next; // in its bucket
	size_t holders;
	struct link *connecting;
	size_t open; // HTTP/2 connections to pods
	struct evidence evidence;
	union address suspect; // the pod whose connection ended last
	int64_t suspect_ms; // when it did, or 0 once it has been probed
	int probe; // a socket, or -1
	size_t waiting; // calls, for that probe
	int64_t probe_start_ms;
	char addresses[];
};

constexpr size_t BUCKETS = 256;

// lock guards the Services and their links.
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct service *services[BUCKETS];

// Services

static struct service **bucket_of(struct slice addresses)
{
	size_t hash = 0;
	for (size_t i = 0; i < addresses.length; i++)
		hash = (31 * hash + addresses.data[i]) % BUCKETS;
	return &services[hash];
}

struct service *hold_service(struct slice addresses)
{
	if (addresses.length == 0)
		return nullptr;
	pthread_mutex_lock(&lock);
	struct service **bucket = bucket_of(addresses);
	struct service *s = *bucket;
	while (s && !equals(addresses, s->addresses))
		s = s->next;
	if (!s) {
		s = allocate(sizeof *s + addresses.length + 1);
		memcpy(s->addresses, addresses.data, addresses.length);
		s->probe = -1;
		s->next = *bucket;
		*bucket = s;
	}
	s->holders++;
	pthread_mutex_unlock(&lock);
	return s;
}

static void close_probe(struct service *s)
{
	if (s->probe >= 0)
		close(s->probe);
	s->probe = -1;
}

void release_service(struct service *s)
{
	if (!s)
		return;
	pthread_mutex_lock(&lock);
	s->holders--;
	if (s->holders == 0) {
		struct service **link = bucket_of(text(s->addresses));
		while (*link != s)
			link = &(*link)->next;
		*link = s->next;
		close_probe(s);
		free(s);
	}
	pthread_mutex_unlock(&lock);
}

// evidence_of returns the evidence of the current outage. It needs the lock.
static struct evidence *evidence_of(struct service *s)
{
	int64_t outage = lease_lost_ms;
	if (s->evidence.lease_lost_ms != outage) {
		s->evidence = (struct evidence){.lease_lost_ms = outage};
		close_probe(s);
	}
	return &s->evidence;
}

// take_word removes the first word and its space from a list, and returns the word.
static struct slice take_word(struct slice *list)
{
	const uint8_t *space = memchr(list->data, ' ', list->length);
	struct slice word = take(list, space ? (size_t)(space - list->data) : list->length);
	take(list, 1);
	return word;
}

static bool is_cluster_ip(const struct service *s, const union address *a)
{
	char ip[INET6_ADDRSTRLEN] = {};
	char address[INET6_ADDRSTRLEN + sizeof "[]:65535"];
	if (a->any.sa_family == AF_INET) {
		inet_ntop(AF_INET, &a->v4.sin_addr, ip, sizeof ip);
		(void)snprintf(address, sizeof address, "%s:%d", ip, ntohs(a->v4.sin_port));
	} else {
		inet_ntop(AF_INET6, &a->v6.sin6_addr, ip, sizeof ip);
		(void)snprintf(address, sizeof address, "[%s]:%d", ip, ntohs(a->v6.sin6_port));
	}
	for (struct slice list = text(s->addresses); list.length > 0;)
		if (equals(take_word(&list), address))
			return true;
	return false;
}

// Connections

void link_connecting(struct link *l, struct service *s)
{
	if (!s)
		return;
	pthread_mutex_lock(&lock);
	s->holders++;
	*l = (struct link){.service = s, .next = s->connecting, .start_ms = now_ms()};
	s->connecting = l;
	pthread_mutex_unlock(&lock);
}

// stop_connecting needs the lock.
static void stop_connecting(struct link *l)
{
	struct link **at = &l->service->connecting;
	while (*at != l)
		at = &(*at)->next;
	*at = l->next;
}

static void untrack(struct link *l)
{
	release_service(l->service);
	*l = (struct link){};
}

void link_connected(struct link *l, int fd)
{
	if (!l->service || l->is_open)
		return;
	socklen_t size = sizeof l->peer;
	bool is_pod = getpeername(fd, &l->peer.any, &size) == 0 && !is_cluster_ip(l->service, &l->peer);
	pthread_mutex_lock(&lock);
	stop_connecting(l);
	if (is_pod) {
		l->is_open = true;
		l->is_counted = true;
		l->service->open++;
	}
	pthread_mutex_unlock(&lock);
	if (!is_pod)
		untrack(l);
}

void link_has_no_goaway(struct link *l)
{
	if (!l->is_counted)
		return;
	pthread_mutex_lock(&lock);
	l->is_counted = false;
	l->service->open--;
	pthread_mutex_unlock(&lock);
}

void link_ended(struct link *l)
{
	struct service *s = l->service;
	if (!s)
		return;
	int64_t now = now_ms();
	pthread_mutex_lock(&lock);
	if (l->is_counted)
		s->open--;
	if (l->is_open) {
		s->suspect = l->peer;
		s->suspect_ms = now;
	} else {
		stop_connecting(l);
		if (now - l->start_ms >= SILENT_MS)
			evidence_of(s)->has_lost_pod = true;
	}
	pthread_mutex_unlock(&lock);
	untrack(l);
}

// Calls

// start_probe needs the lock, as do the next two functions.
static void start_probe(struct service *s, struct evidence *e, int64_t now)
{
	s->suspect_ms = 0;
	s->probe_start_ms = now;
	s->probe = socket(s->suspect.any.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	if (s->probe >= 0 && connect(s->probe, &s->suspect.any, sizeof s->suspect) != 0 && errno != EINPROGRESS) {
		e->has_lost_pod = true;
		close_probe(s);
	}
}

static void check_probe(struct service *s, struct evidence *e, int64_t now)
{
	struct pollfd p = {.fd = s->probe, .events = POLLOUT};
	bool has_result = poll(&p, 1, 0) > 0;
	if (!has_result && now - s->probe_start_ms < PROBE_MS)
		return;
	if (p.revents != POLLOUT)
		e->has_lost_pod = true;
	close_probe(s);
}

enum choice { PODS, CLUSTER_IP, UNDECIDED };

// decide starts a probe only for a new call, so that no call waits for a series of them.
static enum choice decide(const struct fallback *f, int64_t now)
{
	struct service *s = f->service;
	struct evidence *e = evidence_of(s);
	if (e->lease_lost_ms == 0)
		return PODS;
	for (struct link *l = s->connecting; l; l = l->next)
		if (now - l->start_ms >= SILENT_MS)
			e->has_lost_pod = true;
	if (e->has_failed_call)
		return CLUSTER_IP;
	if (f->is_hashed && s->open > 0)
		return PODS;
	bool has_suspect = s->suspect_ms != 0 && s->suspect_ms >= e->lease_lost_ms - LEASE_MS;
	if (has_suspect && !e->has_lost_pod && s->probe < 0 && !f->is_waiting)
		start_probe(s, e, now);
	if (s->probe >= 0)
		check_probe(s, e, now);
	if (e->has_lost_pod)
		return CLUSTER_IP;
	return s->probe >= 0 ? UNDECIDED : PODS;
}

static void use_cluster_ip(struct envoy_stream *envoy, struct slice addresses)
{
	stream_prefer_endpoint(envoy, take_word(&addresses), false);
}

// set_waiting needs the lock. A probe ends with the last call that waits for it.
static void set_waiting(struct fallback *f, bool is_waiting)
{
	if (f->is_waiting)
		f->service->waiting--;
	if (is_waiting)
		f->service->waiting++;
	f->is_waiting = is_waiting;
	if (f->service->waiting == 0)
		close_probe(f->service);
}

// apply_choice returns false if the call must wait.
static bool apply_choice(struct fallback *f, struct envoy_stream *envoy)
{
	pthread_mutex_lock(&lock);
	enum choice choice = decide(f, now_ms());
	set_waiting(f, choice == UNDECIDED && wake_after(&OF_STREAM, stream_scheduler(envoy), 0));
	pthread_mutex_unlock(&lock);
	if (choice == CLUSTER_IP)
		use_cluster_ip(envoy, text(f->service->addresses));
	return !f->is_waiting;
}

static struct slice metadata(struct envoy_stream *envoy, const char *key)
{
	struct slice value = {};
	stream_metadata(envoy, OF_CLUSTER, text(METADATA), text(key), &value);
	return value;
}

bool choose_endpoint(struct fallback *f, struct envoy_stream *envoy)
{
	if (lease_lost_ms == 0)
		return true;
	struct slice addresses = metadata(envoy, "addresses");
	struct slice kind = metadata(envoy, "kind");
	if (addresses.length == 0)
		return true;
	if (equals(kind, "empty")) { // the cluster's other endpoint is the agent
		use_cluster_ip(envoy, addresses);
		return true;
	}
	f->service = hold_service(addresses);
	f->is_hashed = equals(kind, "hashed");
	f->start_ms = now_ms();
	return apply_choice(f, envoy);
}

void resume_call(struct fallback *f, struct envoy_stream *envoy)
{
	if (apply_choice(f, envoy)) {
		f->start_ms = now_ms();
		stream_continue_request(envoy);
	}
}

void call_ended(struct fallback *f, struct envoy_stream *envoy)
{
	if (!f->service || stream_upstream_id(envoy) != 0)
		return;
	bool has_failed = !f->is_waiting && (f->has_failed_to_connect || now_ms() - f->start_ms >= PROBE_MS);
	pthread_mutex_lock(&lock);
	set_waiting(f, false);
	if (has_failed)
		evidence_of(f->service)->has_failed_call = true;
	pthread_mutex_unlock(&lock);
}
