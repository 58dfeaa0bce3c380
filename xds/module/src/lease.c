// Only Envoy's main thread can read the runtime, and nothing tells a module when it changes. A thread therefore wakes the
// main thread periodically, and calls read only the result.
#include "lease.h"

#include <pthread.h>
#include <stdlib.h>
#include <time.h>

#define LEASE_KEY "fingerpost.fallback" // redirection.RuntimeFallback

constexpr long INTERVAL_MS = 250;

_Atomic int64_t lease_lost_ms;

struct watch {
	struct watch *next;
	struct envoy_scheduler *scheduler;
};

// lock guards watches and has_thread. Scheduling an event can release the last reference to its filter, and end its watch.
static pthread_mutex_t lock = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP;
static struct watch *watches;
static bool has_thread;

int64_t now_ms()
{
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * 1000 + now.tv_nsec / 1'000'000;
}

// The lease sets its key to 0. Without the lease, the key is missing unless the bootstrap enables the fallback, as it
// always is in a sidecar that cannot have a lease.
void check_lease()
{
	constexpr uint64_t missing = UINT64_MAX;
	static bool had_lease;
	uint64_t value = runtime_number(text(LEASE_KEY), missing);
	if (value == 0)
		had_lease = true;
	bool is_lost = value == missing ? had_lease : value > 0;
	if (!is_lost)
		lease_lost_ms = 0;
	else if (lease_lost_ms == 0)
		lease_lost_ms = now_ms();
}

// wake_main_thread returns false if there is no watch left.
static bool wake_main_thread()
{
	pthread_mutex_lock(&lock);
	bool is_watched = watches != nullptr;
	has_thread = is_watched;
	if (is_watched)
		filter_schedule(watches->scheduler, 0);
	pthread_mutex_unlock(&lock);
	return is_watched;
}

static void *run_watches(void *)
{
	do
		nanosleep(&(struct timespec){.tv_nsec = INTERVAL_MS * 1'000'000}, nullptr);
	while (wake_main_thread());
	return nullptr;
}

struct watch *watch_lease(struct envoy_filter *filter)
{
	struct watch *w = allocate(sizeof *w);
	w->scheduler = filter_scheduler(filter);
	pthread_mutex_lock(&lock);
	w->next = watches;
	watches = w;
	pthread_t thread = {};
	if (!has_thread && pthread_create(&thread, nullptr, run_watches, nullptr) == 0) {
		pthread_detach(thread);
		has_thread = true;
	}
	pthread_mutex_unlock(&lock);
	check_lease();
	return w;
}

void end_watch(struct watch *w)
{
	pthread_mutex_lock(&lock);
	struct watch **link = &watches;
	while (*link != w)
		link = &(*link)->next;
	*link = w->next;
	pthread_mutex_unlock(&lock);
	filter_scheduler_free(w->scheduler);
	free(w);
}
