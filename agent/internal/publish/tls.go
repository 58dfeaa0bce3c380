package publish

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/internal/mtls/certificates"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// tlsStreamBytes covers the goroutines and the certificate of a tlsStream.
const tlsStreamBytes = 24 << 10

var errNeedsToken = status.Error(codes.Unavailable, "the sidecar's certificate is due for renewal; reconnect with the current token")

// tlsStream is the stream of a sidecar with mTLS. Its secrets, inbound listeners and rules are in a scope that is
// private to the stream.
type tlsStream struct {
	// Read-only once addTLS has returned.
	requests *clusterRequests
	rotator  *certificates.Rotator
	scope    xds.Scope
	sandbox  sandbox
	holding  *intake.Holding // may be nil
	wake     chan struct{}   // capacity 1: the rotator, the pod's owner or the tunnel log has changed

	// Publisher.mu guards the fields below.
	own       resources.SidecarTLS
	published map[xds.ID]struct{}
	caller    resources.TLSCaller
	held      bool // see mayStart
	verified  bool // see verifySandbox
	tunnelLog tunnelLog
}

// findTLSPod returns the pod and authorization rules of a sidecar with mTLS. The sidecar is not served until both are
// known, because a guess could disable strict mode or the rules.
func (p *Publisher) findTLSPod(c *resources.Client) (own resources.SidecarTLS, err error) {
	unavailable := func(reason string) error {
		return status.Errorf(codes.Unavailable, "cannot configure mTLS for pod %s/%s with UID %.64q: %s", c.Namespace, c.Pod, c.PodUID, reason)
	}
	if !p.o.Stages.KnowsPodsAndNamespaces() {
		return own, unavailable("pods and namespaces are not synced yet")
	}
	pod := p.o.Store.Pod(c.Namespace, c.Pod)
	switch {
	case pod == nil || pod.UID != c.PodUID || pod.Node != p.node:
		return own, unavailable("pod not found on the agent's node")
	case !pod.Addr.IsValid():
		return own, unavailable("the kubelet has not reported the pod's IP address yet")
	}
	rules, ok := p.o.Store.Policies().For(&pod.Pod)
	if !ok {
		return own, unavailable("AuthorizationPolicies are not synced yet")
	}
	own = resources.SidecarTLS{
		Pod: &pod.Pod, Rules: rules, FewStats: c.FewStats, CounterLog: c.CounterLog,
	}
	own.TunnelPorts = resources.TunnelPorts(p.o.Directory, pod.UID)
	own.LimitedPorts = resources.LimitedPorts(p.o.Directory, pod.UID)
	own.StreamLimit = p.o.Directory.Owner(pod.Owner).StreamLimit(&pod.Pod)
	return own, nil
}

// wakeTLSLocked makes the sidecars of the owners' pods check their tunnel ports.
func (p *Publisher) wakeTLSLocked(owners []nodecache.OwnerKey) {
	for _, s := range p.tlsStreams {
		if slices.Contains(owners, s.own.Pod.Owner) {
			notify.Wake(s.wake)
		}
	}
}

// addTLS adds mTLS to a sidecar's view.
func (p *Publisher) addTLS(v *ads.View, r *clusterRequests, own resources.SidecarTLS, in ads.ClientInfo) {
	s := &tlsStream{
		requests: r, rotator: p.o.Certificates.NewRotator(own.Pod.String(), own.Pod.UID, in.Token, in.Network),
		wake: make(chan struct{}, 1), published: map[xds.ID]struct{}{}, holding: intake.NewHolding(in.Context),
		sandbox: sandbox{network: in.Network, identified: in.Proved},
	}
	p.mu.Lock()
	for i := 0; s.scope == "" || p.tlsStreams[s.scope] != nil; i++ {
		s.scope = xds.Scope(fmt.Sprint("sidecar/", i))
	}
	p.tlsStreams[s.scope], r.tls = s, s
	s.publishLocked(own, certificates.State{})
	v.Scopes = s.scopesLocked()
	p.unlock()

	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { s.rotator.Run(ctx, func() { notify.Wake(s.wake) }) })
	running.Go(func() { s.follow(ctx, own) })
	v.Current = s.scopes
	v.RequiredListeners = resources.InboundListeners()
	v.HeldSecrets = func(versions map[string]string) {
		s.rotator.SetHeld(versions[resources.CertificateSecret])
		notify.Wake(s.wake)
	}
	onClose(v, func() {
		cancel()
		running.Wait()
		p.update(func() xds.Update {
			delete(p.tlsStreams, s.scope)
			s.setTunnelLogLocked(time.Time{})
			return xds.Update{Remove: slices.Collect(maps.Keys(s.published))}
		})
	})
}

// follow publishes changes for the sidecar until ctx is canceled. The sidecar of a deleted pod keeps its mode and
// rules.
func (s *tlsStream) follow(ctx context.Context, own resources.SidecarTLS) {
	p := s.requests.publisher
	for {
		podChanged, rulesChanged := p.o.Store.LocalChanged(), p.o.Store.Policies().Changed()
		bundleChanged, protectionChanged := p.o.Certificates.BundleChanged(), p.o.Strict.Changed()
		if now, err := p.findTLSPod(&s.requests.client); err == nil {
			own = now
		}
		state := s.rotator.State()
		if held := s.update(own, state); !held {
			protectionChanged = nil
		}
		var recheck <-chan time.Time
		if !state.Recheck.IsZero() {
			recheck = time.After(notify.UntilCheck(state.Recheck))
		}
		select {
		case <-podChanged:
		case <-rulesChanged:
		case <-bundleChanged:
		case <-protectionChanged:
		case <-recheck:
		case <-s.expireTunnelLog():
		case <-s.wake:
		case <-ctx.Done():
			return
		}
	}
}

