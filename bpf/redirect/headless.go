package redirect

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"
)

// failedPodKey is the key of failed_pods in redirect.c.
type failedPodKey struct {
	Network uint64
	Number  [4]byte
	_       uint32
}

// hasFailed reports whether the sidecar in a network namespace has given up on a destination.
func (r *Redirector) hasFailed(cookie uint64, to netip.AddrPort) bool {
	number, ok := r.numbers.Number(to)
	return ok && lookUp[uint64](r.maps[redirectMapFailedPods], failedPodKey{Network: cookie, Number: number.As4()}) != 0
}

// ForgetFailure proxies the connections from a network namespace to the pod of a headless Service again, after its sidecar
// has failed to reach that pod.
func (r *Redirector) ForgetFailure(cookie uint64, to netip.AddrPort) error {
	m := r.maps[redirectMapFailedPods]
	number, ok := r.numbers.Number(to)
	if m == nil || !ok {
		return nil
	}
	return deleteKey(m, failedPodKey{Network: cookie, Number: number.As4()})
}

// Release removes a destination with its number, so that new connections to it can be told from those that are open.
func (r *Redirector) Release(to netip.AddrPort) error {
	r.setting.Lock()
	defer r.setting.Unlock()
	return r.numbers.Release(to)
}

// TakeUsed returns those of the numbers on which a proxied connection has carried data since the last call, if that call
// listed them too. Adopted programs report none.
func (r *Redirector) TakeUsed(numbers []netip.Addr) (used map[netip.Addr]bool, err error) {
	m := r.maps[redirectMapWatchedNumbers]
	if m == nil {
		return nil, nil // the map is not pinned
	}
	r.setting.Lock()
	defer r.setting.Unlock()
	used = map[netip.Addr]bool{}
	for _, number := range r.watched {
		var isUsed uint64
		err = m.Lookup(number.As4(), &isUsed)
		if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return nil, fmt.Errorf("failed to read the use of number %s: %w", number, err)
		}
		used[number] = used[number] || isUsed != 0
		if err := deleteKey(m, number.As4()); err != nil {
			return nil, fmt.Errorf("failed to stop watching number %s: %w", number, err)
		}
	}
	r.watched = numbers[:min(len(numbers), int(m.MaxEntries()))]
	for _, number := range r.watched {
		if err := m.Put(number.As4(), uint64(0)); err != nil {
			return nil, fmt.Errorf("failed to watch number %s: %w", number, err)
		}
	}
	return used, nil
}
