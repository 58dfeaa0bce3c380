package callstats

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/text/format"
)

// Reasons for a [Weight].
const (
	WeightHealthy   = "healthy"
	WeightSlow      = DemotedSlow
	WeightFailing   = DemotedFailing
	WeightRejecting = "rejecting"  // returns statuses such as NOT_FOUND more often; Evidence.Failed counts them
	WeightCapacity  = "capacity"   // steadily slower, so the weight follows its speed
	WeightOtherZone = "other-zone" // locality auto prefers the callers' zone
	WeightSpillOver = "spill-over" // in another zone, and takes calls that the callers' zone cannot serve as well
	WeightStandby   = "standby"    // in a lower priority; the value is 0
)

// Weight is a pod's load balancing weight in one [Pool], with the reason for it.
type Weight struct {
	// Value is between 0 and 1, where 1 is the weight of a healthy pod that nothing holds back. It does
	// not include slow start, which each sidecar applies.
	Value float64 `json:"value"`
	// Reason is WeightSlow, WeightFailing or WeightRejecting if that evidence at least halves the weight. Otherwise it
	// is the factor that lowers the weight most.
	Reason string `json:"reason"`
	// Since is when evidence began to lower the weight. Recovering is set while that evidence is fading.
	Since      time.Time `json:"since,omitzero"`
	Recovering bool      `json:"recovering,omitempty"`
	// LastSeen is when the last bad call ended. It is not set for a demoted pod, whose fault is confirmed.
	LastSeen time.Time `json:"lastSeen,omitzero"`
	// Pod and Peers are the evidence: calls to this pod, and calls to the other pods on the same methods.
	Pod   Evidence `json:"pod,omitzero"`
	Peers Evidence `json:"peers,omitzero"`
	// ReportedBy is the number of other nodes whose findings determine the weight, or 0 if this node's calls do.
	ReportedBy int `json:"reportedBy,omitempty"`
}

// IsFault reports whether the reason is a problem with the pod.
func (w Weight) IsFault() bool {
	return w.Reason == WeightSlow || w.Reason == WeightFailing || w.Reason == WeightRejecting
}

// IsImpaired reports whether latency or errors determine the weight, as opposed to the configuration.
func (w Weight) IsImpaired() bool { return w.IsFault() || w.Reason == WeightCapacity }

// minImpairedTime is how long a fault must be observed before it is more than chance.
const minImpairedTime = 10 * time.Second

// NeedsAttention reports whether the weight is impaired by more than chance. The load balancer reacts to a single
// failed or slow call, and restores the weight within seconds. A run of NOT_FOUND can be a normal response, and leaves
// the pod too few calls to refute it quickly, so it must be long and include most calls.
func (w Weight) NeedsAttention() bool {
	// One stall can keep a weight low for much longer than it lasted, because the pod then gets few calls.
	isBrief := cmp.Or(w.LastSeen, time.Now()).Sub(w.Since) < minImpairedTime
	hasFewFailures := w.Reason == WeightFailing && w.Pod.Calls > 0 && w.Pod.Failed < minFailingCalls
	hasFewSlowCalls := w.Reason == WeightSlow && w.Pod.Calls > 0 && w.Pod.Slow < minFailingCalls
	isShortRun := w.Pod.Calls > 0 && w.Pod.Failed < 2*minFailingCalls
	mayBeNormal := w.Reason == WeightRejecting && (isShortRun || 2*w.Pod.Failed < w.Pod.Calls)
	return w.IsImpaired() && !isBrief && !hasFewFailures && !hasFewSlowCalls && !mayBeNormal
}

// Compare orders weights by how much attention they need: faults first, and then by ascending value. Standby pods come
// directly before healthy pods, because their weight is intended.
func (w Weight) Compare(other Weight) int {
	rank := func(w Weight) int {
		if w.IsFault() {
			return -2
		}
		return slices.Index([]string{WeightStandby, WeightHealthy}, w.Reason)
	}
	return cmp.Or(cmp.Compare(rank(w), rank(other)), cmp.Compare(w.Value, other.Value))
}

// Describe returns the weight and its reason in one line.
func (w Weight) Describe() string { return weightLine(FormatPercent(w.Value), w.Reason, w.details()) }

func weightLine(value, reason, details string) string {
	if details != "" {
		reason += ": " + details
	}
	return value + ", " + reason
}

// details returns the evidence or explanation for the reason, or "" if there is none.
func (w Weight) details() string {
	var parts []string
	if w.ReportedBy > 0 {
		parts = append(parts, "reported by at least "+format.Plural(w.ReportedBy, "other node"))
	} else if text := w.evidence(); text != "" {
		parts = append(parts, text)
	}
	if w.Recovering {
		parts = append(parts, "recovering")
	}
	return strings.Join(parts, "; ")
}

func (w Weight) evidence() string {
	switch w.Reason {
	case WeightFailing:
		return compareFailures(w.Pod, w.Peers, "failed")
	case WeightRejecting:
		return compareFailures(w.Pod, w.Peers, "were rejected")
	case WeightSlow:
		return cmp.Or(compareMedians(w.Pod, w.Peers), countSlow(w.Pod))
	case WeightCapacity:
		return cmp.Or(compareMedians(w.Pod, w.Peers), countSlow(w.Pod), "slower than the other pods")
	case WeightOtherZone:
		return "callers prefer their own zone"
	case WeightSpillOver:
		return "takes calls from a slower zone"
	case WeightStandby:
		return "called only if the preferred pods are unavailable"
	}
	return ""
}

// compareFailures, compareMedians and countSlow return "" if the evidence lacks their figures.
func compareFailures(pod, peers Evidence, verb string) string {
	if pod.Failed == 0 {
		return ""
	}
	if pod.Proxyless {
		verb = "were not OK"
	}
	return fmt.Sprintf("%d of %s %s, against %d of %d on the other pods",
		pod.Failed, format.Plural(pod.Calls, "recent call"), verb, peers.Failed, peers.Calls)
}

func compareMedians(pod, peers Evidence) string {
	if pod.Proxyless && pod.MedianSeconds > peers.MedianSeconds {
		return "calls stay in progress for about " + FormatSeconds(pod.MedianSeconds) + ", longer than on the other pods"
	}
	// The median explains nothing if only some calls are slow, as with CPU throttling or a fault that has just begun.
	if peers.MedianSeconds <= 0 || pod.MedianSeconds <= peers.MedianSeconds || pod.Slow > 0 && 2*pod.Slow <= pod.Calls {
		return ""
	}
	return fmt.Sprintf("median %s against %s on the other pods",
		FormatSeconds(pod.MedianSeconds), FormatSeconds(peers.MedianSeconds))
}

func countSlow(pod Evidence) string {
	if pod.Slow == 0 {
		return ""
	}
	return fmt.Sprintf("%d of %s were slow", pod.Slow, format.Plural(pod.Calls, "recent call"))
}

// FormatPercent formats an estimated fraction as a whole percentage, or with one significant digit below 1%.
func FormatPercent(fraction float64) string {
	if percent := 100 * fraction; percent > 0 && percent < 1 {
		return fmt.Sprintf("%.1g%%", max(percent, 0.01))
	}
	return fmt.Sprintf("%.0f%%", 100*fraction)
}
