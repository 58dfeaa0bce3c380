package kernel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
)

const (
	// maxPlaintextPorts limits the plaintext ports per pod, so that one pod cannot fill the eBPF map.
	maxPlaintextPorts = 100
	// retryInterval is the delay before a failed Sync is retried.
	retryInterval = time.Second
	// Polling of the blocked-connections map backs off while the map is empty. Most connections are blocked right after
	// their pod becomes strict; an idle connection is blocked when it next sends data.
	minBlockedInterval, maxBlockedInterval = 100 * time.Millisecond, 2 * time.Second
)

// Reasons why this agent does not control the programs. Another agent's programs may still be running.
var (
	errStarting     = errors.New("the agent is starting")
	errAnotherAgent = errors.New("another agent has taken over this node")
)

var errNeedsRedirect = errors.New("redirection is required")

// Strict makes the kernel block plaintext traffic to and from local strict pods, and to protected pods. It keeps all mTLS
// pods redirected while no agent is running. It depends on [Redirection], whose pin directory and lock it shares.
//
//	pod gets an address ─▶ Sync ──────▶ the kernel matches the pod by address
//	sidecar connects ────▶ AddClient ─▶ and by network namespace, before the application starts
//	pod is deleted ──────▶ Sync ──────▶ the pod is removed; one that refuses plaintext, once its sandbox no longer exists
//
// After the last pod, the programs are detached.
//
// All methods are safe for concurrent use.
type Strict struct {
	// Set at creation, read-only.
	o           Options
	log         *slog.Logger
	stages      *syncstate.Stages
	redirection *Redirection // nil if disabled

	changed   notify.Signal // see Changed
	filtering notify.Flag   // the filter was open after the last Sync

	// mu guards the fields below.
	mu         sync.Mutex
	networks   podNetworks
	pods       []strict.Pod // as of the last Sync; a pod's earlier namespaces are further entries at the end
	deleted    deletedPods
	redirector Redirector                 // the redirector that marks and filter belong to
	marks      map[uint64]redirect.TLSPod // copy of the redirector's mTLS pods, by cookie
	filter     Filter                     // nil: not open
	removed    bool                       // no programs are pinned
	checkedAt  time.Time                  // when the filter was last opened or checked
	openErr    error                      // result of the last attempt to open the filter
	verifyErr  error                      // result of test-loading the programs
	err        error                      // result of the last Sync
}

// NewStrict returns a Strict that is inactive until the source has synced. It is off if redirection is nil.
func NewStrict(o Options, stages *syncstate.Stages, redirection *Redirection) *Strict {
	s := &Strict{
		o: o, log: o.Logger.With("part", health.Strict), stages: stages, redirection: redirection,
		networks: podNetworks{}, deleted: newDeletedPods(),
	}
	s.Sync()
	return s
}

// podID derives a pod's eBPF map ID from its UID. IDs are stored in pinned maps, so the derivation must not change.
func podID(uid string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(uid))
	return h.Sum64()
}

// hasTLS reports whether a pod uses mTLS and may currently have its own network namespace.
func hasTLS(r *kube.Record) bool {
	return r.TLS != nodecache.TLSDisabled && !r.HostNetwork && !hasExited(r)
}

// AddClient applies the mTLS mode of a client's pod. It is called for each new stream, before the first response.
// During a handover it waits up to handoverTimeout for this agent to take over the programs.
func (s *Strict) AddClient(node *corev3.Node, caller ads.Caller) {
	namespace, name, _ := strings.Cut(node.GetId(), "/")
	pod := s.o.Store.Pod(namespace, name)
	if s.redirection == nil || pod == nil {
		return
	}
	isIdentified := caller.Pod != "" && caller.Network != 0
	if !hasTLS(pod) {
		if isIdentified {
			s.releaseNetwork(podID(pod.UID), caller.Network)
		}
		return
	}
	s.redirection.waitForHandover()
	if isIdentified {
		s.mu.Lock()
		s.networks.add(podID(pod.UID), caller.Network)
		s.mu.Unlock()
	}
	s.Sync()
}

// releaseNetwork keeps the namespace of a pod without mTLS from staying with another pod, for which it was mistaken.
func (s *Strict) releaseNetwork(owner, network uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.networks.stopKeeping(owner, network)
}

