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

// addUnprotectedTargets reports the targets that match no workload, or only pods without mTLS. A policy in shadow mode,
// or one that also names a future workload, gets only a note.
func (c *cluster) addUnprotectedTargets(about string, p *authz.Policy, w *policyTargets) {
	names := w.all[p.Namespace]
	var unmatched, plaintext []string
	for _, t := range p.Spec.TargetRefs {
		name := t.Kind + "/" + cmp.Or(t.Name, p.Namespace)
		hasPods := slices.ContainsFunc(w.withPods[p.Namespace], t.Matches)
		switch {
		case t.Kind != authz.KindNamespace && !slices.ContainsFunc(names, t.Matches):
			unmatched = append(unmatched, name)
		case hasPods && !slices.ContainsFunc(w.withTLS[p.Namespace], t.Matches):
			plaintext = append(plaintext, name)
		}
	}
	var severity diagnosis.Severity
	if p.Spec.Mode == authz.ModeEnforce {
		severity = diagnosis.Warning
	}
	prefix := authz.Kind + " " + p.Key().String() + ": "
	for _, name := range unmatched {
		f := c.add(about, Note, prefix+"no workload matches "+name+suggest.DidYouMean(name, names),
			"this target protects nothing: correct or remove it")
		if len(unmatched) == len(p.Spec.TargetRefs) {
			f.Severity = severity
		}
	}
	if len(plaintext) > 0 {
		f := c.add("policies without mTLS", Note, prefix+"no pod of "+abbreviate(plaintext)+" has mTLS",
			"policies apply only to mTLS calls: give the pods a sidecar and the label "+mtls.Label+", and restart them")
		f.Severity = severity
	}
}

// policyTargets has the KIND/NAME of everything that a policy can target, by namespace.
type policyTargets struct{ all, withPods, withTLS map[string][]string }

func (c *cluster) listWorkloads(ctx context.Context) (*policyTargets, error) {
	workloads := &policyTargets{all: map[string][]string{}, withPods: map[string][]string{}, withTLS: map[string][]string{}}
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
		if isTerminated(p) {
			return
		}
		add(workloads.withPods, p.Namespace, names...)
		if injection.HasTLS(&p.Spec) {
			add(workloads.withTLS, p.Namespace, names...)
		}
	})
	return workloads, err
}
