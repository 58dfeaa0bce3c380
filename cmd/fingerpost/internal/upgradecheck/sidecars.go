package upgradecheck

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/namecheck"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
)

// sidecarsContainer is the container of the hook's pod that runs [Sidecars].
const sidecarsContainer = "sidecars"

// workload has the pods of one workload whose sidecars are too old.
type workload struct {
	nodecache.Workload
	pods  []string
	owner string // the name of the object that directly controls one of the pods
}

// Sidecars returns an error if pods have an injected sidecar that the new agents do not support, after it has printed
// how to replace the pods of each workload. hook is the name of the pod in which it runs.
func Sidecars(ctx context.Context, api *kubeclient.Client, namespace, hook string, out io.Writer) error {
	var found map[string]*workload
	err := retryRead(ctx, func() (err error) {
		found, err = findUnsupported(ctx, api, namespace)
		return err
	})
	if err != nil {
		return fmt.Errorf("nothing was changed: cannot check the sidecars of running pods: %w. "+
			"Try again, or skip this check with --no-hooks", err)
	}
	if len(found) == 0 {
		return nil
	}
	names := slices.Sorted(maps.Keys(found))
	for _, name := range names {
		fmt.Fprintf(out, "%s: %s.\n", name, found[name].remedy(ctx, api))
	}
	// The summary comes last, because the pod's status keeps only the end of the log.
	return fmt.Errorf("nothing was changed: pods of %s have sidecars older than bootstrap version %d, which this release "+
		"does not support. Replace these pods as `%s` describes, and upgrade again. "+
		"If the installed release is older than v0.7.0, first upgrade to v0.7.0",
		format.Abbreviate(names), bootstrapversion.Oldest,
		shell.Command("kubectl -n %s logs %s -c %s", namespace, hook, sidecarsContainer))
}

// findUnsupported returns the workloads with unsupported sidecars, by their [dependents.WorkloadName]. It returns none
// if the namespace has no agents, because Argo CD also runs the hook before a first installation.
func findUnsupported(ctx context.Context, api *kubeclient.Client, namespace string) (map[string]*workload, error) {
	hasAgents := false
	err := api.EachAgentPod(ctx, namespace, func(*corev1.Pod) { hasAgents = true })
	if err != nil || !hasAgents {
		return nil, err
	}
	found := map[string]*workload{}
	err = kubeclient.Each(ctx, api, "/api/v1/pods", "", func(p *corev1.Pod) {
		if !dependents.Is(p, namespace) || !hasUnsupportedSidecar(&p.Spec) {
			return
		}
		name := dependents.WorkloadName(p)
		if found[name] == nil {
			found[name] = &workload{Workload: dependents.Workload(p)}
		}
		w := found[name]
		w.pods = append(w.pods, p.Name)
		if owner := namecheck.Controller(p); owner != nil {
			w.owner = owner.Name
		}
	})
	return found, err
}

// hasUnsupportedSidecar reports whether a pod or template has an injected sidecar whose bootstrap is too old, or states
// no version. It cannot tell for an Envoy that users configure themselves.
func hasUnsupportedSidecar(spec *corev1.PodSpec) bool {
	for _, c := range spec.InitContainers {
		isInjected := c.Name == wellknown.SidecarContainer && len(c.Args) > 1 && c.Args[0] == "--config-yaml"
		if !isInjected {
			continue
		}
		bootstrap := c.Args[1]
		if !strings.Contains(bootstrap, bootstrapversion.MetadataKey) {
			return true
		}
		version, err := strconv.Atoi(bootstrapversion.InArgument(bootstrap))
		return err == nil && version < bootstrapversion.Oldest
	}
	return false
}
