package callstats

const (
	// A rollout or one lost connection can fail a few calls of a healthy destination.
	minFailingCalls = 5
	// minFailingShare is about the share at which the chart's FingerpostCallsFail alerts fire.
	minFailingShare = 0.01
)

// AreFailing reports whether so many of the last minute's calls or connections failed that a view should lead with
// them. Fewer failures are a plain fact. total may be less than failed, because counters lag behind individual calls.
func AreFailing(failed, total uint64) bool {
	share := float64(failed) / float64(max(total, failed, 1))
	if failed < minFailingCalls {
		return failed > 1 && share > 0.5 // a rarely called destination can be down, too
	}
	return IsFailingShare(share)
}

// IsFailingShare is the part of [AreFailing] that applies to a predicted fraction of calls, which has no count.
func IsFailingShare(share float64) bool { return share >= minFailingShare }

// IsFailing applies [AreFailing] to the sum.
func (s *Sum) IsFailing() bool { return AreFailing(s.Failed, s.Minute) }

// IsPodFailing applies [AreFailing] to one of the pods whose calls the sum covers. Counters do not name pods, so it
// compares the pod's individual failed calls with an equal share of all calls. complete is false if more may have failed.
func (s *Sum) IsPodFailing(failed, pods int, complete bool) bool {
	n := uint64(failed)
	if !complete && n >= minFailingCalls {
		n = max(n, s.Failed)
	}
	return AreFailing(n, s.Minute/uint64(max(pods, 1)))
}
