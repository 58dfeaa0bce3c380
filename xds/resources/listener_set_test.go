package resources_test

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// outboundListeners returns all variants of the outbound listeners.
func outboundListeners(t *testing.T, o resources.Options, series uint32) map[xds.ID]*xds.Resource {
	t.Helper()
	o.MaxPreloadedBackends = cmp.Or(o.MaxPreloadedBackends, 50) // as in an agent
	c := newWorldOf(t, o).c
	redirected, err := c.RedirectListeners(series)
	if err != nil {
		t.Fatal(err)
	}
	all := map[xds.ID]*xds.Resource{}
	for _, r := range slices.Concat(c.Initial().Set, redirected) {
		if r.Type == xds.Listener {
			all[r.ID] = r
		}
	}
	return all
}

func TestOnlySeriesPortsAndTracingReplaceListeners(t *testing.T) {
	type options = resources.Options
	const collector = "otlp:collector.obs:4317"
	tracing := options{Tracing: collector}
	egress := []string{"egress", "egress6", "egress-recent"}
	redirect := []string{"capture", "capture-routed", "capture-tunnel"}
	both := slices.Concat(egress, redirect)
	for _, c := range []struct {
		name          string
		before, after options
		isRenumbered  bool
		replaced      []string
	}{
		{name: "series", isRenumbered: true, replaced: redirect},
		{name: "egress port", after: options{EgressPort: 16001}, replaced: egress},
		{name: "redirect port", after: options{CapturePort: 16002}, replaced: redirect},
		{name: "tracing on", after: tracing, replaced: both},
		{name: "tracing on, without samples", after: options{Tracing: collector, TracingSampleRate: "0"}, replaced: both},
		{name: "tracing off", before: tracing, replaced: both},
		{name: "sample rate", before: tracing, after: options{Tracing: collector, TracingSampleRate: "1%"}, replaced: both},
		{name: "equal sample rate", before: tracing, after: options{Tracing: collector, TracingSampleRate: "100%"}},
		{name: "collector", before: tracing, after: options{Tracing: "otlp:other.obs:4317"}},
		{name: "others", after: options{ClusterDomain: "example.org", Locality: "zone", Here: "n2", MaxPreloadedBackends: 7}},
	} {
		series := uint32(1)
		before := outboundListeners(t, c.before, series)
		if c.isRenumbered {
			series++
		}
		for id, r := range outboundListeners(t, c.after, series) {
			if !slices.Contains(both, id.Name) {
				t.Fatalf("unknown listener %s", id.Name)
			}
			settings, _, _ := strings.Cut(before[id].Version, ".")
			isKept := r.MayKeep(settings+".other", func(string) bool { return true })
			if isKept == slices.Contains(c.replaced, id.Name) {
				t.Errorf("%s: %v is kept: %t", c.name, id, isKept)
			}
			if isKept && r.Version != before[id].Version {
				t.Errorf("%s: the option changes %v, but would not reach running sidecars", c.name, id)
			}
		}
	}
}

func TestRedirectListenersWithoutSettingsNeedTheRouteTableOfTheSeries(t *testing.T) {
	for id, r := range outboundListeners(t, resources.Options{}, 0x5d9) {
		for table, isCurrent := range map[string]bool{"capture/000005d9/4": true, "capture/000005d8/4": false} {
			isKept := r.MayKeep("other", func(name string) bool { return name == table })
			if want := isCurrent || !slices.Contains(resources.RedirectScopes(), id.Scope); isKept != want {
				t.Errorf("%v is kept by a sidecar with the route table %s: %t", id, table, isKept)
			}
		}
	}
}
