package unmatched

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

func expectSuffix(t *testing.T, name string, messages []string, want string) {
	t.Helper()
	if got := strings.Join(messages, ""); !strings.HasSuffix(got, want) || len(messages) != min(len(want), 1) {
		t.Errorf("%s: got %q, want the suffix %q", name, messages, want)
	}
}

func TestUnknownCallersGetTheClosestAccount(t *testing.T) {
	for _, c := range []struct{ caller, inCluster, inManifests string }{
		{"*", "", ""},
		{"shop/web", "", ""},
		{"jobs/*", "", ""},
		{"service/api", "", ""},
		{"shop/wbe", "mean shop/web?", "mean shop/web?"},
		{"shop/frontend", "mean shop/web?", "mean shop/web?"},
		{"deploy/frontend", "mean shop/web?", "mean shop/web?"},
		{"sa/web", "mean shop/web?", "mean shop/web?"},
		{"ns/jobs", "mean jobs/*?", "mean jobs/*?"},
		{"shop/all", "mean *?", "mean *?"},
		{"jobs/all", "mean jobs/*?", "mean jobs/*?"},
		{"shop/batch.jobs", "mean jobs/batch?", "mean jobs/batch?"},
		{"shop/batch", "mean jobs/batch?", ""},
		{"shop/jobs", "mean jobs/*?", ""},
		{"jbos/*", "mean jobs/*?", ""},
		{"jobs/bat", "mean jobs/batch?", ""},
		{"shop/batch.worker", "no such service account exists", ""},
		{"billing/export", "no such service account exists", ""},
	} {
		for source, want := range map[Source]string{Cluster: c.inCluster, Manifests: c.inManifests} {
			a := NewAccounts(source)
			a.Add("shop", "web", "frontend")
			a.Add("jobs", "batch", "")
			a.Add("service", "api", "")
			limit := nodecache.RateLimit{Caller: c.caller}
			expectSuffix(t, c.caller, a.Callers("shop", limit, limit), want)
		}
	}
}

func TestMethodsAreJudgedByDiscoveryOrElseByTheirForm(t *testing.T) {
	owner := &nodecache.Owner{
		Pods: []nodecache.PodView{{Pod: &nodecache.Pod{Common: &nodecache.Common{}}}},
		Info: &nodecache.Info{Ports: []nodecache.PortInfo{{Port: 50051, Services: []nodecache.Service{
			{Name: "Bare", Methods: []string{"Get"}},
			{Name: "shop.Cart", Methods: []string{"Say"}},
		}}}},
	}
	for _, c := range []struct{ method, discovered, unknown string }{
		{"*", "", ""},
		{"shop.Cart/Say", "", ""},
		{"shop.Cart/say", "mean Say?", ""},
		{"Cart/Say", "mean shop.Cart?", "use the full name"},
		{"Bare/Get", "", "use the full name"},
		{"api/*", "use pkg.Service/Method", "use pkg.Service/Method"},
		{"api/orders", "", ""},
	} {
		pod := &nodecache.Common{IdentityPorts: []uint16{8080}, RateLimits: []nodecache.RateLimit{{Method: c.method}}}
		expectSuffix(t, c.method, Methods(pod, owner), c.discovered)
		expectSuffix(t, c.method, Methods(pod, nil), c.unknown)
	}
}
