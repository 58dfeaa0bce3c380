package kernel

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/nodecache"
)

// PlaintextCaller is an address that has connected or sent data without TLS to a port of a pod with TLS. Strict mode
// refuses it, or would.
type PlaintextCaller struct {
	Pod     *nodecache.Pod
	Port    uint16
	From    netip.Addr // as the pod sees it: an address of a node if the connection was masqueraded
	Last    time.Time
	Refused bool // at that time
}

// PlaintextCallers returns the most recent callers of this node's pods, 8,192 at most, sorted by pod, port and
// address. It returns none while the part is off.
func (s *Strict) PlaintextCallers() []PlaintextCaller {
	var recorded []strict.Caller
	var err error
	s.mu.Lock()
	if s.filter != nil {
		recorded, err = s.filter.Callers()
	}
	s.mu.Unlock()
	if err != nil {
		s.log.Warn("plaintext callers are not known", "error", err)
	}
	pods := map[uint64]*nodecache.Pod{}
	for _, r := range s.o.Store.LocalPods(hasTLS) {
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
