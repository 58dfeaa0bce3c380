package endpoints

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
)

// TLSCaller is the mode of a calling mTLS sidecar.
type TLSCaller string

// The modes differ in which endpoints they call in plaintext.
const (
	Permissive  TLSCaller = "permissive"  // endpoints without mTLS
	Uncertified TLSCaller = "uncertified" // permissive without a valid certificate: all endpoints that accept plaintext
	Strict      TLSCaller = "strict"      // none
)

// Endpoints returns the endpoints that the caller may use, with [Endpoint.TLS] set. Pods created since uncertifiedSince
// may lack a certificate; the zero time means that all pods have one.
func (c TLSCaller) Endpoints(es []Endpoint, uncertifiedSince time.Time) []Endpoint {
	refuses := func(e Endpoint) bool { return e.Pod.RefusesPlaintext(e.Addr.Port()) }
	called := make([]Endpoint, 0, len(es))
	anyTLS := slices.ContainsFunc(es, func(e Endpoint) bool { return e.IsServing() && e.Pod.TLS != nodecache.TLSDisabled })
	anyRefuses := slices.ContainsFunc(es, refuses)
	for _, e := range es {
		bothCertified := c == Permissive && isCertified(e.Pod, uncertifiedSince)
		e.TLS = e.Pod.TLS != nodecache.TLSDisabled && (bothCertified || c == Strict || refuses(e))
		if e.IsPodUnknown() {
			// The pod is most likely like the others, and its UID is all that mTLS needs. If it has no sidecar, the
			// connection fails and the call is retried.
			e.TLS = c == Strict || anyRefuses || anyTLS && c == Permissive && uncertifiedSince.IsZero()
		}
		// kube-proxy sends ClusterIP fallback traffic to any pod, in plaintext.
		mayBeRefused := e.LastResort && anyRefuses
		if e.TLS || c != Strict && !mayBeRefused {
			called = append(called, e)
		}
	}
	return called
}

// failsOverOnErrors reports whether an application's errors or slow responses can move the calls of an mTLS sidecar to the
// next priority. In these clusters, Envoy retries such calls or ejects their pods. A mirror always has a retry budget.
func (c *Cluster) failsOverOnErrors() bool {
	return HasRetryBudget(c.Policy) || c.Policy != nil && c.Policy.NoRetries || c.Ref.Kind == clustername.Mirror
}

// withoutDowngrade removes the ClusterIP fallback, which is plaintext, if any endpoint uses mTLS. It modifies es.
func withoutDowngrade(es []Endpoint) []Endpoint {
	anyTLS := slices.ContainsFunc(es, func(e Endpoint) bool { return e.TLS })
	return slices.DeleteFunc(es, func(e Endpoint) bool { return anyTLS && e.LastResort })
}

func isCertified(pod *nodecache.Pod, uncertifiedSince time.Time) bool {
	return uncertifiedSince.IsZero() || pod.Created.Before(uncertifiedSince)
}

// Callers returns the smallest set that contains the caller.
func (c TLSCaller) Callers() redirection.Callers {
	switch c {
	case Strict:
		return redirection.StrictCallers
	case Permissive:
		return redirection.CapableCallers
	}
	return redirection.TLSCallers
}
