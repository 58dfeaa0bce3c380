package resources_test

import (
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// lastReleasedVersion is the newest bootstrap version whose listeners are frozen. Raise it when a version is released,
// and append the lines that the test then reports to releasedListeners.
const lastReleasedVersion = 5

// releasedListeners is append-only. No test writes it.
const releasedListeners = "testdata/released-listeners.txt"

// A changed listener drains the connections of every running sidecar when its agent is upgraded.
func TestReleasedListenersNeverChange(t *testing.T) {
	served := map[string]string{}
	for agent, options := range map[string]resources.Options{
		"default":      {},
		"tracing":      {Tracing: "otlp:collector.obs:4317", TracingSampleRate: "1%"},
		"egress-15003": {EgressPort: redirection.TunnelPort},
		"egress-15004": {EgressPort: redirection.RoutedPort},
	} {
		for kind, digests := range releasedDigests(t, options) {
			served[agent+" "+string(kind)] = digests
		}
	}
	text, err := os.ReadFile(releasedListeners)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		client, pinned, _ := strings.Cut(strings.TrimSpace(line), ": ")
		if got, ok := served[client]; !ok {
			t.Errorf("%s is no longer served, or is pinned twice", client)
		} else if got != pinned {
			t.Errorf("the released listeners of %s changed; move the change to a new bootstrap version\n got %s\nwant %s",
				client, got, pinned)
		}
		delete(served, client)
	}
	for _, client := range slices.Sorted(maps.Keys(served)) {
		t.Errorf("released listeners are not pinned; append to %s:\n%s: %s", releasedListeners, client, served[client])
	}
}

// releasedDigests returns the listeners of each kind of released sidecar, as NAME=DIGEST pairs. It fails the test if the
// compiler has a listener that none of the [sidecarKinds] receives.
func releasedDigests(t *testing.T, options resources.Options) map[clientKind]string {
	w := newWorldOf(t, options)
	w.publishListeners()
	unseen := maps.Clone(w.published)
	dualStack := pod("10.0.0.1", nodecache.Serving)
	dualStack.More = []netip.Addr{netip.MustParseAddr("fd00::1")}
	digests := map[clientKind]string{}
	for version := 1; version <= resources.LatestBootstrapVersion; version++ {
		for _, kind := range sidecarKinds(version) {
			client, mode := kind.parse(t, "shop")
			all := w.visibleTo(client, client.Scopes())
			if mode != "" {
				all = append(all, privateResources(t, client, resources.SidecarTLS{Pod: dualStack})...)
			}
			var pairs []string
			for _, r := range all {
				if delete(unseen, r.ID); r.Type == xds.Listener {
					pairs = append(pairs, r.Name+"="+r.Version)
				}
			}
			if slices.Sort(pairs); version <= lastReleasedVersion {
				digests[kind] = strings.Join(pairs, " ")
			}
		}
	}
	for id := range unseen {
		t.Errorf("no sidecar receives %v, so it cannot be pinned; add its client to sidecarKinds", id)
	}
	return digests
}

// sidecarKinds returns the sidecars of a bootstrap version that can differ in their listeners.
func sidecarKinds(version int) (kinds []clientKind) {
	modes, builds := []string{"", "+redirect"}, []string{""}
	if bootstrapversion.Of(version).OwnListeners {
		modes = []string{"", "+redirect+strict"}
		builds = []string{
			"", "+all-stats", "+envoy-1.36", "+envoy-1.39", "+no-cel", "+no-stats-logger", "+no-stats-logger+all-stats",
		}
		kinds = append(kinds, clientKind(fmt.Sprintf("v%d+redirect", version)))
	}
	for _, mode := range modes {
		for _, build := range builds {
			kinds = append(kinds, clientKind(fmt.Sprintf("v%d+ipv6%s%s", version, mode, build)))
		}
	}
	return kinds
}
