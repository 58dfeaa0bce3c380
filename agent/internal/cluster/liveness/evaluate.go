package liveness

import (
	"slices"
	"time"
)

// suspicion is how strongly the reports suggest that a node is silent.
type suspicion uint8

const (
	unsuspected suspicion = iota
	accused               // at least one report names the node
	tied                  // half of its observers do, which is a majority if some of the rest are silent too
	agreed                // a majority of its observers do
)

// evaluate determines which nodes are lost.
//
// Silent observers are replaced by their successors, which report on the node as soon as they can. Because reports also
// determine which observers are silent, evaluation has two steps. First, an observer that accuses the node keeps its
// vote even if it is silent itself. The set of agreed nodes then only grows as successors take over, so the order of
// reports does not matter. Second, a node is lost if its non-silent observers agree. Stale reports from dead or
// partitioned agents therefore do not count against a node that has recovered.
func (v *View) evaluate(now time.Time) {
	v.stale, v.next = false, time.Time{}
	silent, credible := v.findSilent()
	if v.isTooMany(credible) {
		v.isolatedUntil, v.notBefore = now.Add(isolationTime), now.Add(busyInterval)
	}
	isolation := v.isolatedUntil.Sub(now)
	isIsolated := isolation > 0
	if isIsolated {
		v.next = v.isolatedUntil
	}
	if v.hearsNone() {
		isolation = max(isolation, suspicionTime)
	}
	isUnsettled := v.isUnsettled(now, silent)
	for _, n := range silent {
		node := v.rings.nodes[n.node]
		s, ok := v.states[node]
		if !ok {
			s.state = Answers
		}
		if n.by < 2 {
			s.suspected = time.Time{}
		} else if s.suspected.IsZero() {
			s.suspected = now
		}
		state := Silent
		// While observers are being replaced, half of them suffice to keep a lost node lost.
		if isMajority(n.by, n.observers) || s.state == Lost && 2*n.by >= n.observers {
			wait := max(s.suspected.Add(suspicionTime).Sub(now), isolation)
			if isUnsettled {
				wait = max(wait, min(suspicionTime/3, s.suspected.Add(maxSuspicionTime).Sub(now)))
			}
			if s.state == Lost || wait <= 0 {
				state = Lost
			} else if at := now.Add(wait); v.next.IsZero() || at.Before(v.next) {
				v.next = at
			}
		}
		s.evaluation = v.evaluation
		v.setState(now, node, s, state)
	}
	for node, s := range v.states {
		if s.state != Answers && s.evaluation != v.evaluation {
			s.suspected = time.Time{}
			v.setState(now, node, s, Answers)
		}
	}
	v.evaluation++
	v.setObserved(now, !isIsolated)
}

// isUnsettled reports whether more nodes may soon turn out to be silent. If this agent is partitioned, its probes do
// not all fail at the same moment.
func (v *View) isUnsettled(now time.Time, silent []silentNode) bool {
	for _, n := range silent {
		if s, ok := v.states[v.rings.nodes[n.node]]; !ok || s.state == Answers {
			v.grown = now
		}
	}
	if now.Sub(v.grown) < suspicionTime && 5*len(silent) > len(v.rings.nodes) {
		return true
	}
	for node, o := range v.observed {
		if !o.silent && now.Sub(o.heard) >= silenceLimit && v.suspicions[v.rings.number[node]] == unsuspected {
			return true
		}
	}
	return false
}

func (v *View) setState(now time.Time, node string, s nodeState, state State) {
	if state != s.state {
		s.state, s.since = state, now
		v.changes++
	}
	if v.states[node] != s {
		v.states[node] = s
	}
}

// silentNode is a node that at least one non-silent observer reports as silent.
type silentNode struct {
	node          int32
	by, observers int // number of accusing observers, and of all observers
}

