package agentclient

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
)

// recollect asks the agent of a node that runs a pod of the owner: an agent asks pods of its own node.
func (c *cluster) recollect(ctx context.Context, query url.Values) ([]byte, error) {
	owners, err := adminapi.Get[[]agent.OwnerView](ctx, c, adminapi.Owners, nil)
	if err != nil {
		return nil, err
	}
	owner := query.Get("owner")
	namespace, name, _ := strings.Cut(owner, "/")
	all, err := c.agents.Agents(ctx)
	if err != nil {
		return nil, err
	}
	for _, o := range owners {
		names := []string{o.Name, WithoutKind(o.Name), o.Workload, WithoutKind(o.Workload), "Deployment/" + WithoutKind(o.Workload)}
		if o.Key != owner && (o.Namespace != namespace || !slices.Contains(names, name)) {
			continue
		}
		for _, id := range o.Pods {
			namespace, name, _ := strings.Cut(id, "/")
			var pod corev1.Pod
			if err := c.api.Get(ctx, "/api/v1/namespaces/"+namespace+"/pods/"+name, &pod); err != nil {
				return nil, err
			}
			if i := slices.IndexFunc(all, func(a agents.Agent) bool { return a.Node == pod.Spec.NodeName }); i >= 0 {
				return c.agents.Send(ctx, all[i], adminapi.Recollect.Method, adminapi.Recollect.Path, query)
			}
		}
	}
	if !c.mayExec {
		return nil, fmt.Errorf("%w of namespace %s, which recollect needs", podexec.ErrForbidden, c.agents.Namespace())
	}
	return nil, fmt.Errorf("there is no owner %s with pods on a node that has an agent; see fingerpost owners", owner)
}