// Run applies pod changes and resets blocked connections until ctx is canceled. The programs stay attached afterwards.
func (s *Strict) Run(ctx context.Context) {
	if s.redirection == nil {
		return
	}
	var running sync.WaitGroup
	defer running.Wait()
	if !s.tryVerify() {
		running.Go(func() { retryUntil(ctx, s.tryVerify) }) // the next Sync reports the result
	}
	running.Go(func() { s.resetBlocked(ctx) })
	listed, caughtUp := s.stages.Listed(), s.stages.CaughtUp()
	for ctx.Err() == nil {
		podsChanged, redirectionChanged := s.o.Store.LocalChanged(), s.redirection.changed.Changed()
		s.releaseDeleted()
		s.Sync()
		select {
		case <-podsChanged:
		case <-redirectionChanged:
		case <-listed:
			listed = nil
		case <-caughtUp:
			caughtUp = nil
		case <-time.After(s.untilResync()):
		case <-ctx.Done():
		}
	}
}

// tryVerify reports whether the programs load. They are not attached until the first mTLS pod appears, which is too late
// to learn of a failure.
func (s *Strict) tryVerify() bool {
	err := s.o.programs().VerifyFilter()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.verifyErr = err
	return err == nil
}

// resetBlocked resets the connections whose packets the filter drops, until ctx is canceled.
func (s *Strict) resetBlocked(ctx context.Context) {
	resetter := blockedResetter{log: s.log}
	defer resetter.close()
	for interval := minBlockedInterval; s.filtering.Wait(ctx); {
		podsChanged := s.o.Store.LocalChanged()
		if blocked := s.takeBlocked(); len(blocked) > 0 {
			resetter.reset(blocked)
			interval = minBlockedInterval
		}
		select {
		case <-time.After(interval):
			interval = min(interval*3/2, maxBlockedInterval)
		case <-podsChanged:
			interval = minBlockedInterval
		case <-ctx.Done():
			return
		}
	}
}

// untilResync returns the delay until the next periodic Sync, which retries a failure, releases deleted pods, or checks
// that the programs are still attached.
func (s *Strict) untilResync() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.err != nil:
		return retryInterval
	case len(s.deleted.held) > 0:
		return max(s.deleted.untilCheck(), retryInterval)
	case s.filter == nil:
		return checkInterval
	}
	return max(time.Until(s.checkedAt.Add(checkInterval)), retryInterval)
}

// Changed returns a channel that is closed after the next [Strict.Sync].
func (s *Strict) Changed() <-chan struct{} { return s.changed.Changed() }

// Close closes this process's file descriptors. Call it after Run has returned.
func (s *Strict) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeFilterLocked()
}

func (s *Strict) closeFilterLocked() {
	if s.filter != nil {
		s.filter.Close()
	}
	s.filter, s.openErr, s.checkedAt = nil, nil, time.Time{}
}

// Sync writes the local pods to the kernel. No pod gets a weaker mode until the source is up to date and has loaded the
// namespaces and policies, because the agent may know less than its predecessor before then.
func (s *Strict) Sync() {
	s.mu.Lock()
	err := s.syncLocked()
	s.err = err
	state := health.OK
	switch {
	case errors.Is(err, errAnotherAgent):
		state = health.ByOtherAgent
	case errors.Is(err, errStarting):
		state = health.Off(health.Starting, err.Error())
	case errors.Is(err, errNeedsRedirect):
		state = health.Off(health.Dependency, err.Error())
	case err != nil:
		state = health.Failed(err)
	case len(s.pods) == 0:
		state = health.On("", "no mTLS pods")
	}
	warn := s.o.Health.Set(health.Strict, state) && len(s.pods) > 0
	s.filtering.Set(s.filter != nil)
	s.mu.Unlock()
	s.changed.Notify()
	if warn && state.IsOff() && state.Reason != health.Starting {
		s.log.Warn("strict mode is not enforced", "error", err)
	}
}

