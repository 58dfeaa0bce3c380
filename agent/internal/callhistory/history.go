// Package callhistory records which workloads call which methods of other workloads, with the UTC dates of the first
// and last call.
//
//	agent/internal/calls ──Use──▶ History ──▶ /calls/history, /calls/unused, callers of dropped methods
//	                               ▲   │
//	       Fetch (other agents) ───┘   └──▶ a file in --state-dir
//
// The history is replicated to all agents, so replacing a node loses nothing. Merging keeps the earlier first day and
// the later last day, so the order of exchanges does not matter.
//
// Callers must be authenticated, so a pod that forges reports can only add entries for its own workload. The history
// holds at most [maxUsesOfCaller] entries per caller and [maxUses] in total; beyond that, the least recently used
// entries are evicted, first from a namespace that has more than half of them. A second table keeps the method and the
// last day of each evicted entry, so that the method does not count as unused. It has its own checksums.
package callhistory

import (
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

const (
	maxUses         = 32768 // about 6 MB
	maxUsesOfCaller = 512
	maxText         = 400 // maximum length of a workload or method name, in bytes

	maxEvicted = 16384
	// maxEvictedOfNamespace is small enough for a namespace to fit in one message, even with the longest names.
	maxEvictedOfNamespace = maxEvicted / 4

	// maxUntrimmed is how many uses are added between evictions. An eviction sorts a table, so one for each use would
	// let a pod that reports many new methods occupy the agent.
	maxUntrimmed = 512

	// bucketCount is the number of checksums that agents compare to find differences. A caller's bucket is the first
	// byte of its hash.
	bucketCount = 256
)

// day is the number of days since 1970-01-01 UTC. 0 means unknown.
type day int32

// earliest is the first plausible day of a call. Earlier days come from a node whose clock is not set.
var earliest = dayOf(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))

func dayOf(t time.Time) day { return day(t.Unix() / (24 * 60 * 60)) }

// String formats the day as 2026-11-03, or returns "" if it is unknown.
func (d day) String() string {
	if d == 0 {
		return ""
	}
	return time.Unix(int64(d)*24*60*60, 0).UTC().Format(time.DateOnly)
}

// isPossible reports whether the day is plausible for a call, allowing for clock skew between nodes.
func (d day) isPossible() bool { return d >= earliest && d <= dayOf(time.Now())+1 }

// History is the call history. Its methods are safe for concurrent use and never block. A nil History is empty.
type History struct {
	// mu guards the fields below.
	mu           sync.Mutex
	since        day // the first day covered; no use is earlier
	sinceChanges uint64
	uses         table
	// evicted has the last days of the uses that were evicted. The callee's namespace stands in for their callers.
	evicted   table
	untrimmed int // calls of Use since the last eviction
}

// call is a method of a workload.
type call struct{ callee, method string }

// span holds the days of the first and last call.
type span struct{ first, last day }

// New returns an empty history that starts today.
func New() *History {
	h := &History{uses: newTable(maxUses, maxUsesOfCaller), evicted: newTable(maxEvicted, maxEvictedOfNamespace)}
	h.addSinceLocked(dayOf(time.Now()))
	return h
}

// addSinceLocked extends the covered period back to d.
func (h *History) addSinceLocked(d day) {
	if d.isPossible() && (h.since == 0 || d < h.since) {
		h.since = d
		h.sinceChanges++
	}
}

// Use records that one workload called a method of another. The caller's pod must be authenticated.
func (h *History) Use(from, to callstats.Party, method string, at time.Time) {
	if from.Workload == "" || to.Workload == "" {
		return
	}
	d := dayOf(at)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.addLocked(stableName(from.String()), call{stableName(to.String()), method}, span{d, d})
	if h.untrimmed++; h.untrimmed >= maxUntrimmed {
		h.trimLocked()
	}
}

// lock locks h.mu and completes pending evictions, so that the caller sees tables within their limits.
func (h *History) lock() {
	h.mu.Lock()
	if h.untrimmed > 0 {
		h.trimLocked()
	}
}

var cronJobRun = regexp.MustCompile(`^([^/]+)/Job/(.+)-\d{8}$`)

// stableName replaces a Job created by a CronJob with that CronJob. Such a Job's name ends with its scheduled time in
// minutes.
func stableName(workload string) string {
	return cronJobRun.ReplaceAllString(workload, "$1/CronJob/$2")
}

// addLocked merges a use into the history. It ignores invalid input.
func (h *History) addLocked(from string, c call, s span) {
	if isWorkload(from) && isValid(c, s) {
		h.addSinceLocked(s.first)
		h.uses.add(from, c, s)
	}
}

// addEvictedLocked merges a call whose caller is no longer known. It ignores invalid input.
func (h *History) addEvictedLocked(c call, s span) {
	if isValid(c, s) {
		h.evicted.add(party(c.callee).Namespace, c, s)
	}
}

// trimLocked evicts the uses that exceed the limits.
func (h *History) trimLocked() {
	for _, u := range h.uses.trim() {
		h.addEvictedLocked(u.call, span{u.last, u.last})
	}
	h.evicted.trim()
	h.untrimmed = 0
}

func isValid(c call, s span) bool {
	return isWorkload(c.callee) && isText(c.method, 1) && s.first <= s.last && s.first.isPossible() && s.last.isPossible()
}

// isWorkload reports whether s has the form NAMESPACE/KIND/NAME.
func isWorkload(s string) bool { return isText(s, 2) }

// isText reports whether s is printable ASCII without spaces, with the given number of slashes between nonempty
// segments.
func isText(s string, slashes int) bool {
	if len(s) > maxText || strings.Count(s, "/") != slashes || strings.Contains(s, "//") || strings.Trim(s, "/") != s {
		return false
	}
	return !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}
