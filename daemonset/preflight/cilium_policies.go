package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/daemonset/preflight/internal/netpol"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// checkCiliumPolicies reports the L7 rules that bypass strict mode, or that mTLS bypasses.
func (c *cluster) checkCiliumPolicies(ctx context.Context) {
	conflicts, err := c.ciliumConflicts(ctx)
	if err != nil {
		c.add("Cilium L7 rules", Unknown, reason(err), "such rules bypass strict mode, and mTLS bypasses them")
		c.hasL7Conflicts = true
		return
	}
	for _, conflict := range conflicts {
		if !c.coversObject(conflict.Server) {
			continue
		}
		c.addCiliumConflict(conflict)
		c.hasL7Conflicts = true
	}
}

func (c *cluster) ciliumConflicts(ctx context.Context) ([]netpol.Conflict, error) {
	var analysis netpol.Cilium
	for _, resource := range []string{"ciliumnetworkpolicies", "ciliumclusterwidenetworkpolicies"} {
		// Without permission, the list is forbidden even if the resource does not exist.
		if served, err := c.serves(ctx, "cilium.io/v2", resource); err == nil && !served {
			continue
		}
		err := kubeclient.Each(ctx, c.Client, "/apis/cilium.io/v2/"+resource, "", analysis.AddPolicy)
		if err != nil && kubeclient.Code(err) != http.StatusNotFound {
			return nil, err
		}
	}
	if !analysis.HasL7Rules() {
		return nil, nil
	}
	if c.namespaces == nil {
		return nil, errors.New("failed to list namespaces")
	}
	if err := kubeclient.Each(ctx, c.Client, "/api/v1/services", "", analysis.AddService); err != nil {
		return nil, err
	}
	err := kubeclient.Each(ctx, c.Client, "/api/v1/pods", "", func(p *corev1.Pod) {
		if ns := c.namespaces[p.Namespace]; ns != nil && !isTerminated(p) && !p.Spec.HostNetwork {
			analysis.AddPod(p, ns, protectionOf(p, ns))
		}
	})
	return analysis.Conflicts(), err
}

func protectionOf(p *corev1.Pod, ns *corev1.Namespace) netpol.Protection {
	hasTLS := injection.HasTLS(&p.Spec)
	switch {
	case hasTLS && cmp.Or(p.Labels[mtls.Label], ns.Labels[mtls.Label]) == mtls.Strict:
		return netpol.Strict
	case hasTLS:
		return netpol.Permissive
	case mayUseTLS(p, ns):
		return netpol.MayUseTLS
	}
	return netpol.NoSidecar
}

func (c *cluster) addCiliumConflict(conflict netpol.Conflict) {
	about := conflict.Policy.Kind() + " " + conflict.Policy.String()
	found := fmt.Sprintf("an L7 %s rule applies to connections to ", conflict.Direction)
	switch conflict.Protection {
	case netpol.Strict:
		c.add(about, Missing, found+"the strict pod "+conflict.Server,
			"Cilium's proxy connects from the node, so the plaintext calls that it allows bypass strict mode and authorization: "+
				"replace the rule with an AuthorizationPolicy")
	case netpol.Permissive:
		c.add(about, Note, found+"the mTLS pod "+conflict.Server, fmt.Sprintf(
			"calls on port %d bypass the rule: add an AuthorizationPolicy with the same restrictions, "+
				"and remove the rule before you enable strict mode", mtls.Port))
	default:
		c.add(about, Note, found+conflict.Server, fmt.Sprintf(
			"with mTLS, calls on port %d would bypass the rule: add an AuthorizationPolicy with the same restrictions "+
				"before you allow that port or enable mTLS", mtls.Port))
	}
}
