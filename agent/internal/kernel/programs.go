package kernel

import (
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/bpf/identity"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

// Programs is the kernel as [Redirection] and [Strict] use it. The security model test replaces it, so that it can run
// them in virtual time.
type Programs interface {
	OpenRedirector(redirect.Options) (Redirector, error)
	OpenFilter(cgroupDir, redirectDir string) (Filter, error)
	VerifyFilter() error
	RemoveFilter(redirectDir string) error
	AssignedAddrs() (map[netip.Addr]bool, error)
}

// Redirector has the methods of [redirect.Redirector].
type Redirector interface {
	Allow(cookie uint64, exempt uint32) error
	Allowed() (map[uint64]uint32, error)
	Cgroup() string
	Check() error
	Close()
	Connections(cookie uint64) (n uint64, ok bool)
	Counters() (map[string]uint64, error)
	Destination(loopback netip.Addr) (netip.AddrPort, bool)
	Forget(cookie uint64) error
	ForgetFailure(cookie uint64, to netip.AddrPort) error
	IsDeletedService(to netip.AddrPort) bool
	Number(to netip.AddrPort) (netip.Addr, bool)
	Path(cookie uint64, to netip.AddrPort) redirection.Path
	Recreated() int
	Refuses(to netip.AddrPort) bool
	Release(to netip.AddrPort) error
	RemoveTLS(cookie uint64) error
	Renew() error
	Renumbered() bool
	Replaced() bool
	Reset(exists func(netip.Addr) bool) error
	Rule(to netip.AddrPort) redirection.Rule
	Series() uint32
	SetDetected(cookie uint64, destinations []netip.AddrPort) error
	SetRefused(list []netip.AddrPort, ttl time.Duration) error
	SetSidecar(cookie uint64, s redirection.Sidecar) error
	SetTLS(cookie uint64, pod redirect.TLSPod) error
	TakeUsed(numbers []netip.Addr) (map[netip.Addr]bool, error)
	TLSPods() (map[uint64]redirect.TLSPod, error)
	UpdateRules(redirection.Changes) (numbering.Result, error)
}

// Filter has the methods of [strict.Filter].
type Filter interface {
	Add([]strict.Pod) error
	AddrsAndPorts(id uint64) (addrs []netip.Addr, openPorts []uint16)
	Callees() ([]strict.Callee, error)
	Callers() ([]strict.Caller, error)
	Check() error
	Close()
	Dropped() (inbound, outbound uint64, err error)
	IsProtected(strict.Pod) bool
	IsStrict(strict.Pod) bool
	RemoveCallees([]strict.Callee) error
	Set([]strict.Pod) error
	TakeBlocked() ([]reset.Connection, error)
}

func (o *Options) programs() Programs {
	if o.Programs != nil {
		return o.Programs
	}
	return bpfPrograms{}
}

// bpfPrograms is the real kernel. After an error, it returns a nil interface rather than a nil pointer.
type bpfPrograms struct{}

func (bpfPrograms) OpenRedirector(o redirect.Options) (Redirector, error) {
	r, err := redirect.Open(o)
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (bpfPrograms) OpenFilter(cgroupDir, redirectDir string) (Filter, error) {
	f, err := strict.Open(cgroupDir, redirectDir)
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (bpfPrograms) VerifyFilter() error                         { return strict.Verify() }
func (bpfPrograms) RemoveFilter(redirectDir string) error       { return strict.Remove(redirectDir) }
func (bpfPrograms) AssignedAddrs() (map[netip.Addr]bool, error) { return identity.AssignedAddrs() }