func (s *Strict) syncLocked() error {
	r := s.redirection
	if r == nil {
		return fmt.Errorf("%w but disabled (--redirect, --identity)", errNeedsRedirect)
	}
	// Check the stages first, so that the pods are at least as recent as these flags.
	listed := s.stages.Listed().IsReached()
	current := s.stages.KnowsPodsAndNamespaces()
	knowsPolicies := s.o.Store.Policies().IsKnown()
	s.pods, s.deleted.held = s.listPods(), nil
	if len(s.pods) > 0 && !knowsPolicies {
		current = false
	}

	r.mu.RLock() // keeps the redirector open, which holds the lock on the pins
	defer r.mu.RUnlock()
	if err := s.setRedirectorLocked(r.redirector); err != nil {
		return err
	}
	switch {
	case r.offReason == reasonStarting, !listed:
		return errStarting
	case r.offReason != "":
		return fmt.Errorf("%w but unavailable (%w)", errNeedsRedirect, r.err)
	case r.redirector == nil:
		return errAnotherAgent
	}
	if current {
		s.deleted.held = s.listDeletedLocked()
		s.pods = append(s.pods, s.deleted.held...)
	}
	s.setNetworksLocked(current)
	return cmp.Or(s.updateMarksLocked(current), s.updateFilterLocked(current))
}

// listPods returns the local mTLS pods, with Network unset.
func (s *Strict) listPods() []strict.Pod {
	records := s.o.Store.LocalPods(hasTLS)
	// If several terminating pods share an address, the newest wins.
	slices.SortFunc(records, func(a, b *kube.Record) int { return cmp.Or(b.Created.Compare(a.Created), cmp.Compare(a.UID, b.UID)) })
	var pods []strict.Pod
	taken := map[netip.Addr]bool{}
	for _, r := range records {
		pod := strict.Pod{ID: podID(r.UID), Strict: r.TLS == nodecache.TLSStrict, Protected: r.TLS == nodecache.TLSProtected}
		pod.OpenPorts = append([]uint16{mtls.Port}, r.PlaintextPorts[:min(len(r.PlaintextPorts), maxPlaintextPorts)]...)
		for _, addr := range append([]netip.Addr{r.Addr}, r.More...) {
			if !addr.IsValid() || taken[addr] {
				continue
			}
			if at := s.o.Store.At(addr); at == nil || at.UID == r.UID {
				pod.Addrs, taken[addr] = append(pod.Addrs, addr), true
			}
		}
		pods = append(pods, pod)
	}
	return pods
}

// setRedirectorLocked reloads the state when the redirector changes, since another agent may have modified the maps.
func (s *Strict) setRedirectorLocked(r Redirector) (err error) {
	if r == s.redirector {
		return nil
	}
	s.closeFilterLocked()
	if r != nil {
		if s.marks, err = r.TLSPods(); err != nil {
			return err
		}
		s.networks.restore(s.marks)
	}
	s.redirector, s.removed = r, false
	return nil
}

// setNetworksLocked fills in each pod's network namespaces and removes the entries of deleted pods.
func (s *Strict) setNetworksLocked(current bool) {
	exists := map[uint64]bool{}
	for i, pod := range s.pods {
		s.pods[i].Network, exists[pod.ID] = s.networks[pod.ID].latest, true
		for _, network := range s.networks[pod.ID].earlier() {
			earlier := pod
			earlier.Network = network
			earlier.Addrs = nil
			s.pods = append(s.pods, earlier)
		}
	}
	if current {
		maps.DeleteFunc(s.networks, func(id uint64, _ networks) bool { return !exists[id] })
	}
}

// updateMarksLocked updates the redirector's set of mTLS pods.
func (s *Strict) updateMarksLocked(current bool) error {
	for network, mark := range s.marks {
		if !s.networks.hasMark(network, mark) {
			if err := s.redirector.RemoveTLS(network); err != nil {
				return err
			}
			delete(s.marks, network)
		}
	}
	for _, pod := range s.pods {
		before := s.marks[pod.Network]
		mark := redirect.TLSPod{
			ID:        s.networks.markID(pod.ID, pod.Network),
			Strict:    pod.Strict || before.Strict && !current,
			Protected: pod.Protected || before.Protected && !current,
		}
		if pod.Network != 0 && mark != before {
			if err := s.redirector.SetTLS(pod.Network, mark); err != nil {
				return err
			}
			s.marks[pod.Network] = mark
		}
	}
	return nil
}

