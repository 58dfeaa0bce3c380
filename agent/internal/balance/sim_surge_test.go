package balance

// surge is the part of a scenario that concerns overloads. The zero value changes nothing.
type surge struct {
	sheds       bool
	maxRequests uint32
	// calmRate, if set, is the call rate before the start, and for coolDown seconds after the end.
	calmRate, coolDown float64
	// By default, a pod abandons a call at its deadline.
	keepsExpired, finishesStarted bool
	ownDeadlines                  bool // a method's deadline is proportional to its work
	clientRetries                 int8 // of a shed call
	unreportedStreams             int  // per sidecar
	podsWithoutStreams            int  // as after a scale-up
	// From the start, each call waits for a dependency, plus up to jitter, without using a worker.
	dependency, jitter float64
}

func (s *scenario) rateAt(at float64) float64 {
	if s.calmRate > 0 && (at < s.start || at > s.end()) {
		return s.calmRate
	}
	return s.rate
}

func (s *scenario) deadlineOf(r *request) float64 {
	if s.firstDeadline > 0 && r.sidecar == 0 {
		return s.firstDeadline
	}
	if s.ownDeadlines && r.method != cheapMethod {
		return s.deadline * s.methods[r.method]
	}
	return s.deadline
}

func (s *scenario) dependencyOf(r *request) float64 {
	return oneIf(r.at >= s.start) * (s.dependency + s.jitter*float64(r.luck))
}

// breakers are the sidecars' circuit breakers.
type breakers struct {
	limits []map[string]uint32 // by sidecar
	open   []int               // calls by sidecar

	shed         int
	lastShedAt   float64
	highestLimit uint32
	usefulWork   float64 // of the calls that succeeded while calls counted
}

func newBreakers(s *scenario) breakers {
	return breakers{limits: make([]map[string]uint32, s.nodes*s.sidecars), open: make([]int, s.nodes*s.sidecars)}
}

// admit returns false if the sidecar sheds an attempt.
func (s *simulation) admit(a *attempt) bool {
	limit, isLimited := s.limits[a.sidecar]["cart"]
	s.highestLimit = max(s.highestLimit, limit)
	if !isLimited || s.open[a.sidecar]+s.streams+s.unreportedStreams < int(limit) {
		s.open[a.sidecar]++
		return true
	}
	s.shed, s.lastShedAt = s.shed+1, s.now
	a.began, a.ended, a.result = s.now, s.now, Shed
	s.algorithm.done(a)
	if retry := *a.request; retry.retried < s.clientRetries {
		retry.retried++
		s.after(0.05*s.random.Float64(), func() { s.send(&attempt{request: &retry}) })
	} else if s.counts(a.request) {
		s.failures++
	}
	return false
}

func (s *simulation) release(a *attempt) {
	s.open[a.sidecar]--
	if a.result == a.outcome && a.method != cheapMethod && s.now >= s.start+s.settle && s.now < s.end() {
		s.usefulWork += a.work
	}
}

// goodput returns the useful work in percent of the capacity.
func (s *simulation) goodput() float64 {
	return 100 * s.usefulWork / s.length / float64(s.pods*s.workers)
}

// releaseTime returns for how long calls were shed after the end.
func (s *simulation) releaseTime() float64 { return max(s.lastShedAt-s.end(), 0) }
