package resources

import (
	"iter"
	"slices"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// redirectListener is a listener for redirected connections.
type redirectListener struct {
	name       string
	scope      xds.Scope
	portOffset uint16
	build      func(port uint16, series uint32, o envoy.ListenerOptions) *listenerv3.Listener
}

var redirectListeners = []redirectListener{{
	name:  envoy.Redirect,
	scope: scopeRedirect,
	build: envoy.RedirectListener,
}, {
	name:       envoy.Routed,
	scope:      scopeRedirect,
	portOffset: redirection.RoutedOffset,
	build:      envoy.RoutedListener,
}, {
	name:       envoy.Tunnel,
	scope:      scopeTunnel,
	portOffset: redirection.TunnelOffset,
	build:      envoy.TunnelListener,
}}

// redirectListenerVariants yields each variant of each listener for redirected connections.
func redirectListenerVariants() iter.Seq2[redirectListener, listenerSet] {
	return func(yield func(redirectListener, listenerSet) bool) {
		for _, l := range redirectListeners {
			for _, set := range listenerSets {
				if !yield(l, set) {
					return
				}
			}
		}
	}
}

func (l redirectListener) id(set listenerSet) xds.ID {
	return xds.ID{Type: xds.Listener, Name: l.name, Scope: set.scope(l.scope)}
}

// RedirectScopes returns the scopes that contain listeners for redirected connections. The completeness of the redirect
// address mapping is published only for these scopes.
func RedirectScopes() []xds.Scope {
	var scopes []xds.Scope
	for _, id := range RedirectListenerIDs() {
		if !slices.Contains(scopes, id.Scope) {
			scopes = append(scopes, id.Scope)
		}
	}
	return scopes
}

// RedirectListenerIDs returns the IDs of the resources returned by [Compiler.RedirectListeners].
func RedirectListenerIDs() []xds.ID {
	var ids []xds.ID
	for l, set := range redirectListenerVariants() {
		ids = append(ids, l.id(set))
	}
	return ids
}

// RedirectListeners returns the listeners for redirected connections. Publish them once redirection is active and the
// redirect addresses are known; without a listener, connections go to their original destination. A new series yields
// different listeners, so Envoy sends GOAWAY on the old connections, whose redirect addresses are no longer valid.
//
// The listeners fetch their routes over RDS. Call [Compiler.RefreshRedirectedClusters] afterwards to
// obtain those routes.
func (c *Compiler) RedirectListeners(series uint32) ([]*xds.Resource, error) {
	c.setRedirectSeries(series)
	var listeners []*xds.Resource
	for l, set := range redirectListenerVariants() {
		o := set.options(true, c.tracing)
		port := c.options.CapturePort + l.portOffset
		r, err := xds.NewResource(l.id(set), c.sharePort(l.build(port, series, o)))
		if err != nil {
			return nil, err
		}
		listeners = append(listeners, r.KeptWhile(xds.KeepRule{
			Settings: c.listenerSettings(port, series),
			Route:    envoy.RedirectTableName(series),
		}))
	}
	return listeners, nil
}

// sharePort lets the egress listener share its port with the tunnel or routed listener, if it was
// configured to use that port. The egress listener's more specific address takes precedence.
func (c *Compiler) sharePort(l *listenerv3.Listener) *listenerv3.Listener {
	port := c.options.EgressPort
	isShared := port == c.options.CapturePort+redirection.TunnelOffset ||
		port == c.options.CapturePort+redirection.RoutedOffset
	if isShared && l.GetAddress().GetSocketAddress().GetPortValue() == uint32(port) {
		l.EnableReusePort = nil
	}
	return l
}
