package calls

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/inbound"
	"github.com/fingerpost/fingerpost/agent/internal/quota"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// state is the data that the counting agent maintains and saves. Receiver.mu guards it.
type state struct {
	totals
	since        time.Time         // when the totals started
	counts       time.Time         // when this agent started counting
	awaited      map[*sidecar]bool // sidecars known to the previous agent that have not reported to this one yet
	gaps         []callstats.Gap
	sidecars     map[string][]*sidecar // by pod ("namespace/name"); "" for sidecars that belong to no pod on this node
	early        map[string]earlyCalls // by pod
	counters     int                   // total over all sidecars
	dropped      uint64                // counters dropped because of a limit, summed over flushes
	changes      uint64                // incremented by each change that must be saved
	savedChanges uint64                // value of changes at the last save
	sidecarEnded bool                  // since the last save
	fallbacks    callstats.Fallbacks   // since this agent started counting
	inbound      *inbound.Log
	unrecorded   map[callstats.Party]unrecordedClient // by workload
	servedHTTP   map[callstats.Party]time.Time        // the last plain HTTP request to each workload, to the day
}

func newState(limit int, now time.Time) *state {
	return &state{
		totals:     newTotals(limit),
		since:      now,
		counts:     now,
		awaited:    map[*sidecar]bool{},
		sidecars:   map[string][]*sidecar{},
		inbound:    inbound.NewLog(inbound.Saved{}),
		early:      map[string]earlyCalls{},
		unrecorded: map[callstats.Party]unrecordedClient{},
		servedHTTP: map[callstats.Party]time.Time{},
	}
}

// minuteSeconds returns [callstats.Report.MinuteSeconds].
func (s *state) minuteSeconds(now time.Time) int {
	since := s.since
	for _, g := range s.gaps {
		if g.To.Sub(g.From) > time.Minute && g.To.After(since) {
			since = g.To
		}
	}
	return int(min(max(now.Sub(since), callstats.FlushInterval), time.Minute) / time.Second)
}

// addSidecar adds a sidecar. At the limit it evicts the least recently seen one, preferring those without a stream.
func (s *state) addSidecar(pod string, started int64) *sidecar {
	list, limit := s.sidecars[pod], maxSidecars
	if pod == "" {
		limit = maxUnknown
	}
	if len(list) >= limit {
		oldest := slices.MinFunc(list, func(a, b *sidecar) int {
			if (a.stream == nil) != (b.stream == nil) {
				if a.stream == nil {
					return -1
				}
				return 1
			}
			return a.seen.Compare(b.seen)
		})
		s.removeSidecar(oldest)
	}
	sc := &sidecar{pod: pod, started: started, counters: map[uint64]*counter{}, streams: map[uint64]bool{}}
	s.sidecars[pod] = append(s.sidecars[pod], sc)
	return sc
}

func (s *state) removeSidecar(sc *sidecar) {
	s.countHeld(sc, time.Now())
	delete(s.awaited, sc)
	s.counters -= len(sc.counters)
	list := slices.DeleteFunc(s.sidecars[sc.pod], func(other *sidecar) bool { return other == sc })
	if len(list) == 0 {
		delete(s.sidecars, sc.pod)
	} else {
		s.sidecars[sc.pod] = list
	}
	s.changes++
}

// detach records that a stream has closed. The sidecar may have exited and can no longer resend its totals, so they are
// saved soon.
func (s *state) detach(st *stream) {
	if st.caller == nil {
		return
	}
	for _, sc := range s.sidecars[st.caller.pod] {
		if sc.stream == st {
			sc.stream, s.sidecarEnded = nil, true
		}
	}
}

