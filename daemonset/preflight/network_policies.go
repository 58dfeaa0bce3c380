package preflight

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/daemonset/preflight/internal/netpol"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

const restrictPorts = "restrict ports with an AuthorizationPolicy, which is binding only in strict mode"

// checkNetworkPolicies reports the NetworkPolicies that block mTLS or would block it, and the ports that mTLS opens. It
// reports nothing if the cluster has no policies.
func (c *cluster) checkNetworkPolicies(ctx context.Context) {
	const about = "network policies"
	var policies []*networkingv1.NetworkPolicy
	err := kubeclient.Each(ctx, c.Client, "/apis/networking.k8s.io/v1/networkpolicies", "", func(p *networkingv1.NetworkPolicy) {
		policies = append(policies, p.DeepCopy())
	})
	if c.namespaces == nil || kubeclient.Code(err) == http.StatusNotFound || err == nil && len(policies) == 0 {
		return
	}
	analysis, hasPods := netpol.New(policies), false
	if err == nil {
		err = kubeclient.Each(ctx, c.Client, "/api/v1/services", "", analysis.AddService)
	}
	if err == nil {
		err = kubeclient.Each(ctx, c.Client, "/api/v1/pods", "", func(p *corev1.Pod) {
			if ns := c.namespaces[p.Namespace]; ns != nil && mayUseTLS(p, ns) {
				analysis.AddPod(p, ns)
				hasPods = true
			}
		})
	}
	if err != nil {
		c.add(about, Unknown, reason(err), "")
		return
	}
	effects := slices.DeleteFunc(analysis.Effects(), func(e netpol.Effect) bool { return !c.covers(e.Policy.Namespace) })
	var opened []string
	for _, e := range effects {
		if len(e.Blocking) > 0 {
			c.addBlockingPolicy(e)
		} else {
			opened = append(opened, fmt.Sprintf("%s/%s (%s)", e.Policy.Namespace, e.Policy.Name, describePorts(e.Opened)))
		}
	}
	switch {
	case !hasPods:
		c.add(about, Good, "no pod has a sidecar yet", "repeat this check after you enable injection, and before you enable mTLS")
	case len(opened) > 0:
		found := fmt.Sprintf("with mTLS, port %d also opens ports that these policies deny: %s", mtls.Port, abbreviate(opened))
		c.add(about, Note, found, restrictPorts)
	case len(effects) == 0:
		c.add(about, Good, fmt.Sprintf("no policy blocks port %d between pods with sidecars", mtls.Port), "")
	}
}

// checkPluginPolicies reports the network plugins' own policies, which [cluster.checkNetworkPolicies] cannot analyze.
func (c *cluster) checkPluginPolicies(ctx context.Context) {
	var found []string
	for _, r := range []struct{ group, version, resource string }{
		{"cilium.io", "v2", "ciliumnetworkpolicies"},
		{"cilium.io", "v2", "ciliumclusterwidenetworkpolicies"},
		{"crd.projectcalico.org", "v1", "networkpolicies"},
		{"crd.projectcalico.org", "v1", "globalnetworkpolicies"},
	} {
		groupVersion := r.group + "/" + r.version
		if served, _ := c.serves(ctx, groupVersion, r.resource); !served {
			continue
		}
		var list struct{ Items []struct{} }
		err := c.Query(ctx, "/apis/"+groupVersion+"/"+r.resource, url.Values{"limit": {"1"}}, nil, &list)
		if err != nil || len(list.Items) > 0 {
			found = append(found, r.resource+"."+r.group)
		}
	}
	if len(found) > 0 {
		c.add("other network policies", Note, "ports not analyzed: "+strings.Join(found, ", "), fmt.Sprintf(
			"for mTLS, these policies must allow TCP port %d wherever they allow a connection between pods; "+
				"that bypasses their L7 rules and opens the server's other ports to the same clients, so first %s",
			mtls.Port, restrictPorts))
	}
}

// mayUseTLS reports whether a pod has mTLS, or would get it from its namespace's mTLS label and a restart.
func mayUseTLS(p *corev1.Pod, ns *corev1.Namespace) bool {
	hasSidecar := sidecarResources(&p.Spec) != nil || cmp.Or(p.Labels[injection.Label], ns.Labels[injection.Label]) == injection.Envoy
	return !isTerminated(p) && !p.Spec.HostNetwork && (injection.HasTLS(&p.Spec) || hasSidecar && p.Labels[mtls.Label] != mtls.Disabled)
}

func (c *cluster) addBlockingPolicy(e netpol.Effect) {
	// The patch addresses rules by index, so it must fail if the policy has changed.
	patch := fmt.Sprintf(`[{"op":"test","path":"/metadata/generation","value":%d}`, e.Policy.Generation)
	var directions []string
	for _, r := range e.Blocking {
		patch += fmt.Sprintf(`,{"op":"add","path":"/spec/%s/%d/ports/-","value":{"port":%d}}`, r.Direction, r.Index, mtls.Port)
		directions = append(directions, r.Direction)
	}
	found := fmt.Sprintf("its %s rules lack the mTLS port %d for connections that they allow, such as from %s to port %d of %s",
		strings.Join(slices.Compact(directions), " and "), mtls.Port, e.Example.From, e.Example.Port, e.Example.To)
	state, means := Note, "these connections would fail with mTLS, even in permissive mode: allow the port before you enable mTLS"
	if e.Example.HasTLS {
		state, means = Missing, "these connections fail or fall back to plaintext: allow the port"
	}
	if e.IfBlocksIgnorePods && !c.hasCilium {
		state, means = Note, "if the network plugin applies no ipBlock to pods, like Cilium, "+means
	}
	if len(e.Opened) > 0 {
		means += "; that also opens " + describePorts(e.Opened) + " to the same clients: " + restrictPorts
	}
	if c.hasL7Conflicts {
		means += "; the port bypasses Cilium's L7 rules, so resolve the findings about them first"
	}
	f := c.add("NetworkPolicy "+e.Policy.Namespace+"/"+e.Policy.Name, state, found, means)
	f.Command = c.Shell.command(patchNetworkPolicy.with(e.Policy.Namespace, e.Policy.Name, patch+"]"))
}

func describePorts(ports []uint16) string {
	numbers := make([]string, len(ports))
	for i, port := range ports {
		numbers[i] = fmt.Sprint(port)
	}
	if len(ports) == 1 {
		return "port " + numbers[0]
	}
	return "ports " + strings.Join(numbers, ", ")
}
