package kernel

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/nodecache"
)

// PlaintextCaller is an address that connected or sent data in plaintext to a port of an mTLS pod. Strict mode blocks
// such traffic, or would if it were enabled.
type PlaintextCaller struct {
	Pod     *nodecache.Pod
	Port    uint16
	From    netip.Addr // as seen by the pod: a node address if the connection was masqueraded
	Last    time.Time
	Refused bool // the last packet was dropped
}

// PlaintextCallers returns up to 8,192 recent plaintext callers of local pods, sorted by pod, port and address. It
// returns nil while the component is off.
func (s *Strict) PlaintextCallers() []PlaintextCaller {
	return s.callersOf(s.o.Store.LocalPods(hasTLS))
}

// FormerPlaintextCallers is like [Strict.PlaintextCallers], for the deleted pods that the store remembers.
func (s *Strict) FormerPlaintextCallers() []PlaintextCaller {
	pods := s.o.Store.FormerPods(func(r *kube.Record) bool { return r.Node == s.o.Node && r.TLS != nodecache.TLSDisabled })
	return s.callersOf(pods)
}

// DroppedInbound returns the number of inbound packets that strict mode has dropped, or 0 while the component is off.
func (s *Strict) DroppedInbound() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.filter == nil {
		return 0
	}
	inbound, _, _ := s.filter.Dropped() // 0 on error
	return inbound
}

// WaitFiltering waits until the node has mTLS pods. It returns false if ctx is canceled.
func (s *Strict) WaitFiltering(ctx context.Context) bool { return s.filtering.Wait(ctx) }

func (s *Strict) callersOf(records []*kube.Record) []PlaintextCaller {
	var recorded []strict.Caller
	var err error
	s.mu.Lock()
	if s.filter != nil {
		recorded, err = s.filter.Callers()
	}
	s.mu.Unlock()
	if err != nil {
		s.log.Warn("failed to read plaintext callers", "error", err)
	}
	pods := map[uint64]*nodecache.Pod{}
	for _, r := range records {
		pods[podID(r.UID)] = &r.Pod
	}
	var callers []PlaintextCaller
	for _, c := range recorded {
		if pod := pods[c.Pod]; pod != nil && !slices.Contains(pod.PlaintextPorts, c.Port) {
			callers = append(callers, PlaintextCaller{Pod: pod, Port: c.Port, From: c.From, Last: c.Last, Refused: c.Refused})
		}
	}
	slices.SortFunc(callers, func(a, b PlaintextCaller) int {
		return cmp.Or(cmp.Compare(a.Pod.Namespace, b.Pod.Namespace), cmp.Compare(a.Pod.Name, b.Pod.Name), cmp.Compare(a.Port, b.Port), a.From.Compare(b.From))
	})
	return callers
}