// count adds a flush to the totals. It returns false if the flush must be retried, because this agent is not counting
// or its sender is still unclear.
func (r *Receiver) count(st *stream, f *flush, ends bool) bool {
	var sources []logSource
	if st.logsCounters {
		sources = st.logSources()
	}
	r.mu.Lock()
	s, now := r.state, time.Now()
	if s == nil {
		r.mu.Unlock()
		return false
	}
	sc, obsolete := s.find(st, f, ends, now)
	if sc == nil {
		r.mu.Unlock()
		return obsolete
	}
	if st.logsCounters {
		f = r.withLoggedLocked(sc, st, sources, f)
	}
	var missing []int
	for i := range f.counters {
		if sc.needsJoin(&f.counters[i], now) {
			missing = append(missing, i)
		}
	}
	clusters, services := sc.unjoinedClusters(f), s.unreached(sc, f)
	sc.isJoining = true
	r.mu.Unlock()
	others := f.evidence(missing)
	found := make(map[uint64]*joined, len(missing))
	for _, i := range missing {
		j := r.join(st.caller, &f.counters[i].tags, others)
		found[f.counters[i].id] = &j
		if f.counters[i].owner == "" && j.row.service != "" {
			services[j.row.service] = true
		}
	}
	f.described = r.describedStreams(f)
	f.denied = r.deniedClusters(st.caller, f)
	for service := range services {
		services[service] = r.owners.behind(service).unready
	}
	for cluster := range clusters {
		clusters[cluster] = r.joinCluster(st.caller, cluster)
	}
	var owner *nodecache.Owner
	if pod := st.caller.tlsPod; pod != nil && len(f.inbound)+len(f.loggedInbound) > 0 {
		owner = r.o.Directory.Owner(pod.Owner)
	}
	r.mu.Lock()
	if r.state != s { // another agent has taken over
		r.mu.Unlock()
		return false
	}
	sc.isJoining = false
	r.addInboundLocked(sc, st.caller, owner, f)
	s.eviction = eviction{r.newDeadCheck(st.caller.party.Stable()), now}
	s.addConnections(sc, f, clusters, now)
	used, beyond := s.add(sc, f, found, services, now)
	s.eviction = eviction{}
	r.mu.Unlock()
	r.metrics.beyondLimit.Add(float64(beyond))
	r.reportUsage(st.caller, f)
	if r.o.OpenStreams != nil && r.mayBalance(st.caller) {
		r.o.OpenStreams(st.caller.pod, f.openStreams)
	}
	for u := range used {
		if r.o.Used != nil {
			r.o.Used(u.caller, u.callee, u.method, now)
		}
	}
	return true
}

// unreached returns the Services for which a flush has new calls that were not sent to a pod's address. It covers only
// counters that are already joined.
func (s *state) unreached(sc *sidecar, f *flush) map[string]bool {
	services := map[string]bool{}
	for i := range f.counters {
		r := &f.counters[i]
		if c := sc.counters[r.id]; r.owner == "" && c != nil && c.total != r.total && c.outcome != nil && c.outcome.row.service != "" {
			services[c.outcome.row.service] = true
		}
	}
	return services
}

