//go:build integration

package resources_test

import (
	"bytes"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// The outcomes of a call, other than the name of its cluster.
const (
	waits         = "waits for the agent"
	fails         = "fails"
	dialedAddress = "goes to the dialed address"
)

// redirectedCall is a gRPC call on a new connection.
type redirectedCall struct {
	number          netip.Addr
	authority, path string
}

// simulatedSidecar follows the kernel's rule and the published route table for a call, as the kernel and Envoy would. The
// tests in test/e2e/headless check a sample of its results with both.
type simulatedSidecar struct {
	*scenarioRun
	client    resources.Client
	usesTLS   bool
	requested []string
	rules     []redirection.Destination
}

func newSimulatedSidecar(t *testing.T, sc *scenario, usesTLS bool) *simulatedSidecar {
	s := &simulatedSidecar{scenarioRun: sc.start(t), usesTLS: usesTLS}
	s.client = resources.Client{Namespace: scenarioNamespace, OnDemand: true, Redirect: true}
	s.load()
	s.adjust()
	u, err := s.c.AddNamespace(scenarioNamespace, resources.OnDemand)
	if err != nil {
		t.Fatal(err)
	}
	s.publish(u)
	destinations := resources.NewDestinations(s.dir)
	destinations.Apply(nil, s.dir.ServiceNames())
	s.rules = destinations.Rules()
	return s
}

// find returns the resource that the sidecar gets for a name, or nil.
func (s *simulatedSidecar) find(t xds.Type, name string) *xds.Resource {
	s.client.CallsHeadless = s.c.CallsHeadless(scenarioNamespace, s.requested)
	scopes := slices.Concat(s.client.ReentryScopes(), s.client.Scopes())
	if s.usesTLS {
		var u xds.Update
		scopes, u = s.c.AddTLS(s.dir, scenarioNamespace, unknownSocket, scopes, resources.PermissiveCaller)
		s.publish(u)
	}
	for _, scope := range scopes {
		if r := s.published[xds.ID{Type: t, Name: name, Scope: scope}]; r != nil {
			return r
		}
	}
	return nil
}

// send returns the outcome of a call.
func (s *simulatedSidecar) send(call redirectedCall, hasAgent bool) string {
	i := slices.IndexFunc(s.rules, func(d redirection.Destination) bool { return d.Addr == s.Redirects[call.number] })
	if i < 0 {
		return dialedAddress
	}
	rule := s.rules[i].Rule
	if rule.Headless && !rule.HasRules && !hasAgent && !s.usesTLS {
		return dialedAddress
	}
	table, domain := s.c.RedirectTable(), envoy.RedirectDomain(call.number.String())
	for _, isSecondPass := range []bool{false, true} {
		route := s.match(table, domain, call, isSecondPass, !hasAgent && !s.usesTLS)
		if route.GetRoute() == nil {
			return fails
		}
		if backend := route.GetRoute().GetCluster(); backend != "" {
			if s.find(xds.Cluster, backend) == nil {
				return fails
			}
			return backend
		}
		cluster := clusterOf(route, call)
		switch {
		case route.GetMatch().GetRuntimeFraction().GetRuntimeKey() == redirection.RuntimeFallback && rule.HasRules:
			return fails // the kernel refuses the fallback
		case route.GetMatch().GetRuntimeFraction().GetRuntimeKey() == redirection.RuntimeFallback:
			return dialedAddress // at worst
		case slices.Contains(s.requested, cluster):
		case !hasAgent:
			return waits
		default:
			u, _ := s.c.RequestClusters(s.dir, scenarioNamespace, unknownSocket, []string{cluster}, 1)
			s.publish(u)
			s.requested = append(s.requested, cluster)
		}
		switch r := s.find(xds.Cluster, cluster); {
		case r == nil:
			return fails
		case r.Delivery == xds.Withheld:
			return waits
		case r.Delivery == xds.InOrder:
			return cluster
		case bytes.Contains(r.Body.GetValue(), []byte(callstats.RecentAddress)):
			table = envoy.Recent
			domain = string(destinationName.Find(r.Body.GetValue()))
		}
	}
	return "loops"
}

// destinationName matches the header by which a cluster selects a host in the table of recent rules.
var destinationName = regexp.MustCompile(`[a-z]+/[a-z]+/[0-9]+`)

// match returns the route of a call, or nil.
func (s *simulatedSidecar) match(table, domain string, call redirectedCall, isSecondPass, fallsBack bool) *routev3.Route {
	hosts := decode(s.t, s.find(xds.Route, table), &routev3.RouteConfiguration{}).GetVirtualHosts()
	i := slices.IndexFunc(hosts, func(h *routev3.VirtualHost) bool { return slices.Contains(h.GetDomains(), domain) })
	if i < 0 {
		i = slices.IndexFunc(hosts, func(h *routev3.VirtualHost) bool { return h.GetDomains()[0] == "*" })
	}
	headers := map[string]string{":authority": call.authority, ":path": call.path, ":method": "POST", "content-type": "application/grpc"}
	if isSecondPass {
		headers["fingerpost-reentry"] = "1"
	}
	for _, r := range hosts[i].GetRoutes() {
		m := r.GetMatch()
		matchesPath := strings.HasPrefix(call.path, m.GetPrefix()) && (m.GetPath() == "" || m.GetPath() == call.path)
		isEnabled := fallsBack || m.GetRuntimeFraction().GetRuntimeKey() != redirection.RuntimeFallback
		differs := func(h *routev3.HeaderMatcher) bool { return matchesHeader(h, headers) == h.GetInvertMatch() }
		if matchesPath && isEnabled && !slices.ContainsFunc(m.GetHeaders(), differs) {
			return r
		}
	}
	return nil
}

func matchesHeader(h *routev3.HeaderMatcher, headers map[string]string) bool {
	value, isPresent := headers[h.GetName()]
	switch text := h.GetStringMatch(); {
	case text == nil || !isPresent:
		return isPresent
	case text.GetSafeRegex() != nil:
		return regexp.MustCompile("^(?:" + text.GetSafeRegex().GetRegex() + ")$").MatchString(value)
	case text.GetPrefix() != "":
		return strings.HasPrefix(value, text.GetPrefix())
	default:
		return value == text.GetExact()
	}
}

// clusterOf returns the cluster that a route's header or Lua code selects.
func clusterOf(route *routev3.Route, call redirectedCall) string {
	shared, service := envoy.RedirectDomain(call.number.String()), strings.Split(call.path, "/")[1]
	plugin := strings.TrimSuffix(route.GetRoute().GetClusterSpecifierPlugin(), "-fallback")
	switch prefix, isMember := strings.CutSuffix(plugin, "headless"); {
	case route.GetRoute().GetClusterHeader() != "":
		return shared
	case isMember && prefix == "":
		return strings.Replace(shared, "to/", "member/", 1)
	case isMember:
		return prefix + service
	}
	return resources.RedirectedCluster(call.number, service)
}
