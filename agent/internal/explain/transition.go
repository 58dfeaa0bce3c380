//go:build linux

package explain

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/nodecache"
)

// podStartTime is how long a new pod may take to receive calls before its exclusion is a warning.
const podStartTime = 2 * time.Minute

// isStartingOrStopping reports whether a pod may be excluded in the course of a healthy rollout or Job. A nil pod is one
// that an EndpointSlice lists before the agent has seen it, or after its deletion.
func isStartingOrStopping(r *kube.Record) bool {
	if r == nil {
		return true
	}
	isNew := time.Since(r.Created) < podStartTime
	isTerminating := r.State == nodecache.Draining || r.Reason == nodecache.ReasonTerminating
	return isNew || isTerminating || r.Reason == kube.ReasonSucceeded
}

// expectIf lowers a warning to a plain row.
func (s *shortForm) expectIf(isExpected bool) *shortForm {
	if isExpected {
		s.level = info
	}
	return s
}
