// Package model describes destinations as the sidecars of one namespace see them. xds/routes builds these values from
// the directory, and xds/envoy renders them:
//
//	directory ──▶ xds/routes ──model.Table──▶ xds/envoy ──▶ route tables
//
// A feature of the route tables is a field here. No feature edits the output of another. What happens while the agent is
// down is decided by [Call.WithoutAgent], for the tables, the kernel's rules, explain call and the manual.
package model

import (
	"net/netip"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Table has the destinations whose calls need more than the default route.
type Table struct {
	// Namespace is the namespace of the callers.
	Namespace     string
	ClusterDomain string
	Destinations  []Destination
	// Kept lists the clusters that keep their calls without an agent, although their destination has no rules. The dialed
	// address cannot stand in for their endpoints.
	Kept []string
}

// ForTLS returns the table for mTLS sidecars. It does not modify t.
func (t Table) ForTLS() Table {
	t.Destinations = slices.Clone(t.Destinations)
	for i := range t.Destinations {
		d := &t.Destinations[i]
		if d.Rules != NoRules {
			d.Routes = d.TLSRoutes
		}
		d.MemberOf = slices.Clone(d.MemberOf)
		for j, m := range d.MemberOf {
			if m.Rules != NoRules {
				d.MemberOf[j].Routes = m.TLSRoutes
			}
		}
	}
	return t
}

// Destination is a set of names and addresses whose calls are treated alike, such as one port of a Service.
type Destination struct {
	// Name is unique in a table, and becomes the name of a virtual host.
	Name string
	// Authorities select the destination for calls to the sidecar's own port.
	Authorities []string
	// Numbers are the redirect addresses that select the destination for redirected calls.
	Numbers []netip.Addr
	Rules   Rules
	// Routes has the rules, or else the hedged methods. It can be empty unless the rules are loaded.
	Routes []*routev3.Route
	// TLSRoutes replaces the rules for mTLS sidecars, because some are already encoded.
	TLSRoutes []*routev3.Route
	// HidesTrace is set if the second pass of a first call must have no span.
	HidesTrace bool
	// MemberOf is set if the numbers stand for pods of headless Services. A call that names one of these Services goes to
	// that Service. Health streams and any other calls go to the dialed pod.
	MemberOf []Membership
}

// Rules says whether Gateway API rules apply to the calls of a destination, and whether its callers have them.
type Rules uint8

const (
	// NoRules sends calls to the destination's own endpoints.
	NoRules Rules = iota
	// Unloaded rules arrive after the namespace's first call, which waits for them.
	Unloaded
	// Loaded rules are in the namespace's tables, and their backends in its sidecars.
	Loaded
)

// Membership is a port of a headless Service, as seen from the pods that listen on one port.
type Membership struct {
	Service nodecache.Name
	PodPort uint16
	// IsBalanced is false after the Service has opted out. Calls then still succeed, but end their connection.
	IsBalanced bool
	// These fields are those of the Service port's own [Destination].
	Rules             Rules
	Routes, TLSRoutes []*routev3.Route
}

// hasRules reports whether rules apply to some calls of the destination, or of the Services of which it is a member.
func (d *Destination) hasRules() bool {
	isRouted := func(m Membership) bool { return m.IsBalanced && m.Rules != NoRules }
	return d.Rules != NoRules || slices.ContainsFunc(d.MemberOf, isRouted)
}

// WithoutAgent returns what a sidecar without mTLS does with the destination's redirected calls while the agent is down.
func (d *Destination) WithoutAgent() WithoutAgent {
	return Call{IsRedirected: true, HasRules: d.hasRules(), IsKnown: d.Rules != Unloaded}.WithoutAgent()
}
