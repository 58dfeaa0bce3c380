package workloads_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestReportShowsTheKindAndExistenceOfWorkloads(t *testing.T) {
	store := kube.NewStore(nodecache.New(nodecache.Options{}), nil)
	for _, p := range []struct{ kind, owner, label string }{ // no pod is ready
		{"ReplicaSet", "web-5f", "pod-template-hash"},
		{"ReplicaSet", "cart-5f", "rollouts-pod-template-hash"},
		{"ReplicaSet", "bare", "app"},
		{"StatefulSet", "db", "controller-revision-hash"},
	} {
		store.Upsert(kube.Convert(podtest.New("shop", p.owner+"-0", podtest.UID(p.owner+"-0"),
			podtest.Label(p.label, "5f"), podtest.OwnedBy(p.kind, p.owner, p.owner))))
	}
	for _, test := range []struct {
		stored, shown string
		gone          bool
	}{
		{"Deployment/web", "Deployment/web", false},
		{"Deployment/cart", "Rollout/cart", false},
		{"ReplicaSet/bare", "ReplicaSet/bare", false},
		{"StatefulSet/db", "StatefulSet/db", false},
		{"Deployment/db", "Deployment/db", true},
		{"", "", false},
	} {
		p := callstats.Party{Namespace: "shop", Workload: test.stored}
		report := callstats.Report{Rows: []callstats.Row{{Caller: p, Callee: p}}}
		workloads.NewLookup(store).UpdateReport(&report)
		r := report.Rows[0]
		if r.Caller.Workload != test.shown || r.Callee != r.Caller || r.CallerGone != test.gone || r.CalleeGone != test.gone {
			t.Errorf("%+v: got %+v", test, r)
		}
	}
}
