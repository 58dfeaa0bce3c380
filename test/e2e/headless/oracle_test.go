//go:build integration

package headless_test

import (
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
)

// losses adds up the results of histories.
type losses struct {
	client, peer int
	steps        map[string]int // by their verdict
}

// judge compares each step of the client with its controls.
func (h *history) judge(total *losses) (isWorse bool, log string) {
	if total.steps == nil {
		total.steps = map[string]int{}
	}
	var lines []string
	for i, s := range h.steps {
		got := h.client.between(s.from, s.to)
		peer := h.controls.peer.between(s.from, s.to)
		verdict, isAllowed := h.verdict(i, got, peer)
		isWorse = isWorse || !isAllowed
		total.client += len(got.failed)
		total.peer += len(peer.failed)
		total.steps[verdict]++
		lines = append(lines,
			fmt.Sprintf("[%s] agent %s, redirected: %t, %s; phases at %s; lookups: %q",
				verdict, s.outage, s.isRedirected, s.name, s.describePhases(), h.controls.describeLookups(s.from, s.to)),
			"\tclient: "+got.timeline+" "+got.String(),
			"\tpeer:   "+peer.timeline)
		if twin := h.controls.twin.between(s.from, s.to); twin.calls > 0 {
			lines = append(lines, "\ttwin:   "+twin.timeline)
		}
		if pinned := h.controls.pinned.between(s.from, s.to); pinned.calls > 0 {
			lines = append(lines, "\tpinned: "+pinned.timeline)
		}
	}
	return isWorse, strings.Join(lines, "\n")
}

// verdict names the first thing that explains the failures of a step.
func (h *history) verdict(i int, got, peer outcome) (verdict string, isAllowed bool) {
	s := h.steps[i]
	for pod := range got.byPod {
		if !h.meant[pod] {
			return "WRONG POD", false
		}
	}
	lost := len(got.failed)
	switch {
	case lost == 0:
		return "no failure", true
	case lost <= len(peer.failed):
		return "peer", true
	}
	byPeer := h.couldHaveLost(h.controls.peer, s)
	byTwin := h.couldHaveLost(h.controls.twin, s)
	byPinned := h.couldHaveLost(h.controls.pinned, s)
	switch {
	case lost <= byPeer:
		return "peer, by chance", true
	case lost <= byTwin:
		return "twin", true
	case lost <= byPinned:
		return "pinned", true
	}
	lost -= max(byPeer, byTwin, byPinned)
	for _, e := range exceptions {
		lost -= e.calls(h, i, got)
		if lost <= 0 {
			return e.name, true
		}
	}
	return "WORSE", false
}

// couldHaveLost returns how many calls a control has lost in a step, or could have lost with other random delays.
func (h *history) couldHaveLost(control *client, s step) int {
	lost := len(control.between(s.from, s.to).failed)
	own := h.client.ended()
	for _, o := range outagesOf(control.ended()) {
		// The client's attempt to reconnect can come just too early. It then fails for one more backoff.
		limit := o.to.Add(nextBackoff(o.to.Sub(o.from)))
		for _, c := range own {
			if c.began.Before(o.to) {
				continue
			}
			if c.Code == codes.OK || c.began.After(limit) {
				break
			}
			if s.contains(c.began) {
				lost++
			}
		}
	}
	if lost > 0 {
		lost += callsByChance
	}
	return lost
}

// callsByChance is by how many calls two clients can differ that meet the same fault. They call at different moments, and
// round robin starts at a random pod.
const callsByChance = 2

// nextBackoff returns gRPC's longest delay after its attempts have failed for some time. The delays begin at one second,
// grow by a factor of 1.6, and vary by a fifth.
func nextBackoff(elapsed time.Duration) time.Duration {
	return (time.Second + elapsed*6/10) * 12 / 10
}

// period is the time from the first of some failed calls to the next call that succeeded.
type period struct{ from, to time.Time }

// outagesOf returns the periods in which all calls failed for half a second or more.
func outagesOf(calls []call) (periods []period) {
	var from time.Time
	for _, c := range calls {
		switch {
		case c.Code != codes.OK && from.IsZero():
			from = c.began
		case c.Code == codes.OK && !from.IsZero():
			if c.began.Sub(from) >= 500*time.Millisecond {
				periods = append(periods, period{from, c.began})
			}
			from = time.Time{}
		}
	}
	return periods
}

func (s step) contains(t time.Time) bool { return !t.Before(s.from) && t.Before(s.to) }

func (s step) describePhases() string {
	var texts []string
	for _, at := range s.phasesAt {
		texts = append(texts, fmt.Sprintf("%.1fs", at.Sub(s.from).Seconds()))
	}
	return strings.Join(texts, " ")
}
