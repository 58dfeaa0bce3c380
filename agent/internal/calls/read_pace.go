package calls

import (
	"context"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// catchUpTime is how long after a gap its queued reports may take to arrive.
const catchUpTime = 5 * time.Second

// readPace admits the load reports of a stream at twice their rate, without a timer for a client that keeps to its
// interval. After a gap, such as a stall of the agent, it admits the reports that the gap had room for immediately. A
// client therefore gains no reports by pausing.
type readPace struct {
	admittedAt time.Time
	backlog    time.Duration // the part of the gaps for which no report has arrived
	gapEndedAt time.Time
}

// admit waits until a report that has just arrived is due. It reports whether the report was queued during a gap. The
// first report after a gap is not, because C-core sends none while it makes no calls.
func (p *readPace) admit(ctx context.Context, interval time.Duration) (wasQueued bool) {
	silence := time.Since(p.admittedAt)
	isEarly := silence < interval/2
	switch {
	case interval == 0: // the first report
	case silence > maxReportAge(interval):
		p.backlog = min(p.backlog+silence, sampling.MaxBacklog)
		p.gapEndedAt = time.Now()
	case time.Since(p.gapEndedAt) > catchUpTime:
		p.backlog = 0
	}
	wasQueued = isEarly && p.backlog >= interval
	if wasQueued {
		p.backlog -= interval
	} else if isEarly {
		intake.Yield(ctx)
		notify.Sleep(ctx, interval/2-silence)
	}
	p.admittedAt = time.Now()
	return wasQueued
}

// maxReportAge returns the longest period that a current report can cover.
func maxReportAge(interval time.Duration) time.Duration { return 2*interval + sampling.MaxDelay }
