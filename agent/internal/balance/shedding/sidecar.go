package shedding

import (
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance/sampling"
)

// Sidecar holds the limits of a calling pod.
type Sidecar struct {
	pod     string
	sampler *sampling.Sampler
	// breakers and streams are by cluster.
	breakers     map[string]*breaker
	streams      map[string]uint32
	hasNewLimits bool
}

// NewSidecar returns a sidecar without limits.
func NewSidecar(pod string, sampler *sampling.Sampler) *Sidecar {
	return &Sidecar{pod: pod, sampler: sampler, breakers: map[string]*breaker{}}
}

// SetStreams replaces the sidecar's open streams.
func (s *Sidecar) SetStreams(streams map[string]uint32) {
	for cluster, b := range s.breakers {
		opened := max(float64(streams[cluster])-float64(s.streams[cluster]), 0)
		b.unreported = max(b.unreported-opened, 0)
	}
	s.streams = streams
}

// NoteShed records that a cluster has shed a call.
func (s *Sidecar) NoteShed(cluster string, now time.Time) {
	if b := s.breakers[cluster]; b != nil {
		b.hasShed, b.usedAt = true, now
	}
}

// Close removes all limits.
func (s *Sidecar) Close() {
	for _, b := range s.breakers {
		b.open()
		b.usedAt = time.Time{}
	}
}

// TakeLimits returns the limits by cluster, or nil if they have not changed since the last call.
func (s *Sidecar) TakeLimits() map[string]uint32 {
	if !s.hasNewLimits {
		return nil
	}
	limits := map[string]uint32{}
	for cluster, b := range s.breakers {
		if b.limit != noLimit {
			limits[cluster] = uint32(b.limit)
		}
	}
	s.hasNewLimits = false
	return limits
}

// Streams returns the number of a cluster's open streams.
func (s *Sidecar) Streams(cluster string) int { return int(s.streams[cluster]) }
