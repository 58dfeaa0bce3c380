package resources

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// mTLS sidecars receive variants of clusters, endpoints and route tables; see variant.go.

// TLSCaller is the mode of a calling mTLS sidecar.
type TLSCaller = endpoints.TLSCaller

// Values of [TLSCaller].
const (
	PermissiveCaller  = endpoints.Permissive
	UncertifiedCaller = endpoints.Uncertified // permissive, without a valid certificate
	StrictCaller      = endpoints.Strict
)

// CertificateSecret is the name of the secret that holds a sidecar's certificate.
const CertificateSecret = envoy.CertificateSecret

// AddTLS returns an mTLS sidecar's scopes and any variants that are not published yet. plain lists its scopes without
// mTLS, and socket is its unknown.sock.
func (c *Compiler) AddTLS(dir Services, namespace, socket string, plain []xds.Scope, caller TLSCaller) ([]xds.Scope, xds.Update) {
	varied := []xds.Scope{
		xds.UnreadyScope(namespace, socket), xds.DemandScope(namespace), xds.NamespaceScope(namespace), xds.BackendScope(namespace),
		OnDemand.scope(namespace), OnDemandLimited.scope(namespace), redirectTableScope(namespace),
		onDemandBackendScope(namespace), headlessTableScope(namespace), recentTableScope(namespace),
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	client := endpoints.Client{TLS: caller}
	var scopes, originals []xds.Scope
	for _, scope := range plain {
		if slices.Contains(varied, scope) {
			scopes = append(scopes, variantScope(scope, client))
			originals = append(originals, scope)
		}
		if scope != xds.ProxylessScope(namespace) { // that scope has plaintext endpoints under the same backend names
			scopes = append(scopes, scope)
		}
	}
	if c.addVariant(namespace, client, originals...) {
		c.routes.Invalidate(namespace)
		c.recompile(c.resolver(dir), invalidation{namespace: namespace, all: true})
	}
	return scopes, c.takeUpdate()
}

// SetUncertifiedSince records that pods created since the given time may lack a valid certificate. The zero time means
// that all pods have one. Permissive sidecars call such pods in plaintext, unless the pods are strict.
func (c *Compiler) SetUncertifiedSince(dir Services, since time.Time) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	if since.Equal(c.uncertifiedSince) {
		return xds.Update{}
	}
	c.uncertifiedSince = since
	for _, namespace := range slices.Sorted(maps.Keys(c.modes)) {
		if slices.ContainsFunc(c.variants[xds.NamespaceScope(namespace)], variant.isTLS) {
			c.recompile(c.resolver(dir), invalidation{namespace: namespace, all: true})
		}
	}
	return c.takeUpdate()
}

// UncertifiedSince returns the time from the last call of [Compiler.SetUncertifiedSince].
func (c *Compiler) UncertifiedSince() time.Time {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.uncertifiedSince
}

// UsesTLS reports whether a sidecar in the given mode calls the pod's port over mTLS.
func (c *Compiler) UsesTLS(caller TLSCaller, pod *nodecache.Pod, port uint16) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	called := caller.Endpoints([]endpoints.Endpoint{{Pod: pod, Addr: netip.AddrPortFrom(pod.Addr, port)}}, c.uncertifiedSince)
	return len(called) > 0 && called[0].TLS
}
