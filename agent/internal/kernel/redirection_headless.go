package kernel

import (
	"net/netip"

	"github.com/fingerpost/fingerpost/agent/internal/kernel/bypass"
	"github.com/fingerpost/fingerpost/nodecache"
)

// loadHeadless publishes the members that the previous agent knew. It must precede the listeners, so that no sidecar gets a
// route table without them.
func (l *redirectionLoop) loadHeadless() {
	if err := l.r.headless.Load(l.r.o.StateDir); err != nil {
		l.r.log.Warn("failed to load the pods of headless Services; open connections to deleted pods may lose a call", "error", err)
	}
	l.publisher.PublishHeadless(l.r.headless.TakeChanges())
}

// updateHeadless must precede a write of the destinations. If another pod has taken a departed member's address, it gets a
// new number, so that a call on an old connection cannot reach it.
func (l *redirectionLoop) updateHeadless() {
	r := l.r
	r.headless.SetSeries(r.redirector.Series())
	if l.isWritten {
		r.headless.Update(l.known.TakeHeadless(), false)
	} else {
		r.headless.Update(l.known.Headless(), true)
	}
	r.headless.ForgetDeleted(r.needsDialedPods)
	for _, m := range r.headless.Departed() {
		_, isAssigned := r.redirector.Destination(m.Number)
		pod, isTaken := r.o.Directory.PodViewAt(m.Addr.Addr())
		if !isAssigned || !isTaken || pod.UID == m.Pod {
			continue
		}
		if err := r.redirector.Release(m.Addr); err != nil {
			r.log.Warn("failed to renumber the address of a deleted pod", "address", m.Addr, "error", err)
		}
		l.known.Repeat(m.Addr)
	}
}

// needsDialedPods reports whether the open connections of a deleted headless Service cannot keep its last pods. That is so
// if the name now has a ClusterIP, or if the calls went to the backends of a route.
func (r *Redirection) needsDialedPods(name nodecache.Name) bool {
	if service := r.o.Directory.Service(name); service != nil {
		return !service.Headless
	}
	return len(r.o.Directory.RoutesOf(name)) > 0
}

// publishHeadless must follow a write of the destinations.
func (l *redirectionLoop) publishHeadless() {
	l.r.headless.SetNumbers(l.r.redirector.Number)
	l.publisher.PublishHeadless(l.r.headless.TakeChanges())
}

// expireHeadless forgets the departed members without connections, and returns the addresses of all others.
func (r *Redirection) expireHeadless() (inUse map[netip.Addr]bool) {
	var numbers []netip.Addr
	for _, m := range r.headless.Departed() {
		numbers = append(numbers, m.Number)
	}
	used, err := r.redirector.TakeUsed(numbers)
	if err != nil {
		r.log.Warn("failed to find the connections to deleted pods of headless Services", "error", err)
	} else {
		r.headless.Expire(used)
	}
	return r.headless.Addrs()
}

// noteHandshake proxies a pod's connections to a member again, because one that was not proxied has reached its server.
func (r *Redirection) noteHandshake(s bypass.Sighting) {
	var err error
	r.mu.RLock()
	if r.redirector != nil {
		err = r.redirector.ForgetFailure(s.Network, s.Dialed)
	}
	r.mu.RUnlock()
	if err != nil {
		r.log.Warn("failed to resume the redirection to a pod", "address", s.Dialed, "error", err)
	}
}
