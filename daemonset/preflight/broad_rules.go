package preflight

import (
	"context"
	"net/http"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// checkBroadRules reports the authorization rules that allow all calls, or all methods of a service, by omission.
func (c *cluster) checkBroadRules(ctx context.Context) {
	if c.controller == nil {
		return
	}
	const about = "rules that allow all"
	var omitting []string
	err := kubeclient.Each(ctx, c.Client, c.covered(authz.PoliciesPath), "", func(p *authz.Policy) {
		for _, rule := range p.Spec.Rules {
			if rule.AllowsAllByOmission() {
				omitting = append(omitting, p.Key().String()+" (rule "+rule.Name+")")
			}
		}
	})
	switch {
	case kubeclient.Code(err) == http.StatusNotFound:
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case len(omitting) > 0:
		c.add(about, Note, "grpc or methods is omitted or empty in "+abbreviate(omitting),
			"these rules allow all calls, or all methods of a service: list the methods, or confirm with "+
				`allCalls: true or methods: ["*"]`)
	}
}
