package preflight

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/namecheck"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// checkPolicyTargets reports the AuthorizationPolicies that are invalid, and the targets that a policy does not protect.
func (c *cluster) checkPolicyTargets(ctx context.Context) {
	const about = "policy targets"
	var policies []*authz.Policy
	err := kubeclient.Each(ctx, c.Client, c.covered(authz.PoliciesPath), "", func(data *json.RawMessage) {
		if p, err := authz.Decode(*data); err == nil { // the API server has validated the metadata
			policies = append(policies, p)
		}
	})
	if err != nil && c.controller != nil && kubeclient.Code(err) != http.StatusNotFound {
		c.add(about, Unknown, reason(err), "")
	}
	if len(policies) == 0 {
		return
	}
	workloads, err := c.listWorkloads(ctx)
	if err != nil {
		c.add(about, Unknown, reason(err), "")
	}
	for _, p := range policies {
		name := authz.Kind + " " + p.Key().String()
		if p.Err != nil {
			c.add("invalid policies", Note, name+" is invalid: "+format.OneLine(p.Err),
				"an invalid policy allows no calls: correct it").Severity = diagnosis.Warning
			continue
		}
		if err == nil {
			c.addUnprotectedTargets(about, p, workloads)
		}
	}
}

// addUnprotectedTargets reports the targets that match no workload, or pods without mTLS. That is a failure if the policy
// is enforced, unless it also names a workload that exists, or also protects other workloads of its namespace.
func (c *cluster) addUnprotectedTargets(about string, p *authz.Policy, w *policyTargets) {
	names := w.all[p.Namespace]
	var unmatched, plaintext, besideProtected []string
	for _, t := range p.Spec.TargetRefs {
		name := t.Kind + "/" + cmp.Or(t.Name, p.Namespace)
		switch {
		case t.Kind != authz.KindNamespace && !slices.ContainsFunc(names, t.Matches):
			unmatched = append(unmatched, name)
		case !slices.ContainsFunc(w.withoutTLS[p.Namespace], t.Matches):
		case t.Kind == authz.KindNamespace && slices.ContainsFunc(w.withTLS[p.Namespace], t.Matches):
			besideProtected = append(besideProtected, name)
		default:
			plaintext = append(plaintext, name)
		}
	}
	isEnforced := p.Spec.Mode == authz.ModeEnforce
	add := func(about string, fails bool, found, fix string) *Finding {
		state := Note
		if fails && isEnforced {
			state = Missing
		}
		return c.add(about, state, authz.Kind+" "+p.Key().String()+": "+found, fix)
	}
	for _, name := range unmatched {
		add(about, len(unmatched) == len(p.Spec.TargetRefs), "no workload matches "+name+suggest.DidYouMean(name, names),
			"this target protects nothing: correct or remove it")
	}
	const aboutTLS = "policies without mTLS"
	const enableTLS = "such pods accept every caller: give them a sidecar and the label " + mtls.Label + ", and restart them"
	if len(plaintext) > 0 {
		add(aboutTLS, true, "pods of "+abbreviate(plaintext)+" have no mTLS", enableTLS)
	} else if len(besideProtected) > 0 {
		f := add(aboutTLS, false, "some pods of "+abbreviate(besideProtected)+" have no mTLS", enableTLS)
		if isEnforced {
			f.Severity = diagnosis.Warning
		}
	}
}

// policyTargets has the KIND/NAME of everything that a policy can target, by namespace.
type policyTargets struct{ all, withTLS, withoutTLS map[string][]string }

func (c *cluster) listWorkloads(ctx context.Context) (*policyTargets, error) {
	workloads := &policyTargets{all: map[string][]string{}, withTLS: map[string][]string{}, withoutTLS: map[string][]string{}}
	add := func(to map[string][]string, namespace string, names ...string) {
		for _, name := range names {
			if name != "" && !slices.Contains(to[namespace], name) {
				to[namespace] = append(to[namespace], name)
			}
		}
	}
	for _, k := range settingKinds { // they may have no pods at the moment
		path := "/apis/" + k.apiVersion + "/" + strings.ToLower(k.kind) + "s"
		err := kubeclient.EachMetadata(ctx, c.Client, c.covered(path), func(w *metav1.PartialObjectMetadata) {
			if owner := metav1.GetControllerOf(w); owner == nil || owner.Kind != "CronJob" {
				add(workloads.all, w.Namespace, format.StoredWorkload(k.kind+"/"+w.Name))
			}
		})
		if err != nil && k.kind != authz.KindRollout { // Argo Rollouts is optional
			return nil, err
		}
	}
	err := kubeclient.Each(ctx, c.Client, c.covered("/api/v1/pods"), "", func(p *corev1.Pod) {
		m := authz.PodMetadata{
			Name:         p.Name,
			GenerateName: p.GenerateName,
			TemplateHash: cmp.Or(p.Labels["pod-template-hash"], p.Labels["rollouts-pod-template-hash"]),
			RevisionHash: p.Labels["controller-revision-hash"],
			JobName:      p.Labels["job-name"],
		}
		if owner := namecheck.Controller(p); owner != nil {
			m.OwnerKind, m.OwnerName = owner.Kind, owner.Name
		}
		origin, possible, adopter := m.Origin()
		var names []string
		if len(possible) > 0 || adopter != "" { // as in [authz.Rules.OfPod]
			names = append(names, "Pod/"+p.Name)
		}
		names = slices.Concat(names, possible, []string{origin, adopter})
		add(workloads.all, p.Namespace, names...)
		switch {
		case isTerminated(p), p.DeletionTimestamp != nil:
		case injection.HasTLS(&p.Spec):
			add(workloads.withTLS, p.Namespace, names...)
		default:
			add(workloads.withoutTLS, p.Namespace, names...)
		}
	})
	return workloads, err
}
