package strict

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"
)

// Pod is a pod that uses mTLS.
type Pod struct {
	// ID identifies the pod in [Caller]. It must be stable across agent restarts.
	ID uint64
	// Network is the pod's network namespace cookie. If it is 0, the pod is matched only by address, and a later pod
	// that reuses the address is mistaken for it.
	Network uint64
	// Addrs must not overlap with the addresses of any other Pod.
	Addrs []netip.Addr
	// Strict drops plaintext packets in both directions, and Protected only those of inbound connections. With neither,
	// callers are only recorded.
	Strict, Protected bool
	// OpenPorts accept every connection, and their callers are not recorded.
	OpenPorts []uint16
}

func (p *Pod) entry() programPod {
	e := programPod{Id: p.ID, Network: p.Network}
	if p.Strict {
		e.Strict = 1
	} else if p.Protected {
		e.IsProtected = 1
	}
	return e
}

// Add adds or updates pods without removing any. After an error, the next call completes the update.
func (f *Filter) Add(pods []Pod) error { return f.write(pods, false) }

// Set is like [Filter.Add], but also removes all other pods, addresses and ports.
func (f *Filter) Set(pods []Pod) error {
	if err := f.write(pods, true); err != nil || !f.unpinned {
		return err
	}
	return f.replacePinned()
}

func (f *Filter) write(pods []Pod, prune bool) error {
	networks, addresses, ports := map[uint64]programPod{}, map[programAddress]programPod{}, map[programPort]uint8{}
	for _, p := range pods {
		if p.Network != 0 {
			networks[p.Network] = p.entry()
		}
		for _, addr := range p.Addrs {
			addresses[programAddress{Bytes: addr.As16()}] = p.entry()
		}
		for _, port := range p.OpenPorts {
			ports[programPort{Pod: p.ID, Port: uint32(port)}] = 1
		}
	}
	// Open a pod's ports before the programs can match the pod, and close them only after the pod is removed.
	err := cmp.Or(f.openPorts.put(ports), f.networks.put(networks), f.addresses.put(addresses))
	if prune {
		err = cmp.Or(err, f.addresses.prune(addresses), f.networks.prune(networks), f.openPorts.prune(ports))
	}
	if err != nil {
		return fmt.Errorf("failed to write mTLS pods to the eBPF maps: %w", err)
	}
	return nil
}

// IsStrict reports whether the kernel currently treats the pod as strict, regardless of p.Strict.
func (f *Filter) IsStrict(p Pod) bool {
	p.Strict = true
	return f.has(p)
}

// IsProtected reports whether the kernel currently drops only the pod's inbound plaintext, regardless of p's mode.
func (f *Filter) IsProtected(p Pod) bool {
	p.Strict = false
	p.Protected = true
	return f.has(p)
}

func (f *Filter) has(p Pod) bool {
	if p.Network != 0 {
		return f.networks.entries[p.Network] == p.entry()
	}
	for _, addr := range p.Addrs {
		if f.addresses.entries[programAddress{Bytes: addr.As16()}] != p.entry() {
			return false
		}
	}
	return len(p.Addrs) > 0
}

// AddrsAndPorts returns the addresses and open ports that the kernel has for the pod with the given ID, in no particular
// order. An earlier process may have written them.
func (f *Filter) AddrsAndPorts(id uint64) (addrs []netip.Addr, openPorts []uint16) {
	for addr, pod := range f.addresses.entries {
		if pod.Id == id {
			addrs = append(addrs, addr.addr())
		}
	}
	for port := range f.openPorts.entries {
		if port.Pod == id {
			openPorts = append(openPorts, uint16(port.Port))
		}
	}
	return addrs, openPorts
}

// table is an eBPF map with an in-memory copy, so that only changes cost a system call.
type table[K, V comparable] struct {
	kernel  *ebpf.Map
	entries map[K]V
}

func (t *table[K, V]) read(m *ebpf.Map) error {
	t.kernel, t.entries = m, map[K]V{}
	var key K
	var value V
	it := m.Iterate()
	for it.Next(&key, &value) {
		t.entries[key] = value
	}
	return it.Err()
}

// put writes all changed entries, continuing after errors, and returns the last error.
func (t *table[K, V]) put(entries map[K]V) (failed error) {
	for key, value := range entries {
		if old, ok := t.entries[key]; ok && old == value {
			continue
		}
		if err := t.kernel.Put(key, value); err != nil {
			failed = err
			continue
		}
		t.entries[key] = value
	}
	return failed
}

// prune deletes the entries whose keys are not in keep.
func (t *table[K, V]) prune(keep map[K]V) error {
	for key := range t.entries {
		if _, ok := keep[key]; ok {
			continue
		}
		if err := t.kernel.Delete(key); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return err
		}
		delete(t.entries, key)
	}
	return nil
}