// add applies a sidecar's flush. unready marks the Services without a ready endpoint. It returns the methods that
// an authenticated sidecar called for the first time today, and the number of calls counted under
// callstats.MethodOther because of a limit.
func (s *state) add(sc *sidecar, f *flush, found map[uint64]*joined, unready map[string]bool, now time.Time) (used map[rowKey]bool, beyond uint64) {
	delete(s.awaited, sc)
	s.advanceClock(sc, now)
	added := sc.added(f, s.since)
	// If the calls span more than a minute, only those with a latency sample are known to be recent.
	span, timed := sc.span(f, s.since, now), map[uint64]uint64(nil)
	if span > time.Minute {
		span, timed = callstats.FlushInterval, f.countTimed()
	}
	sc.flushes++
	sc.uptime, sc.sent, sc.seen = f.uptime, f.sent, now
	sc.fallbacks.StartedWithoutAgent = f.startedWithoutAgent
	sc.learnStreams(f)
	if timed == nil {
		f.openStreams = sc.openStreams(f, added, span)
	}
	used = map[rowKey]bool{}
	if len(f.counters) >= callstats.MaxSeries && f.logged == nil {
		sc.markUndercounted(seriesLimitReason, now)
	}
	for i := range f.counters {
		r, n := &f.counters[i], added[i]
		c := s.track(sc, r.id)
		if c == nil {
			sc.markUndercounted(seriesLimitReason, now)
			continue
		}
		if c.flush == sc.flushes {
			continue // a duplicate in this flush
		}
		if j := found[r.id]; j != nil {
			var isBeyond bool
			if c.isOpen = r.isOpen; !c.isOpen {
				if c.outcome, isBeyond = s.outcomeOf(j); isBeyond {
					beyond += n
				}
				c.outcome.row.statusInBody = c.outcome.row.statusInBody || j.statusInBody
				c.late = lateKeyOf(r.path, r.cluster, j.outcome.status, r.ownerName())
				c.isUnrouted = r.owner == "" && j.outcome.mayBeRouteFailure(r.cluster)
			}
			if n > 0 && sc.authenticated && c.markUsed(j, now) {
				used[j.row] = true
			}
			if n > 0 && j.row.method == callstats.MethodHTTP {
				s.addServedHTTP(j.row.callee, now)
			}
			if c.joinedAt = (time.Time{}); j.provisional || isBeyond && s.limit > 0 {
				c.joinedAt = now
			}
		}
		c.total, c.flush, c.uptime = r.total, sc.flushes, f.uptime
		if c.outcome == nil || n == 0 {
			continue
		}
		c.outcome = s.current(c.outcome)
		s.changes++
		if r.original != "" {
			s.countFallbacks(sc, callstats.Fallbacks{Calls: n, Last: now})
		}
		f.outbound += n
		if r.owner == "" && unready[c.outcome.row.service] {
			c.unreadyAt = now
		}
		// A flush can also include calls from before the Service became ready.
		made := batch{n: n, recent: n, span: span, noEndpoint: now.Sub(c.unreadyAt) <= 2*callstats.FlushInterval}
		if timed != nil {
			made.recent = min(n, timed[r.id])
		}
		if c.isStream = sc.isStream(f, r); c.isHeld() {
			c.hold(sc.clock).add(made)
		} else {
			c.outcome.count(made, now)
		}
	}
	for i := range f.latencies {
		if c := sc.counters[f.latencies[i].id]; c != nil && c.outcome != nil && f.latencies[i].Count() > 0 {
			c.outcome = s.current(c.outcome)
			if c.isHeld() {
				c.hold(sc.clock).latency.Add(f.latencies[i].Latency)
			} else {
				c.outcome.countLatency(f.latencies[i].Latency, c.isStream, now)
			}
		}
	}
	return used, beyond
}

// track returns a sidecar's counter, which it adds if necessary. It returns nil if there is no room.
func (s *state) track(sc *sidecar, id uint64) *counter {
	if sc.counters[id] == nil {
		if !quota.MayGrow(len(sc.counters), s.counters, allCounters) {
			s.dropped++ // its total is counted once there is room
			return nil
		}
		sc.counters[id] = &counter{}
		s.counters++
	}
	return sc.counters[id]
}

// markUsed reports whether a counter's new calls are its first of the day to a known method of a workload. That does
// not depend on the series limit, which would make methods look unused.
func (c *counter) markUsed(j *joined, now time.Time) bool {
	isKnown := isKnownMethod(j.row.method) && j.row.callee.Workload != ""
	if c.usedOn == dayOf(now) || !isKnown && j.provisional {
		return false
	}
	c.usedOn = dayOf(now)
	return isKnown
}

func isKnownMethod(method string) bool {
	return method != callstats.MethodHTTP && method != callstats.MethodOther && !strings.HasSuffix(method, "/"+callstats.MethodOther)
}

// goneAfter is how long a sidecar is tracked after its pod is deleted.
const goneAfter = time.Minute

// sweep removes expired state. exists reports whether a pod may still exist.
func (s *state) sweep(now time.Time, exists func(pod string) bool, isDead func(subjects) bool) {
	if s.expire(now, isDead) {
		s.changes++
	}
	s.inbound.Expire(now)
	s.gaps = slices.DeleteFunc(s.gaps, func(g callstats.Gap) bool { return now.Sub(g.To) > time.Hour })
	maps.DeleteFunc(s.early, func(_ string, e earlyCalls) bool { return now.Sub(e.last) > goneAfter })
	var gone []*sidecar
	for pod, list := range s.sidecars {
		for _, sc := range list {
			if sc.stream == nil && now.Sub(sc.seen) > goneAfter && !exists(pod) {
				gone = append(gone, sc)
				continue
			}
			for id, c := range sc.counters {
				if sc.uptime-c.uptime > int64(forgetAfter/time.Second) && len(c.held) == 0 {
					delete(sc.counters, id)
					s.counters--
				}
			}
		}
	}
	for _, sc := range gone {
		s.removeSidecar(sc)
	}
}
