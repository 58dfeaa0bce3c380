package upgradecheck

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// cgroupKernel is the first kernel on which agents can authenticate a client by its cgroup.
var cgroupKernel = version.MajorMinor(5, 15)

// Identity returns an error if agents that require identity by default may reject a client that v0.7.0 serves, after it
// has printed the step.
func Identity(ctx context.Context, api *kubeclient.Client, namespace string, out io.Writer) error {
	var workloads []string
	err := retryRead(ctx, func() (err error) {
		workloads, err = findUnauthenticated(ctx, api, namespace)
		return err
	})
	if err != nil {
		return fmt.Errorf("nothing was changed: cannot check whether agents can authenticate their clients: %w. "+
			"Try again, or skip this check with --no-hooks", err)
	}
	if len(workloads) == 0 {
		return nil
	}
	fmt.Fprintf(out, "Agents now reject clients whose pod they cannot authenticate, which may include %s. "+
		"To keep serving such clients, add `--set-literal agent.env.FINGERPOST_REQUIRE_IDENTITY=false`. "+
		"If `kubectl fingerpost proxies -A -o wide` shows that all clients are authenticated, set it to true instead.\n",
		format.Abbreviate(workloads))
	return errors.New("nothing was changed: new defaults can reject clients. Follow the steps above, and upgrade again")
}

// findUnauthenticated returns the sorted names of the workloads that the agents of v0.7.0 may serve without authentication.
func findUnauthenticated(ctx context.Context, api *kubeclient.Client, namespace string) ([]string, error) {
	hasCgroups := map[string]bool{} // by node, for those with an agent of v0.7.0
	err := api.EachAgentPod(ctx, namespace, func(p *corev1.Pod) {
		if p.Annotations[safeDefaults] == "" {
			hasCgroups[p.Spec.NodeName] = slices.ContainsFunc(p.Spec.Containers, canUseBPF)
		}
	})
	if err != nil || len(hasCgroups) == 0 {
		return nil, err
	}
	err = kubeclient.Each(ctx, api, "/api/v1/nodes", "", func(n *corev1.Node) {
		kernel, err := version.ParseGeneric(n.Status.NodeInfo.KernelVersion)
		if hasCgroups[n.Name] && err == nil && kernel.LessThan(cgroupKernel) {
			hasCgroups[n.Name] = false
		}
	})
	if err != nil {
		return nil, err
	}
	names := map[string]bool{}
	err = kubeclient.Each(ctx, api, "/api/v1/pods", "", func(p *corev1.Pod) {
		byCgroup, isUpgraded := hasCgroups[p.Spec.NodeName]
		if isUpgraded && dependents.Is(p, namespace) && mayBeRejected(p, byCgroup) {
			names[dependents.WorkloadName(p)] = true
		}
	})
	return slices.Sorted(maps.Keys(names)), err
}

func canUseBPF(c corev1.Container) bool {
	s := c.SecurityContext
	return s != nil && s.Capabilities != nil && slices.Contains(s.Capabilities.Add, "BPF")
}

// mayBeRejected reports whether the kernel may fail to authenticate a client. byCgroup is set if the agent of its node
// has the cgroup method. The other methods depend on the CNI plugin, and do not work in the host's network.
func mayBeRejected(p *corev1.Pod, byCgroup bool) bool {
	usesSocket := slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.HostPath != nil && path.Clean(v.HostPath.Path) == dependents.SocketDirectory
	})
	if !usesSocket {
		return false
	}
	isStatic := p.Annotations[corev1.MirrorPodAnnotationKey] != ""
	isSandboxed := p.Spec.RuntimeClassName != nil && injection.IsSandboxed(*p.Spec.RuntimeClassName)
	return !byCgroup || isStatic || isSandboxed
}
