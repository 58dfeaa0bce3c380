package adminapi_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// Each of these is visible to every user who may list the pods of a namespace. Before you extend the list, verify that
// the endpoint's Restrict removes everything about other namespaces.
func TestAPIServiceExposesOnlyReviewedEndpoints(t *testing.T) {
	want := []string{
		"calls/now /calls", "calls/recent /calls/recent", "calls/inbound /calls/inbound",
		"calls/history /calls/history", "calls/unused /calls/unused", "calls/pools /calls/pools",
		"explain/call /explain/call", "explain/pod /explain/pod", "explain/service /explain/service",
		"explain/workload /explain/workload",
		"owners/ /owners", "proxies/ /proxies", "services/ /services",
	}
	var got []string
	for _, r := range adminapi.Resources() {
		for _, e := range r.Endpoints() {
			got = append(got, r.Name+"/"+e.Object+" "+e.Path)
			if e.Restrict == nil || e.Method != "GET" || e.Merge == adminapi.NodeOnly {
				t.Errorf("%s is exposed, but is not a cluster-wide GET with a namespace filter", e.Path)
			}
			if r.IsList() != (e.Object == "") || r.IsList() && len(r.Endpoints()) > 1 {
				t.Errorf("%s: a list has one endpoint without an object name, and a group has named ones", e.Path)
			}
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("exposed:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestReleasedPathsAndBundleFilesRemain(t *testing.T) {
	have := map[string]bool{}
	for _, e := range adminapi.All() {
		have[e.Method+" "+e.Path], have[e.BundleFile] = true, true
	}
	for _, want := range []string{
		"GET /status", "GET /peers", "GET /nodes", "GET /paths", "GET /tls", "GET /decisions", "GET /wait",
		"GET /live", "GET /ready", "GET /metrics", "POST /recollect",
		"status.json", "owners.json", "services.json", "proxies.json", "peers.json", "nodes.json", "paths.json",
		"calls.json", "tls.json", "decisions.json", "metrics.txt",
	} {
		if !have[want] {
			t.Errorf("the table lacks %s", want)
		}
	}
}
