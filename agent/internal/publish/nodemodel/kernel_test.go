//go:build integration

package nodemodel_test

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

// kernelMaps stands in for the pinned eBPF maps, which outlive agents, and for the inbound rules of bpf/strict/strict.c.
// It implements [kernel.Programs].
type kernelMaps struct {
	series    uint32 // 0 saves compiling the listeners and routes for redirected calls
	numbers   *numbering.Table
	writes    atomic.Int64 // by numbers
	writeTime atomic.Int64 // of each of these, in nanoseconds

	// mu guards the fields below.
	mu         sync.Mutex
	assigned   map[netip.Addr]bool // the addresses of the sandboxes
	redirected map[uint64]uint32
	marks      map[uint64]redirect.TLSPod
	numbered   map[uint32]netip.AddrPort
	rules      map[netip.AddrPort]redirection.Rule
	filter     *filter // nil while the programs are detached
}

var realMaps = numbering.Limits{InUse: 1 << 16, Numbers: 1 << 17, Grace: 24 * time.Hour}

func newKernelMaps(limits numbering.Limits) *kernelMaps {
	k := &kernelMaps{
		assigned:   map[netip.Addr]bool{},
		redirected: map[uint64]uint32{},
		marks:      map[uint64]redirect.TLSPod{},
		numbered:   map[uint32]netip.AddrPort{},
		rules:      map[netip.AddrPort]redirection.Rule{},
	}
	k.numbers = numbering.New(k, limits, nil, 0)
	return k
}

func (k *kernelMaps) write(f func()) error {
	k.writes.Add(1)
	time.Sleep(time.Duration(k.writeTime.Load()))
	return k.locked(f)
}

func (k *kernelMaps) PutNext(uint32) error { return k.write(func() {}) }
func (k *kernelMaps) DeleteNumber(number uint32) error {
	return k.write(func() { delete(k.numbered, number) })
}

func (k *kernelMaps) PutNumber(to netip.AddrPort, e numbering.Entry) error {
	return k.write(func() { k.numbered[e.Number] = to })
}

func (k *kernelMaps) PutRule(to netip.AddrPort, _ uint32, rule redirection.Rule) error {
	return k.write(func() { k.rules[to] = rule })
}

// destinations returns the rule of each address that has a number.
func (k *kernelMaps) destinations() map[string]redirection.Rule {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := map[string]redirection.Rule{}
	for _, to := range k.numbered {
		all[to.String()] = k.rules[to]
	}
	return all
}

func (k *kernelMaps) locked(f func()) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	f()
	return nil
}

func (k *kernelMaps) assign(addr netip.Addr)  { _ = k.locked(func() { k.assigned[addr] = true }) }
func (k *kernelMaps) release(addr netip.Addr) { _ = k.locked(func() { delete(k.assigned, addr) }) }

func (k *kernelMaps) AssignedAddrs() (map[netip.Addr]bool, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.assigned), nil
}

// listener is an application's socket. Only the programs that were attached when it was opened know its namespace.
type listener struct {
	network  uint64
	taggedBy *filter
}

func (k *kernelMaps) listen(network uint64) listener {
	k.mu.Lock()
	defer k.mu.Unlock()
	return listener{network, k.filter}
}

// drops reports whether the programs drop a plaintext connection from another pod.
func (k *kernelMaps) drops(l listener, addr netip.Addr, port uint16) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	f := k.filter
	if f == nil {
		return false
	}
	if l.taggedBy != f {
		l.network = 0
	}
	pod, ok := f.networks[l.network]
	if !ok {
		pod, ok = f.addresses[addr]
		ok = ok && (l.network == 0 || pod.network == 0)
	}
	return ok && (pod.strict || pod.protected) && !slices.Contains(f.openPorts[pod.id], port)
}

// alwaysRedirects reports whether a namespace's connections go to its sidecar even while it or the agent is down.
func (k *kernelMaps) alwaysRedirects(network uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, isRedirected := k.redirected[network]
	return isRedirected && k.marks[network].Strict
}

func (k *kernelMaps) VerifyFilter() error       { return nil }
func (k *kernelMaps) RemoveFilter(string) error { return k.locked(func() { k.filter = nil }) }

func (k *kernelMaps) OpenFilter(_, _ string) (kernel.Filter, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.filter == nil {
		k.filter = &filter{k: k}
		k.filter.clear()
	}
	return k.filter, nil
}

func (k *kernelMaps) OpenRedirector(redirect.Options) (kernel.Redirector, error) {
	return redirector{k: k}, nil
}

// filter has the maps of [strict.Filter]. k.mu guards them.
type filter struct {
	kernel.Filter // nil: the methods for metrics and status are not called
	k             *kernelMaps
	networks      map[uint64]entry
	addresses     map[netip.Addr]entry
	openPorts     map[uint64][]uint16
}

type entry struct {
	id, network       uint64
	strict, protected bool
}

