// Timers, which Envoy does not offer to modules.
#pragma once

#include "envoy.h"

// The functions of one kind of scheduler.
struct scheduling {
	void (*schedule)(struct envoy_scheduler *, uint64_t event);
	void (*free)(struct envoy_scheduler *);
};

extern const struct scheduling OF_CONNECTION, OF_STREAM;

// wake_now makes Envoy call a filter's hook for scheduled events, once the current event is over. It frees the
// scheduler.
void wake_now(const struct scheduling *kind, struct envoy_scheduler *scheduler);
// wake_after is like wake_now, with a delay. If it cannot start a thread, it only frees the scheduler, and returns false.
bool wake_after(const struct scheduling *kind, struct envoy_scheduler *scheduler, unsigned milliseconds);
