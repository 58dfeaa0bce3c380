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
		t.Errorf("older agents cannot read the transition, which has the ports %v", ports)
	}
	r.Policies = append(r.Policies, shadow(5432), shadow(6379))
	for _, port := range []uint16{5432, 6379} {
		result, _ := authz.Rules{newTransition(r)}.Decide(authz.Call{Tunnel: true, Port: port})
		if result != authz.Allowed {
			t.Errorf("a tunnel to port %d is %s", port, result)
		}
	}
}
