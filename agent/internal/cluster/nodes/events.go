package nodes

import (
	"context"
	"time"

	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
)

const (
	// reportInterval is how often the agent checks for changes that warrant an Event.
	reportInterval = 5 * time.Second
	// warmupTime is how long after startup the agent emits no Events, because it is still learning about changes that
	// other agents reported long ago.
	warmupTime = 30 * time.Second
	// heldTime is how long a NotReady node must be reachable before an Event is emitted. A recovering node is briefly
	// in that state until its kubelet reports.
	heldTime = 30 * time.Second
	// repeatTime is the minimum interval between identical Events for a node.
	repeatTime = time.Minute
)

// Report emits node Events until ctx is done: when a node becomes unreachable or recovers, and when the endpoints of a
// NotReady node are kept. emit must not block. An agent that suspects it is partitioned marks no nodes as lost, so it
// reports none.
func (n *Nodes) Report(ctx context.Context, emit func(report.Event)) {
	tick := time.NewTicker(reportInterval)
	defer tick.Stop()
	r := newReporter(time.Now())
	for {
		select {
		case now := <-tick.C:
			for _, e := range r.compare(now, n.rows(n.Directory.NotReadyNodes(), nil)) {
				emit(e)
			}
		case <-ctx.Done():
			return
		}
	}
}

// reporter detects what has changed since the last Event for each node.
type reporter struct {
	started time.Time
	nodes   map[string]*reported
}

// reported is the state of a node as of its last Events.
type reported struct {
	lost, kept bool
	heldSince  time.Time            // when the node became reachable but NotReady; zero if it is not
	at         map[string]time.Time // time of the last Event, by reason
}

func newReporter(now time.Time) *reporter {
	return &reporter{started: now, nodes: map[string]*reported{}}
}

// compare returns the Events that are due for the given nodes.
func (r *reporter) compare(now time.Time, rows []nodestatus.Node) []report.Event {
	var events []report.Event
	known := make(map[string]*reported, len(r.nodes))
	for i := range rows {
		row := &rows[i]
		last := r.nodes[row.Name]
		if last == nil {
			last = &reported{}
		}
		if !row.IsHeld() {
			last.heldSince, last.kept = time.Time{}, false
		} else if last.heldSince.IsZero() {
			last.heldSince = now
		}
		// emit reports whether the Event was emitted or can be skipped.
		emit := func(newEvent func(string, time.Time) report.Event, at time.Time) bool {
			if now.Sub(r.started) < warmupTime {
				return true
			}
			e := newEvent(row.Name, at)
			if last := last.at[e.Reason]; at.Sub(last) < repeatTime {
				e.At = last.Add(repeatTime)
			}
			if e.At.After(now) {
				return false
			}
			if last.at == nil {
				last.at = map[string]time.Time{}
			}
			last.at[e.Reason] = e.At
			events = append(events, e)
			return true
		}
		since := now
		if row.AgentsSince != nil {
			since = *row.AgentsSince
		}
		switch {
		case row.Agents == nodestatus.Lost && !last.lost:
			last.lost = emit(report.NodeLost, since)
		case row.Agents == nodestatus.Answers && last.lost:
			last.lost = !emit(report.NodeBack, since)
		case row.IsHeld() && !last.kept && now.Sub(last.heldSince) >= heldTime:
			last.kept = emit(report.EndpointsKept, last.heldSince)
		}
		if last.lost || row.IsHeld() || last.at != nil {
			known[row.Name] = last
		}
	}
	r.nodes = known
	return events
}
