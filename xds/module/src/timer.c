// One thread runs all timers. It exists only while there are any.
#include "timer.h"

#include <pthread.h>
#include <stdlib.h>
#include <time.h>

const struct scheduling OF_CONNECTION = {.schedule = connection_schedule, .free = connection_scheduler_free};
const struct scheduling OF_STREAM = {.schedule = stream_schedule, .free = stream_scheduler_free};

constexpr unsigned TICK_MS = 5;

struct timer {
	struct timer *next;
	const struct scheduling *kind;
	struct envoy_scheduler *scheduler;
	unsigned ticks_left;
};

// lock guards timers. The thread runs while the list is not empty.
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct timer *timers;

void wake_now(const struct scheduling *kind, struct envoy_scheduler *scheduler)
{
	kind->schedule(scheduler, 0);
	kind->free(scheduler);
}

// tick fires the timers that are due, and reports whether any are left.
static bool tick()
{
	pthread_mutex_lock(&lock);
	for (struct timer **link = &timers; *link;) {
		struct timer *t = *link;
		if (t->ticks_left > 0) {
			t->ticks_left--;
			link = &t->next;
			continue;
		}
		*link = t->next;
		wake_now(t->kind, t->scheduler);
		free(t);
	}
	bool has_timers = timers != nullptr;
	pthread_mutex_unlock(&lock);
	return has_timers;
}

static void *run_timers(void *)
{
	do
		nanosleep(&(struct timespec){.tv_nsec = TICK_MS * 1'000'000L}, nullptr);
	while (tick());
	return nullptr;
}

static bool start_thread()
{
	pthread_t thread = {};
	if (pthread_create(&thread, nullptr, run_timers, nullptr) != 0)
		return false;
	pthread_detach(thread);
	return true;
}

bool wake_after(const struct scheduling *kind, struct envoy_scheduler *scheduler, unsigned milliseconds)
{
	pthread_mutex_lock(&lock);
	bool has_thread = timers != nullptr || start_thread();
	if (has_thread) {
		struct timer *t = allocate(sizeof *t);
		*t = (struct timer){.next = timers, .kind = kind, .scheduler = scheduler, .ticks_left = milliseconds / TICK_MS};
		timers = t;
	} else {
		kind->free(scheduler);
	}
	pthread_mutex_unlock(&lock);
	return has_thread;
}
