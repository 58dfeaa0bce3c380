//go:build integration

package differential_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Calls to pods that behave alike cannot show every promise. The sidecar's admin interface shows the rest.

// endpoint is an endpoint of one of the sidecar's clusters.
type endpoint struct {
	cluster   string
	addr      netip.Addr
	isEjected bool
}

// endpoints returns the sidecar's endpoints, or none if the sidecar is down.
func (w *world) endpoints() (all []endpoint) {
	text, _ := w.injected.Envoy.Get("/clusters")
	for line := range strings.Lines(text) {
		if host, flags, ok := strings.Cut(line, "::health_flags::"); ok {
			cluster, address, _ := strings.Cut(host, "::")
			addr, _ := netip.ParseAddrPort(address) // or a Unix socket
			all = append(all, endpoint{
				cluster:   cluster,
				addr:      addr.Addr(),
				isEjected: strings.Contains(flags, "failed_outlier_check"),
			})
		}
	}
	return all
}

// isOneOf reports whether the endpoint is one of the pods.
func (e endpoint) isOneOf(pods []*pod) bool {
	return slices.ContainsFunc(pods, func(p *pod) bool { return slices.Contains(p.addrs, e.addr) })
}

// noteClusters records what the sidecar has loaded for a Service with a route.
func (p *player) noteClusters(endpoints []endpoint) {
	p.hasRules = slices.ContainsFunc(endpoints, func(e endpoint) bool {
		return strings.HasPrefix(e.cluster, "backend/prod/"+p.primary.name+"/")
	})
	ips := p.primary.clusterIPs()
	p.hasPassthrough = slices.ContainsFunc(endpoints, func(e endpoint) bool {
		return strings.HasPrefix(e.cluster, "tcp/") && e.addr == ips[len(ips)-1]
	})
}

// checkSettings checks that the options for unreachable, hung and new pods have reached a cluster of the Service.
func (w *world) checkSettings() {
	var dump struct {
		Configs []struct{ Cluster map[string]any }
	}
	w.must(json.Unmarshal([]byte(w.injected.Envoy.Admin(w.t, "/config_dump?resource=dynamic_active_clusters")), &dump))
	byName, endpoints := map[any]string{}, w.endpoints()
	for _, c := range dump.Configs {
		byName[c.Cluster["name"]] = fmt.Sprint(c.Cluster)
	}
	for _, p := range w.players {
		settings := map[option]string{
			connectTimeout: "connect_timeout:" + p.options[connectTimeout],
			keepalives:     "connection_keepalive:map[interval:" + p.options[keepalives],
			retryBudget:    "budget_percent:map[value:" + strings.TrimSuffix(p.options[retryBudget], "%"),
			outliers:       "consecutive_local_origin_failure:" + strings.Replace(p.options[outliers], "off", "0", 1),
		}
		if !p.options.has(hashing, affinity) {
			settings[slowStart] = "slow_start_window:" + p.options[slowStart]
		}
		for o, setting := range settings {
			hasSetting := func(e endpoint) bool { return e.isOneOf(p.servers()) && strings.Contains(byName[e.cluster], setting) }
			if p.options.has(o) && !p.journal.hasFailed() && !slices.ContainsFunc(endpoints, hasSetting) {
				p.journal.failf("%s has no effect: no cluster has %s", o, setting)
			}
		}
	}
}
