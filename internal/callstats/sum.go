package callstats

import (
	"cmp"
	"slices"
	"time"
)

// Sum is the aggregate of several rows.
type Sum struct {
	// Minute and Failed count all calls and failed calls in the last minute. Total and TotalFailed are the cumulative
	// counts.
	Minute, Failed, Total, TotalFailed uint64
	// Canceled and Unseen count the calls in the last minute with [VerdictCanceled] and [VerdictUnseen].
	Canceled, Unseen uint64
	// Encrypted is the number of calls in the last minute that used mTLS.
	Encrypted uint64
	// unsent is the number of calls in the last minute for which the sidecar had no endpoint.
	unsent uint64
	// zoned is the call rate of the rows that have [Row.CrossZone], and crossZone is the part that crossed zones.
	zoned, crossZone float64
	// PerSecond is the call rate over the last minute.
	PerSecond   float64
	LastFailure time.Time // as in [Row]
	Outcomes    []Outcome // by status and reason, sorted by descending count in the last minute
	Latency     Latency
	// lastSuccess is the latest [Row.LastSuccess].
	lastSuccess time.Time
}

// Completed returns the number of calls in the last minute, except those with [VerdictCanceled].
func (s *Sum) Completed() uint64 { return s.Minute - s.Canceled }

// SuccessRate returns the fraction of the completed calls that did not fail, or 1 if there were no calls. It must not be
// shown unless isKnown is set.
func (s *Sum) SuccessRate() (rate float64, isKnown bool) {
	if s.Completed() == 0 {
		return 1, s.Minute == 0
	}
	return 1 - float64(s.Failed)/float64(s.Completed()), s.Unseen == 0
}

// EncryptedShare returns the fraction of calls in the last minute that used mTLS. Calls without an endpoint were never
// sent, so they count as neither encrypted nor plaintext.
func (s *Sum) EncryptedShare() float64 {
	return float64(s.Encrypted) / float64(max(s.Minute-s.unsent, 1))
}

// CrossZoneShare returns the estimated fraction of calls that went to another zone, or nil if no row has an estimate.
// Each row counts by its exact call rate, however many of its calls were sampled.
func (s *Sum) CrossZoneShare() *float64 {
	if s.zoned == 0 {
		return nil
	}
	return new(s.crossZone / s.zoned)
}

// unsentReasons mean that the sidecar had nowhere to send the call.
var unsentReasons = []ReasonCode{ReasonNoCluster, ReasonNoRoute, ReasonNoHealthyEndpoint, ReasonNoReadyEndpoint}

// Add adds a row from a report that covers the whole last minute.
func (s *Sum) Add(r *Row) { s.add(r, minuteSeconds) }

const minuteSeconds = 60

// add adds a row from a report that covers the given number of seconds; see [Report.MinuteSeconds].
func (s *Sum) add(r *Row, seconds int) {
	if r.LastFailure.After(s.LastFailure) {
		s.LastFailure = r.LastFailure
	}
	if r.LastSuccess.After(s.lastSuccess) {
		s.lastSuccess = r.LastSuccess
	}
	for _, o := range r.Outcomes {
		rate := float64(o.Minute) / float64(seconds)
		s.PerSecond += rate
		if r.CrossZone != nil {
			s.zoned += rate
			s.crossZone += rate * *r.CrossZone
		}
		s.Minute += o.Minute
		s.Total += o.Total
		if r.Encrypted {
			s.Encrypted += o.Minute
		} else if slices.Contains(unsentReasons, o.ReasonCode) {
			s.unsent += o.Minute
		}
		switch o.Verdict() {
		case VerdictFailure:
			s.Failed += o.Minute
			s.TotalFailed += o.Total
		case VerdictCanceled:
			s.Canceled += o.Minute
		case VerdictUnseen:
			s.Unseen += o.Minute
		case VerdictSuccess:
		}
		i := slices.IndexFunc(s.Outcomes, func(p Outcome) bool { return p.Status == o.Status && p.Why() == o.Why() })
		if i < 0 {
			s.Outcomes = append(s.Outcomes, o)
			continue
		}
		s.Outcomes[i].Minute += o.Minute
		s.Outcomes[i].Total += o.Total
	}
	slices.SortStableFunc(s.Outcomes, func(a, b Outcome) int {
		return cmp.Or(cmp.Compare(b.Minute, a.Minute), cmp.Compare(b.Total, a.Total), cmp.Compare(a.Status, b.Status))
	})
	s.Latency.Add(r.Latency)
}

// Group sums the rows of all reports by key.
func Group[K comparable](reports []Report, key func(*Row) K) map[K]*Sum {
	sums := map[K]*Sum{}
	for i := range reports {
		for j := range reports[i].Rows {
			r := &reports[i].Rows[j]
			k := key(r)
			if sums[k] == nil {
				sums[k] = &Sum{}
			}
			sums[k].add(r, cmp.Or(reports[i].MinuteSeconds, minuteSeconds))
		}
	}
	return sums
}