func (f *filter) clear() {
	f.networks, f.addresses, f.openPorts = map[uint64]entry{}, map[netip.Addr]entry{}, map[uint64][]uint16{}
}

func (f *filter) add(pods []strict.Pod) {
	for _, p := range pods {
		e := entry{p.ID, p.Network, p.Strict, p.Protected && !p.Strict}
		if p.Network != 0 {
			f.networks[p.Network] = e
		}
		for _, addr := range p.Addrs {
			f.addresses[addr] = e
		}
		f.openPorts[p.ID] = slices.Compact(slices.Sorted(slices.Values(p.OpenPorts)))
	}
}

func (f *filter) Add(pods []strict.Pod) error { return f.k.locked(func() { f.add(pods) }) }
func (f *filter) Set(pods []strict.Pod) error { return f.k.locked(func() { f.clear(); f.add(pods) }) }

func (f *filter) IsStrict(p strict.Pod) bool {
	return f.has(p, entry{id: p.ID, network: p.Network, strict: true})
}

func (f *filter) IsProtected(p strict.Pod) bool {
	return f.has(p, entry{id: p.ID, network: p.Network, protected: true})
}

func (f *filter) has(p strict.Pod, want entry) bool {
	f.k.mu.Lock()
	defer f.k.mu.Unlock()
	if p.Network != 0 {
		return f.networks[p.Network] == want
	}
	return len(p.Addrs) > 0 && !slices.ContainsFunc(p.Addrs, func(a netip.Addr) bool { return f.addresses[a] != want })
}

func (f *filter) AddrsAndPorts(id uint64) (addrs []netip.Addr, openPorts []uint16) {
	f.k.mu.Lock()
	defer f.k.mu.Unlock()
	for addr, e := range f.addresses {
		if e.id == id {
			addrs = append(addrs, addr)
		}
	}
	return addrs, slices.Clone(f.openPorts[id])
}

func (*filter) TakeBlocked() ([]reset.Connection, error) { return nil, nil }
func (*filter) Check() error                             { return nil }
func (*filter) Close()                                   {}

// redirector keeps the pods of a [redirect.Redirector], from which a new agent learns their network namespaces.
type redirector struct {
	kernel.Redirector // nil: the methods for metrics and status are not called
	k                 *kernelMaps
}

func (r redirector) Allow(network uint64, user uint32) error {
	return r.k.locked(func() { r.k.redirected[network] = user })
}

func (r redirector) Forget(network uint64) error {
	return r.k.locked(func() { delete(r.k.redirected, network) })
}

func (r redirector) Allowed() (map[uint64]uint32, error) {
	r.k.mu.Lock()
	defer r.k.mu.Unlock()
	return maps.Clone(r.k.redirected), nil
}

func (r redirector) SetTLS(network uint64, pod redirect.TLSPod) error {
	return r.k.locked(func() { r.k.marks[network] = pod })
}

func (r redirector) RemoveTLS(network uint64) error {
	return r.k.locked(func() { delete(r.k.marks, network) })
}

func (r redirector) TLSPods() (map[uint64]redirect.TLSPod, error) {
	r.k.mu.Lock()
	defer r.k.mu.Unlock()
	return maps.Clone(r.k.marks), nil
}

func (redirector) SetRefused([]netip.AddrPort, time.Duration) error { return nil }

func (redirector) ForgetFailure(uint64, netip.AddrPort) error         { return nil }
func (redirector) TakeUsed([]netip.Addr) (map[netip.Addr]bool, error) { return nil, nil }
func (r redirector) Release(to netip.AddrPort) error                  { return r.k.numbers.Release(to) }

func (r redirector) UpdateRules(changes redirection.Changes) (numbering.Result, error) {
	return r.k.numbers.Update(changes, time.Since(time.Unix(0, 0)))
}

func (r redirector) Reset(exists func(netip.Addr) bool) error { return r.k.numbers.MarkGone(exists) }
func (r redirector) IsDeletedService(to netip.AddrPort) bool  { return r.k.numbers.IsDeletedService(to) }

func (r redirector) Number(to netip.AddrPort) (netip.Addr, bool) { return r.k.numbers.Number(to) }
func (r redirector) Destination(number netip.Addr) (netip.AddrPort, bool) {
	return r.k.numbers.Destination(number)
}

func (redirector) SetSidecar(uint64, redirection.Sidecar) error { return nil }
func (redirector) SetDetected(uint64, []netip.AddrPort) error   { return nil }
func (r redirector) Rule(to netip.AddrPort) redirection.Rule    { return r.k.numbers.Rule(to) }
func (redirector) Renew() error                                 { return nil }
func (redirector) Check() error                                 { return nil }
func (redirector) Close()                                       {}
func (redirector) Cgroup() string                               { return "" }
func (r redirector) Series() uint32                             { return r.k.series }
func (redirector) Recreated() int                               { return 0 }
func (redirector) Replaced() bool                               { return false }
func (redirector) Renumbered() bool                             { return false }
