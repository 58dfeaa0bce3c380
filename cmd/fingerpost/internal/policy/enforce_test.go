package policy

import (
	"testing"

	"github.com/fingerpost/fingerpost/internal/authz"
)

func TestTransitionAllowsTheTunnelsThatAnyPolicyAllows(t *testing.T) {
	const db = "StatefulSet/db"
	shadow := func(ports ...int32) authz.PolicyView {
		p := authz.New("shop", "p", authz.ModeShadow, authz.TargetOf(db))
		p.Spec.Rules = []authz.Rule{{Ports: ports}}
		return p.View()
	}
	r := &authz.Report{Workloads: []authz.Workload{{Name: db, Pods: 1}}, Policies: []authz.PolicyView{shadow(), shadow()}}
	if ports := newTransition(r).View().Ports; ports != nil {
		t.Errorf("no policy has ports, but the transition has %v", ports)
	}
	r.Policies = append(r.Policies, shadow(5432), shadow(6379))
	for _, port := range []uint16{5432, 6379} {
		result, _ := authz.Rules{newTransition(r)}.Decide(authz.Call{Tunnel: true, Port: port})
		if result != authz.Allowed {
			t.Errorf("a tunnel to port %d is %s", port, result)
		}
	}
}

func TestAMissingNodeMayHaveCallsToAnyTarget(t *testing.T) {
	const db = "StatefulSet/db"
	for _, target := range []authz.Target{authz.TargetOf(db), {Kind: authz.KindNamespace}, authz.TargetOf("CronJob/backup")} {
		r := &run{report: authz.Report{
			Namespace: "shop", Unanswered: []string{"n2"},
			Workloads: []authz.Workload{{Name: db, Pods: 1, TLS: 1, Reporting: 1}},
			Policies:  []authz.PolicyView{authz.New("shop", "p", authz.ModeShadow, target).View()},
		}}
		if got := r.unreadTargets(); len(got) != 1 {
			t.Errorf("%v: the unread targets are %v, want one", target, got)
		}
		r.report.Policies[0].Mode = authz.ModeEnforce
		if got := r.unreadTargets(); got != nil {
			t.Errorf("%v is already enforced, but the unread targets are %v", target, got)
		}
	}
}
