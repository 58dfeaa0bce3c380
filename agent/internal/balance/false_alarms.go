package balance

import (
	"math"
	"time"
)

const (
	// falseAlarmSeconds is for how long a false alarm is remembered.
	falseAlarmSeconds = 1800.0
	// A peer finding that is withdrawn within briefTime was a false alarm.
	briefTime = 4 * time.Second
	// With halvingAlarms false alarms, the margin halves their rate. maxMargin costs about one more bad call.
	halvingAlarms = 4.0
	maxMargin     = 3.0
)

// falseAlarms counts a pool's suspicions and findings that did not last, by symptom. A quiet pool can react to a single
// call, while a noisy one would keep updating its clients.
type falseAlarms [symptoms]float64

// observe follows a member's evidence after a call. An alarm is false if a good call ends it before a demotion.
func (f *falseAlarms) observe(m *member, s symptom, o observation) {
	isSuspect := m.evidence[s].penalty() > 0
	switch {
	case m.isDemoted():
		m.isAlarmed[s] = false
	case o.ratio > findingRatio || o.ratio > 1 && isSuspect:
		m.isAlarmed[s] = true
	case o.ratio < 1 && !isSuspect && m.isAlarmed[s]:
		m.isAlarmed[s] = false
		f[s]++
	}
}

func (f *falseAlarms) fade(seconds float64) {
	for s := range f {
		f[s] *= max(1-seconds/falseAlarmSeconds, 0)
	}
}

// margin returns by how much new evidence must exceed the threshold.
func (f *falseAlarms) margin(s symptom) float64 {
	return min(math.Log1p(f[s]/halvingAlarms), maxMargin)
}
