package publish

import (
	"maps"

	"github.com/fingerpost/fingerpost/agent/internal/mtls/certificates"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A strict or protected pod must not start on a node that cannot block plaintext. Its sidecar gets no certificate there,
// so it does not pass its startup probe, and the kubelet does not start the application. A pod whose application may
// already run is admitted: withholding its certificate would stop it. Admission is per sandbox, because the kubelet starts
// all containers again in a new sandbox, whose network namespace the kernel does not know yet.

// StrictMode reports for which pods the node enforces strict mode.
type StrictMode interface {
	// Protects returns nil if strict mode is enforced for a pod in the network namespace with the given cookie.
	// redirected is set if its sidecar expects redirected connections.
	Protects(pod *nodecache.Pod, network uint64, redirected bool) error
	// AddSandbox applies a pod's mode to the network namespace of its unidentified sidecar.
	AddSandbox(pod *nodecache.Pod, network uint64)
	// Changed returns a channel that is closed when the result of Protects may have changed.
	Changed() <-chan struct{}
}

// sandbox is the network namespace that a stream comes from.
type sandbox struct {
	network    uint64 // the cookie, or 0 if unknown
	identified bool   // the stream's caller is authenticated
}

// verifySandbox records that the controller has accepted the stream's token, which proves that the sandbox is the
// pod's. Publisher.mu must not be held.
func (s *tlsStream) verifySandbox(pod *nodecache.Pod) {
	p := s.requests.publisher
	p.mu.Lock()
	isFirst := !s.verified
	s.verified = true
	p.unlock()
	if isFirst && !s.sandbox.identified && s.sandbox.network != 0 {
		p.o.Strict.AddSandbox(pod, s.sandbox.network)
	}
}

// mayStart reports whether the stream's sidecar may receive a certificate. Publisher.mu must not be held.
func (s *tlsStream) mayStart(pod *nodecache.Pod, state certificates.State) bool {
	p := s.requests.publisher
	if !pod.RequiresTLS() || state.Running {
		return true
	}
	p.mu.Lock()
	network, admitted := p.admitted[pod.UID]
	admitted = admitted && network == s.sandbox.network
	admitted = admitted || s.own.Version != "" // it got the placeholder while it was permissive
	p.unlock()
	return admitted || s.sandbox.identified && p.o.Strict.Protects(pod, s.sandbox.network, s.requests.client.Redirect) == nil
}

// admitLocked records that a pod's sidecar has had a certificate, so that it gets one again after a container restart.
// The controller has verified the pod's token by then, so another client cannot get a pod admitted.
func (p *Publisher) admitLocked(uid string, network uint64) {
	if _, ok := p.admitted[uid]; !ok {
		maps.DeleteFunc(p.admitted, func(uid string, _ uint64) bool { return p.o.Store.WithUID(uid) == nil })
	}
	p.admitted[uid] = network
}

// HeldPods returns the UIDs of the strict pods that are kept from starting.
func (p *Publisher) HeldPods() map[string]bool {
	p.mu.Lock()
	defer p.unlock()
	held := map[string]bool{}
	for _, s := range p.tlsStreams {
		// A client that merely claims to be a running pod does not count.
		if _, admitted := p.admitted[s.own.Pod.UID]; s.held && (s.verified || !admitted) {
			held[s.own.Pod.UID] = true
		}
	}
	return held
}
