package statedir

import (
	"context"
	"time"
)

// SavePeriodically calls save after each interval in which the counter changes has moved, and a last time when ctx
// ends. A failed save is retried after the next interval. It calls report with each error that differs from the last.
func SavePeriodically(
	ctx context.Context, interval time.Duration, changes func() uint64, save func() error, report func(error),
) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	saved, reported := uint64(0), ""
	for last := false; !last; {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			last = true
		}
		current := changes()
		if current == saved {
			continue
		}
		if err := save(); err == nil {
			saved, reported = current, ""
		} else if err.Error() != reported {
			reported = err.Error()
			report(err)
		}
	}
}