// findSilent updates v.suspicions and returns the silent nodes. credible counts those accused by an observer that is
// not itself under suspicion.
func (v *View) findSilent() (silent []silentNode, credible int) {
	clear(v.suspicions)
	var named []int32
	for _, r := range v.reports {
		if r == nil {
			continue
		}
		for _, n := range r.silent {
			if v.suspicions[n] == unsuspected {
				v.suspicions[n] = accused
				named = append(named, n)
			}
		}
	}
	for v.findAgreed(named); v.breakTies(named); {
		v.findAgreed(named)
	}
	silent = make([]silentNode, 0, len(named))
	for _, n := range named {
		var room [observerCount]int32
		observers := v.observersOf(room[:0], n, false)
		by, isCredible := 0, false
		for _, o := range observers {
			if v.accuses(o, n) {
				by++
				isCredible = isCredible || v.suspicions[o] == unsuspected
			}
		}
		if by > 0 {
			silent = append(silent, silentNode{n, by, len(observers)})
		}
		if isCredible {
			credible++
		}
	}
	return silent, credible
}

// findAgreed marks the nodes that a majority of their observers report as silent.
func (v *View) findAgreed(named []int32) {
	for changed := true; changed; {
		changed = false
		for _, n := range named {
			if v.suspicions[n] == accused && isMajority(v.countAccusers(n)) {
				v.suspicions[n], changed = agreed, true
			}
		}
	}
}

// breakTies finds dead nodes that observe each other, so that half of each node's observers cannot report. It reports
// whether it found any.
func (v *View) breakTies(named []int32) bool {
	var ties []int32
	for _, n := range named {
		if by, all := v.countAccusers(n); v.suspicions[n] == accused && by >= 2 && 2*by == all {
			ties = append(ties, n)
		}
	}
	for _, n := range ties {
		v.suspicions[n] = tied
	}
	for before := -1; before != len(ties); {
		before = len(ties)
		ties = slices.DeleteFunc(ties, func(n int32) bool {
			if isMajority(v.countAccusers(n)) {
				return false
			}
			v.suspicions[n] = accused
			return true
		})
	}
	for _, n := range ties {
		v.suspicions[n] = agreed
	}
	return len(ties) > 0
}

// observersOf appends a node's observers to found. Observers agreed to be silent are replaced by their successors. If
// keep is set, observers that accuse the node are not replaced.
func (v *View) observersOf(found []int32, node int32, keep bool) []int32 {
	return v.rings.observers(found, node, func(o int32) bool { return v.suspicions[o] >= tied && (!keep || !v.accuses(o, node)) })
}

// countAccusers returns the number of observers that report the node as silent, and the total number of its observers.
// An accuser counts even if it is silent itself.
func (v *View) countAccusers(node int32) (accusers, all int) {
	var room [observerCount]int32
	observers := v.observersOf(room[:0], node, true)
	for _, o := range observers {
		if v.accuses(o, node) {
			accusers++
		}
	}
	return accusers, len(observers)
}

// isMajority reports whether the accusers are a majority of all observers, and at least two.
func isMajority(silent, all int) bool { return silent >= 2 && 2*silent > all }

// accuses reports whether the observer reports the node as silent.
func (v *View) accuses(observer, node int32) bool {
	r := v.reports[observer]
	return r != nil && slices.Contains(r.silent, node)
}

// isTooMany reports whether so many nodes are silent that this agent is probably partitioned: more than a third of all
// nodes, or half of them. The third is rounded up and 2% is added, to allow for a whole zone failing while individual
// observers are wrong about other nodes.
func (v *View) isTooMany(silent int) bool {
	n := len(v.rings.nodes)
	return silent > 0 && (silent > (n+2)/3+n/50 || 2*silent >= n)
}

// setObserved recomputes the nodes that this agent observes. If extend is set, it also takes over from silent
// observers.
func (v *View) setObserved(now time.Time, extend bool) {
	observed := map[string]*observation{}
	if self, ok := v.rings.number[v.node]; ok {
		for _, n := range v.rings.observed(self, func(o int32) bool { return extend && v.suspicions[o] != unsuspected }) {
			node := v.rings.nodes[n]
			o := v.observed[node]
			if o == nil {
				o = &observation{heard: now}
				if v.suspicions[n] != unsuspected {
					o.heard = now.Add(-silenceLimit) // probe immediately: peers are waiting for this agent's report
				}
			}
			observed[node] = o
		}
	}
	v.observed = observed
}
