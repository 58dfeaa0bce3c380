package publish

import (
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds"
)

const (
	// reconnectTime is how long room must stay free before refused names get it, because it may be the room of a client
	// that is reconnecting.
	reconnectTime = 5 * time.Second
	// sizeTime is how long a name that has outgrown its room is assumed to keep its size.
	sizeTime = time.Minute
	// namesPerRetry limits the absent names of a namespace that one retry looks at.
	namesPerRetry = 1 << 10
	// calledPerRetry limits the names of a stream that are retried because of their calls.
	calledPerRetry = 64
)

// Refusal returns a gRPC status error if a limit keeps a cluster from the sidecars of a namespace.
func (p *Publisher) Refusal(namespace, cluster string) error {
	p.mu.Lock()
	defer p.unlock()
	if p.compiler.IsRequested(namespace, clusterID(cluster)) {
		return nil
	}
	for r := range p.requests {
		if _, isRecent := p.refused[r.set.cause]; isRecent && r.client.Namespace == namespace {
			return status.Error(codes.ResourceExhausted, r.set.reason())
		}
	}
	return nil
}

// retryRefusedNames gives streams the absent names that they can have now. Call it once per second.
func (p *Publisher) retryRefusedNames(now time.Time) {
	pushed := map[string][]string{} // by node ID
	seen := map[requester]int{}
	p.mu.Lock()
	for use := range p.uses {
		for _, s := range use.sets {
			n := min(len(s.absent), namesPerRetry-seen[use.requester()])
			seen[use.requester()] += n
			retried := s.retryLocked(now, n)
			switch r := s.holder.(type) {
			case *proxylessRequests:
				r.expireLocked(now)
			case *clusterRequests:
				if len(retried) > 0 {
					id := r.client.Namespace + "/" + r.client.Pod
					pushed[id] = append(pushed[id], namesOf(retried)...)
				}
			}
		}
	}
	p.unlock()
	// A stream without room has dropped its subscriptions to refused names. This also updates its route tables.
	for client, names := range pushed {
		p.o.Server.SubscribeClusters(client, names...)
	}
}

// retryLocked retries the called names and n random others. It returns the names whose resources may have changed.
func (s *nameSet) retryLocked(now time.Time, n int) (retried []xds.ID) {
	p, called := s.publisher, s.takeCalledLocked()
	room := s.lastingRoomLocked(now)
	if len(s.absent) == 0 {
		return nil
	}
	var requested, fitting []xds.ID
	for id, name := range s.absent {
		if n == 0 {
			break
		}
		n--
		switch {
		case name.isDead:
			if p.compiler.HasDestination(p.o.Directory, s.use.namespace, id.Name) {
				requested = append(requested, id)
			}
		case p.compiler.IsRequested(s.use.namespace, id):
			requested = append(requested, id)
		case name.needs > 0 && now.Sub(name.measuredAt) > sizeTime:
			name.needs = 0
		case name.needs < room:
			room -= name.needs
			fitting = append(fitting, id)
		}
	}
	for _, id := range called {
		if name := s.absent[id]; name != nil && name.isDead && !slices.Contains(requested, id) {
			requested = append(requested, id)
		}
	}
	s.admitLocked(requested, intake.NewNames, largeNameBytes, s.holder.takeLocked)
	fitting = slices.DeleteFunc(fitting, s.holder.holdsLocked)
	s.takeOrRefuseLocked(fitting, intake.NewNames, largeNameBytes, s.holder.takeLocked)
	s.explainCalledLocked(called)
	return slices.Concat(s.heldAmongLocked(slices.Concat(requested, fitting)), called)
}

// lastingRoomLocked returns the bytes for refused names, which is 0 unless there has been room for reconnectTime.
func (s *nameSet) lastingRoomLocked(now time.Time) int {
	if s.numRefused == 0 {
		s.roomSince = time.Time{}
		return 0
	}
	room := s.publisher.makeRoomLocked(s.use, intake.NewNames)
	if room.Bytes <= 0 {
		s.reportLocked(room)
		s.roomSince = time.Time{}
		return 0
	}
	s.publisher.refused[s.cause] = now
	if s.roomSince.IsZero() {
		s.roomSince = now
	}
	if now.Sub(s.roomSince) < reconnectTime {
		return 0
	}
	return room.Bytes
}

// takeCalledLocked returns the absent names that have had calls. A lost name takes the place of another.
func (s *nameSet) takeCalledLocked() (called []xds.ID) {
	p := s.publisher
	for _, id := range s.called {
		if s.absent[id] == nil {
			if s.holder.holdsLocked(id) || !p.compiler.HasDestination(p.o.Directory, s.use.namespace, id.Name) {
				continue
			}
			if s.reserveLocked() <= 0 && !s.forgetOneLocked(s.called) && len(s.absent) >= minRefusals {
				continue
			}
			s.rememberLocked(id).isRequested = true
		}
		called = append(called, id)
	}
	s.called = nil
	return called
}

// forgetOneLocked forgets an absent name other than the given ones, and reports whether there was one.
func (s *nameSet) forgetOneLocked(except []xds.ID) bool {
	for id := range s.absent {
		if !slices.Contains(except, id) {
			s.forgetLocked([]xds.ID{id})
			return true
		}
	}
	return false
}

// explainCalledLocked gives placeholders to refused names that have had calls, at the expense of other names.
func (s *nameSet) explainCalledLocked(called []xds.ID) {
	var u xds.Update
	taken := 0
	for _, id := range called {
		if n := s.absent[id]; n != nil && !n.isDead && n.explanation == nil {
			s.explainLocked(id, n, &u)
			taken++
		}
	}
	if taken == 0 {
		return
	}
	for id, n := range s.absent {
		if taken > 0 && s.reserveLocked() <= 0 && n.explanation != nil && !slices.Contains(called, id) {
			s.removeExplanationLocked(n, &u)
			taken--
		}
	}
	s.publisher.publishLocked(u)
}

// markCalledLocked records that calls have found no endpoint in some clusters.
func (s *nameSet) markCalledLocked(clusters []string) {
	for _, name := range clusters {
		id := clusterID(name)
		isWaiting := s.hasLost
		if n := s.absent[id]; n != nil {
			isWaiting = n.explanation == nil
		}
		if isWaiting && len(s.called) < calledPerRetry && !slices.Contains(s.called, id) {
			s.called = append(s.called, id)
		}
	}
}

// markWaitingLocked records that calls to some gRPC services are waiting for their clusters.
func (s *nameSet) markWaitingLocked(services []string) {
	for id, n := range s.absent {
		if len(s.called) == calledPerRetry {
			return
		}
		if n.explanation == nil && slices.Contains(services, clustername.Parse(id.Name).GRPC) {
			s.markCalledLocked([]string{id.Name})
		}
	}
}
