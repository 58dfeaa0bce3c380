package main

import (
	"context"
	"fmt"
	"os"
	"time"
)

// machineTicks is the CPU time of all cores. Time that the hypervisor withheld counts as busy.
type machineTicks struct{ busy, idle, withheld float64 }

// withheldSince returns the percentage of the busy time since before that the hypervisor withheld.
func (t machineTicks) withheldSince(before machineTicks) float64 {
	return 100 * (t.withheld - before.withheld) / max(t.busy-before.busy, 1)
}

// busyBetween waits until end, and returns the machine's CPU usage since start, in percent.
func busyBetween(ctx context.Context, start, end time.Time) (float64, error) {
	before, err := ticksAt(ctx, start)
	if err != nil {
		return 0, err
	}
	after, err := ticksAt(ctx, end)
	busy := after.busy - before.busy
	return 100 * busy / max(busy+after.idle-before.idle, 1), err
}

func ticksAt(ctx context.Context, at time.Time) (machineTicks, error) {
	if err := sleep(ctx, time.Until(at)); err != nil {
		return machineTicks{}, err
	}
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return machineTicks{}, err
	}
	var user, nice, system, idle, iowait, irq, softirq, steal float64
	_, err = fmt.Sscanf(string(stat), "cpu %f %f %f %f %f %f %f %f",
		&user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal)
	return machineTicks{busy: user + nice + system + irq + softirq + steal, idle: idle + iowait, withheld: steal}, err
}