// update publishes the sidecar's current resources, and reports whether its certificate is withheld.
func (s *tlsStream) update(own resources.SidecarTLS, state certificates.State) (held bool) {
	p := s.requests.publisher
	if state.Certificate != nil {
		s.verifySandbox(own.Pod)
	}
	held = !s.mayStart(own.Pod, state)
	p.mu.Lock()
	defer p.unlock()
	if s.held = held; held {
		state.Certificate = nil
	} else if state.Certificate != nil {
		p.admitLocked(own.Pod.UID, s.sandbox.network)
	}
	s.publishLocked(own, state)
	return held
}

// publishLocked publishes the sidecar's own resources, and decides which endpoints it gets.
func (s *tlsStream) publishLocked(own resources.SidecarTLS, state certificates.State) {
	caller, certificate, bundle := resources.PermissiveCaller, state.Certificate, state.Bundle
	switch {
	case own.Pod.TLS == nodecache.TLSStrict:
		// A new sidecar without a certificate stays unready, so a rollout stalls and the old pods keep running.
		caller = resources.StrictCaller
	case state.Missing:
		caller = resources.UncertifiedCaller
		// The placeholder lets the pod start, which helps only if callers can use plaintext instead. Callers on other
		// nodes know about a controller outage, but not about a refusal.
		if state.Expires.IsZero() && !state.IsRefused() && !own.Pod.RequiresTLS() {
			certificate, bundle = certificates.Placeholder()
		}
	}
	if own.Bundle = bundle; certificate != nil {
		own.Chain, own.Key, own.Version = certificate.Chain, certificate.Key, certificate.Version
	}
	if old := s.own; own.Pod != old.Pod || own.Version != old.Version || !bytes.Equal(own.Bundle, old.Bundle) ||
		!slices.Equal(own.Rules, old.Rules) || !slices.Equal(own.TunnelPorts, old.TunnelPorts) ||
		!slices.Equal(own.LimitedPorts, old.LimitedPorts) || own.StreamLimit != old.StreamLimit {
		p := s.requests.publisher
		all, err := own.Resources(s.scope)
		if err != nil {
			p.reportInvalid(xds.ID{Type: xds.Route, Name: own.Pod.String()}, err)
		}
		for _, r := range all {
			s.published[r.ID] = struct{}{}
		}
		s.own = own
		_ = s.holding.Set(tlsStreamBytes + sizeOf(xds.Update{Set: all})) // a refusal ends the stream
		p.publishLocked(xds.Update{Set: all, Remove: s.takeUnusedClustersLocked(all)})
		s.noteRoutesLocked(all)
	}
	if caller != s.caller || state.NeedsToken {
		s.caller = caller
		notify.Wake(s.requests.changed)
		s.requests.publisher.callersChanged.Notify()
	}
}

// takeUnusedClustersLocked forgets and returns the published clusters that are not among the sidecar's resources. A
// dual-stack pod has clusters for each port.
func (s *tlsStream) takeUnusedClustersLocked(all []*xds.Resource) (unused []xds.ID) {
	for id := range s.published {
		if id.Type == xds.Cluster && !slices.ContainsFunc(all, func(r *xds.Resource) bool { return r.ID == id }) {
			unused = append(unused, id)
			delete(s.published, id)
		}
	}
	return unused
}

// scopes implements [ads.View.Current].
func (s *tlsStream) scopes() ([]xds.Scope, error) {
	if s.rotator.State().NeedsToken {
		return nil, errNeedsToken
	}
	s.requests.publisher.mu.Lock()
	defer s.requests.publisher.unlock()
	return s.scopesLocked(), nil
}

// scopesLocked returns the stream's scopes, and publishes any resources missing from them.
func (s *tlsStream) scopesLocked() []xds.Scope {
	r, p := s.requests, s.requests.publisher
	if !slices.Contains(r.use.callers, s.caller) {
		r.use.callers = append(r.use.callers, s.caller)
	}
	scopes, u := p.compiler.AddTLS(p.o.Directory, r.client.Namespace, r.socket, r.plainScopesLocked(), s.caller)
	p.publishLocked(u)
	return slices.Insert(scopes, 0, s.scope)
}

// TLSCallersChanged returns a channel that is closed when a sidecar connects or changes its mode. Call it before
// [Publisher.TLSCallers].
func (p *Publisher) TLSCallersChanged() <-chan struct{} { return p.callersChanged.Changed() }

// TLSCallers returns the mTLS mode of each connected sidecar with mTLS, by the pod's NAMESPACE/NAME.
func (p *Publisher) TLSCallers() map[string]resources.TLSCaller {
	p.mu.Lock()
	defer p.unlock()
	callers := map[string]resources.TLSCaller{}
	for _, s := range p.tlsStreams {
		callers[s.own.Pod.String()] = s.caller
	}
	return callers
}
