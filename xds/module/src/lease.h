// Whether the sidecar holds its agent's lease.
#pragma once

#include <stdatomic.h>

#include "envoy.h"

// lease_lost_ms is when the module noticed that the lease had ended, or 0 while it lasts.
extern _Atomic int64_t lease_lost_ms;

// now_ms returns the milliseconds of CLOCK_MONOTONIC.
int64_t now_ms();

// The lease is watched while any watch exists. Each belongs to the configuration of an HTTP filter, whose hook for
// scheduled events must call check_lease.
struct watch;

struct watch *watch_lease(struct envoy_filter *filter);
void end_watch(struct watch *w);
void check_lease();
