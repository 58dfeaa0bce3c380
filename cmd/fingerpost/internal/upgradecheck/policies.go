package upgradecheck

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
)

// policySteps returns a step for each namespace in which enforced policies target permissive pods.
func policySteps(ctx context.Context, api *kubeclient.Client) (steps []string, err error) {
	enforced := map[string]authz.Rules{}
	err = kubeclient.Each(ctx, api, authz.PoliciesPath, "", func(data *json.RawMessage) {
		if p, err := authz.Decode(*data); err == nil && p.Spec.Mode == authz.ModeEnforce {
			enforced[p.Namespace] = append(enforced[p.Namespace], p)
		}
	})
	if err != nil && kubeclient.Code(err) != http.StatusNotFound { // the CRD is optional
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(enforced)) {
		path := "/api/v1/namespaces/" + name
		var namespace metav1.PartialObjectMetadata
		if err := api.Get(ctx, path, &namespace); err != nil {
			return nil, err
		}
		affected := permissiveTargets{namespace: &namespace.ObjectMeta, enforced: enforced[name]}
		if err := kubeclient.Each(ctx, api, path+"/pods", "", affected.addPod); err != nil {
			return nil, err
		}
		if len(affected.workloads) > 0 {
			steps = append(steps, affected.step())
		}
	}
	return steps, nil
}

// permissiveTargets collects the permissive workloads of a namespace that have enforced policies, and these policies.
type permissiveTargets struct {
	namespace           *metav1.ObjectMeta
	enforced            authz.Rules
	workloads, policies []string
}

func (t *permissiveTargets) addPod(p *corev1.Pod) {
	pod := &kube.Convert(p).Pod
	isStrict := cmp.Or(p.Labels[mtls.Label], t.namespace.Labels[mtls.Label]) == mtls.Strict
	hasEnded := p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
	if pod.TLS == nodecache.TLSDisabled || isStrict || hasEnded {
		return
	}
	for _, policy := range t.enforced.OfPod(pod) {
		t.workloads = append(t.workloads, authz.WorkloadOf(pod))
		t.policies = append(t.policies, policy.Name)
	}
}

func (t *permissiveTargets) step() string {
	sorted := func(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }
	namespace := t.namespace.Name
	return fmt.Sprintf("A permissive pod with an enforced AuthorizationPolicy now rejects plaintext, and tunnels that no rule allows. "+
		"In namespace %s, this affects %s. Resolve what `%s` and `%s` list, and then label these workloads %s. "+
		"To postpone that, stop enforcing the policies, which allows all callers: `%s`.",
		namespace,
		format.Abbreviate(sorted(t.workloads)),
		shell.Command("kubectl fingerpost tls status --check -n %s", namespace),
		shell.Command("kubectl fingerpost authz denials -n %s", namespace),
		mtls.Label+"="+mtls.Strict,
		shell.Command("kubectl -n %s patch fpauthz %s --type merge -p %s", namespace, sorted(t.policies), `{"spec":{"mode":"Shadow"}}`))
}
