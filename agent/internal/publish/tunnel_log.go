package publish

import (
	"fmt"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// tunnelLogTime is how long a sidecar lists its open tunnels after a change. It covers several rounds, because a busy
// sidecar may apply the change late or drop entries.
const tunnelLogTime = 12 * callstats.TunnelLogInterval

// tunnelLog is the state of a sidecar's [callstats.TunnelLogName]. Publisher.mu guards it.
type tunnelLog struct {
	routes string    // the version of the inbound route table, and the identity ports
	until  time.Time // zero while the log is off
}

// noteRoutesLocked turns the tunnel log on if the sidecar's resources have new inbound routes. A new stream always has,
// which covers the changes that happened while no agent was running.
func (s *tlsStream) noteRoutesLocked(own []*xds.Resource) {
	for _, r := range own {
		if r.Type != xds.Route || r.Name != resources.InboundRoutes {
			continue
		}
		// A port that is no longer declared has no route, but can have tunnels when it becomes an identity port.
		if version := fmt.Sprint(r.Version, s.own.Pod.IdentityPorts, s.own.Pod.InvalidIdentityPorts); version != s.tunnelLog.routes {
			s.tunnelLog.routes = version
			s.setTunnelLogLocked(time.Now().Add(tunnelLogTime))
		}
	}
}

func (s *tlsStream) setTunnelLogLocked(until time.Time) {
	p, pod := s.requests.publisher, s.own.Pod.String()
	toggled := until.IsZero() != s.tunnelLog.until.IsZero()
	if s.tunnelLog.until = until; toggled && p.sidecars[pod] > 0 {
		p.publishRuntimeLocked(pod)
	}
}

// expireTunnelLog turns the tunnel log off if it is due. It returns a channel that signals when to call it again, or nil.
func (s *tlsStream) expireTunnelLog() <-chan time.Time {
	s.requests.publisher.mu.Lock()
	defer s.requests.publisher.unlock()
	if left := time.Until(s.tunnelLog.until); left > 0 {
		return time.After(left)
	}
	s.setTunnelLogLocked(time.Time{})
	return nil
}

// logsTunnelsLocked reports whether the sidecar of a pod (NAMESPACE/NAME) must list its open tunnels.
func (p *Publisher) logsTunnelsLocked(pod string) bool {
	for _, s := range p.tlsStreams {
		if !s.tunnelLog.until.IsZero() && s.own.Pod.String() == pod {
			return true
		}
	}
	return false
}

// TLSSidecar returns what is published for the sidecar of the pod with the UID. It returns false if that sidecar is not
// connected.
func (p *Publisher) TLSSidecar(uid string) (resources.SidecarTLS, bool) {
	p.mu.Lock()
	defer p.unlock()
	for _, s := range p.tlsStreams {
		if s.own.Pod.UID == uid {
			return s.own, true
		}
	}
	return resources.SidecarTLS{}, false
}

// ExtendTunnelLog makes the sidecar of the pod with the UID continue to list its open tunnels.
func (p *Publisher) ExtendTunnelLog(uid string) {
	p.mu.Lock()
	defer p.unlock()
	for _, s := range p.tlsStreams {
		if s.own.Pod.UID == uid {
			s.setTunnelLogLocked(time.Now().Add(tunnelLogTime))
			notify.Wake(s.wake)
		}
	}
}
