package kernel

import (
	"cmp"
	"errors"

	"github.com/fingerpost/fingerpost/bpf/strict"
)

// PlaintextCallees returns the recent plaintext destinations of local mTLS pods, by pod UID. With an error, the result
// is incomplete.
func (s *Strict) PlaintextCallees() (map[string][]strict.Callee, error) {
	uids := map[uint64]string{}
	for _, r := range s.o.Store.LocalPods(hasTLS) {
		uids[podID(r.UID)] = r.UID
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.filter == nil {
		return nil, errors.New("the strict component is off; see fingerpost status")
	}
	recorded, err := s.filter.Callees()
	callees := map[string][]strict.Callee{}
	for _, c := range recorded {
		if uid, ok := uids[c.Pod]; ok {
			callees[uid] = append(callees[uid], c)
		}
	}
	return callees, cmp.Or(err, s.filter.Check())
}