// openFilterLocked opens the filter, or reopens it if its programs were detached. It does so at most once per
// checkInterval.
func (s *Strict) openFilterLocked() {
	if time.Since(s.checkedAt) > checkInterval {
		if s.filter == nil || s.filter.Check() != nil {
			s.closeFilterLocked()
			s.filter, s.openErr = s.o.programs().OpenFilter(s.redirector.Cgroup(), s.redirection.dir)
		}
		s.checkedAt, s.removed = time.Now(), false
	}
}

// updateFilterLocked writes the pods to the filter, which is attached only while there is at least one pod.
func (s *Strict) updateFilterLocked(current bool) (err error) {
	if len(s.pods) == 0 {
		if current && !s.removed {
			s.closeFilterLocked()
			err = s.o.programs().RemoveFilter(s.redirection.dir)
			s.removed = err == nil
		}
		return cmp.Or(err, s.verifyErr)
	}
	s.openFilterLocked()
	switch {
	case s.filter == nil:
		return s.openErr
	case current:
		return s.filter.Set(s.pods)
	}
	return s.filter.Add(slices.DeleteFunc(slices.Clone(s.pods), s.isEnforcedLocked))
}

// isEnforcedLocked reports whether the open filter blocks plaintext to the pod, and also from it if the pod is strict.
func (s *Strict) isEnforcedLocked(pod strict.Pod) bool {
	return s.filter.IsStrict(pod) || !pod.Strict && s.filter.IsProtected(pod)
}

// Enforces returns nil if the kernel currently blocks plaintext traffic to the pod, and the cause otherwise. It does
// not call [Strict.Sync].
func (s *Strict) Enforces(pod *nodecache.Pod) error {
	switch {
	case !pod.RequiresTLS():
		return fmt.Errorf("the pod's TLS mode is %s", pod.TLS)
	case pod.Node != s.o.Node:
		return fmt.Errorf("the pod is on node %q; query that node's agent", pod.Node)
	case pod.HostNetwork:
		return errors.New("the pod uses the host network; remove hostNetwork")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	id := podID(pod.UID)
	i := slices.IndexFunc(s.pods, func(p strict.Pod) bool { return p.ID == id })
	switch {
	case i >= 0 && s.filter != nil && s.isEnforcedLocked(s.pods[i]):
		return s.filter.Check()
	case s.err != nil:
		return fmt.Errorf("the strict component is off: %w", s.err)
	case i >= 0 && len(s.pods[i].Addrs) == 0:
		return errors.New("the pod has no IP address yet")
	}
	return errors.New("the pod has exited, or its TLS mode has not been applied yet")
}

// AddSandbox applies a pod's mode to the network namespace of a sidecar that has the pod's token, but is not identified
// yet. The pod's address in the API server may be that of an earlier sandbox, so the address does not protect it.
func (s *Strict) AddSandbox(pod *nodecache.Pod, network uint64) {
	s.mu.Lock()
	s.networks.add(podID(pod.UID), network)
	s.mu.Unlock()
	s.Sync()
}

// Protects returns nil if the mode of a strict or protected pod is enforced for its sandbox with the given network
// namespace, and the cause otherwise. If a strict pod's sidecar expects redirected connections, only redirection keeps
// outbound connections from bypassing it.
func (s *Strict) Protects(pod *nodecache.Pod, network uint64, redirected bool) error {
	s.mu.Lock()
	isKnown := network != 0 && slices.ContainsFunc(s.pods, func(p strict.Pod) bool {
		return p.ID == podID(pod.UID) && p.Network == network
	})
	s.mu.Unlock()
	if err := s.Enforces(pod); err != nil {
		return err
	}
	if !isKnown {
		return errors.New("the sidecar's network namespace is not known to be the pod's")
	}
	if pod.TLS == nodecache.TLSStrict && redirected && !s.redirection.redirects(pod) {
		return errors.New("the pod's connections are not redirected")
	}
	return nil
}

func (s *Strict) takeBlocked() []reset.Connection {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.filter == nil {
		return nil
	}
	blocked, _ := s.filter.TakeBlocked() // a missed connection is reported again on its next retransmission
	return blocked
}
