package uninstall

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
)

// workloads holds the users' objects that are affected by injection.
type workloads struct {
	labelled    []nodecache.Workload // workloads, pod templates and namespaces with the injection label
	tlsLabelled []nodecache.Workload // likewise, with the mTLS label
	inManifest  []nodecache.Workload // workloads whose own pod template mounts the agent's sockets
	injected    map[nodecache.Workload]*injectedPods
	pending     map[string][]string // pending injected pods, by namespace
	terminating int                 // injected pods that need no restart
	// rolls holds the workloads that exist and replace their pods on a rolling restart.
	rolls map[nodecache.Workload]bool
	// inTemplate holds the workloads whose pod template has an injection label that can be removed.
	inTemplate map[nodecache.Workload]bool
}

// injectedPods holds a workload's pods that mount the agent's sockets.
type injectedPods struct {
	names     []string
	proxyless bool // without a sidecar
	hasTLS    bool // at least one pod uses mTLS
	finite    bool // the pods run to completion
	isServer  bool // the application declares a port
}

// workload holds the fields that are decoded from a Deployment, CronJob or similar object.
type workload struct {
	Metadata metav1.ObjectMeta
	Spec     struct {
		WorkloadRef    *struct{}
		Selector       metav1.LabelSelector
		Paused         bool
		UpdateStrategy struct{ Type string }
		Template       corev1.PodTemplateSpec
		JobTemplate    struct {
			Spec struct{ Template corev1.PodTemplateSpec }
		}
	}
}

var (
	podKind       = kind{Kind: "Pod", version: "v1", resource: "pods"}
	workloadKinds = []kind{
		{Kind: "Deployment", group: "apps", version: "v1", resource: "deployments"},
		{Kind: "StatefulSet", group: "apps", version: "v1", resource: "statefulsets"},
		{Kind: "DaemonSet", group: "apps", version: "v1", resource: "daemonsets"},
		{Kind: "ReplicaSet", group: "apps", version: "v1", resource: "replicasets", selector: injection.Label},
		{Kind: "CronJob", group: "batch", version: "v1", resource: "cronjobs"},
		rolloutKind,
	}
	rolloutKind = kind{Kind: "Rollout", group: "argoproj.io", version: "v1alpha1", resource: "rollouts"}
)

// findWorkloads lists all pods and workloads in the cluster. It also returns any RBAC permissions that are missing to
// do so.
func (u *uninstaller) findWorkloads(ctx context.Context) (w *workloads, lacking []string, err error) {
	w = &workloads{
		injected:   map[nodecache.Workload]*injectedPods{},
		pending:    map[string][]string{},
		inTemplate: map[nodecache.Workload]bool{},
		rolls:      map[nodecache.Workload]bool{},
	}
	check := func(k *kind, err error) error {
		// Argo Rollouts is optional. The API server checks permissions before it checks that a resource exists.
		if code := kubeclient.Code(err); k.Kind == rolloutKind.Kind && (code == http.StatusNotFound || code == http.StatusForbidden) {
			return nil
		}
		if kubeclient.Code(err) == http.StatusForbidden {
			lacking = append(lacking, "list "+k.String())
			return nil
		}
		return err
	}
	err = check(&namespaceKind, kubeclient.Each(ctx, u.api, "/api/v1/namespaces", "", func(ns *object) {
		id := nodecache.Workload{Kind: "Namespace", Name: ns.Metadata.Name}
		if metav1.HasLabel(ns.Metadata, injection.Label) {
			w.labelled = append(w.labelled, id)
		}
		if metav1.HasLabel(ns.Metadata, mtls.Label) {
			w.tlsLabelled = append(w.tlsLabelled, id)
		}
	}))
	tests := map[string]bool{}
	if err == nil {
		err = check(&namespaceKind, kubeclient.Each(ctx, u.api, "/api/v1/namespaces", testNamespaces, func(ns *object) { tests[ns.Metadata.Name] = true }))
	}
	for _, k := range workloadKinds {
		if err != nil {
			return nil, nil, err
		}
		err = check(&k, kubeclient.Each(ctx, u.api, k.path(k.version, ""), k.selector, func(o *workload) {
			id := nodecache.Workload{Namespace: o.Metadata.Namespace, Kind: k.Kind, Name: o.Metadata.Name}
			// A Rollout can be restarted while it is paused.
			w.rolls[id] = k.Kind == rolloutKind.Kind ||
				format.RolloutTarget(id) != "" && !o.Spec.Paused && o.Spec.UpdateStrategy.Type != "OnDelete"
			if metav1.GetControllerOf(&o.Metadata) != nil {
				return // the label and template come from the owner
			}
			if o.Spec.WorkloadRef != nil {
				return // the Rollout has no template, and the removal patch would add an empty one
			}
			template := &o.Spec.Template
			if k.Kind == "CronJob" {
				template = &o.Spec.JobTemplate.Spec.Template
			}
			_, own := o.Metadata.Labels[injection.Label]
			_, ofPods := template.Labels[injection.Label]
			inManifest := hasSocketVolume(&template.Spec)
			w.inTemplate[id] = ofPods && !inManifest && o.Spec.Selector.MatchLabels[injection.Label] == ""
			if own || ofPods && !inManifest {
				w.labelled = append(w.labelled, id)
			}
			if metav1.HasLabel(o.Metadata, mtls.Label) || metav1.HasLabel(template.ObjectMeta, mtls.Label) && !inManifest {
				w.tlsLabelled = append(w.tlsLabelled, id)
			}
			if inManifest {
				w.inManifest = append(w.inManifest, id)
			}
		}))
	}
	if err != nil {
		return nil, nil, err
	}
	err = check(&podKind, kubeclient.Each(ctx, u.api, "/api/v1/pods", "", func(p *corev1.Pod) {
		if tests[p.Namespace] || !hasSocketVolume(&p.Spec) || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
			return
		}
		if p.DeletionTimestamp != nil {
			w.terminating++
			return
		}
		id := dependents.Workload(p)
		of := w.injected[id]
		if of == nil {
			of = &injectedPods{proxyless: !slices.ContainsFunc(p.Spec.InitContainers, func(c corev1.Container) bool { return c.Name == injection.Container })}
			w.injected[id] = of
		}
		of.names = append(of.names, p.Name)
		of.finite = of.finite || p.Spec.RestartPolicy != corev1.RestartPolicyAlways
		of.isServer = of.isServer || slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool { return len(c.Ports) > 0 })
		of.hasTLS = of.hasTLS || injection.HasTLS(&p.Spec)
		if p.Status.Phase == corev1.PodPending {
			w.pending[p.Namespace] = append(w.pending[p.Namespace], p.Name)
		}
	}))
	return w, lacking, err
}

func hasSocketVolume(s *corev1.PodSpec) bool {
	return slices.ContainsFunc(s.Volumes, func(v corev1.Volume) bool { return v.Name == injection.Volume })
}

// checkManifests describes the workloads whose pods could not start without an agent, or returns "" if there are none.
func (w *workloads) checkManifests(program string) string {
	if len(w.inManifest) == 0 {
		return ""
	}
	var names []string
	for _, id := range w.inManifest {
		names = append(names, id.Namespace+"/"+strings.ToLower(id.String()))
	}
	slices.Sort(names)
	return fmt.Sprintf("new pods of %s would wait for an agent forever, because their manifests contain the output "+
		"of `%s inject`; "+
		"remove it with `%[2]s uninject` and reapply them, or use --force", strings.Join(names, ", "), program)
}

// checkTLS describes the workloads whose pods use mTLS, or returns "" if there are none.
func (w *workloads) checkTLS(program string) string {
	var names []string
	for id, pods := range w.injected {
		if pods.hasTLS {
			names = append(names, id.Namespace+"/"+strings.ToLower(id.String()))
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return fmt.Sprintf("pods of %s use mTLS, so their calls would fail once their certificates expire. "+
		"Disable mTLS first: "+
		"change each %s label from strict to permissive, then remove it and restart these workloads (`%s tls status` "+
		"shows the remaining pods). To uninstall anyway, use --force",
		strings.Join(names, ", "), mtls.Label, program)
}

// printLabels prints the commands that remove a label, including the copies that the admission policy made in pod
// templates.
func printLabels(out io.Writer, labelled []nodecache.Workload, label string, removalPatch func(kind string) string) {
	if len(labelled) == 0 {
		return
	}
	fmt.Fprintf(out, "  The %s label has no effect without Fingerpost, but would apply to a future installation. "+
		"To remove it (on a workload, this restarts its pods):\n", label)
	byPatch := map[string][]nodecache.Workload{} // the patch depends on where the kind keeps its pod template
	for _, id := range labelled {
		patch := ""
		if id.Kind != namespaceKind.Kind {
			patch = removalPatch(id.Kind)
		}
		byPatch[patch] = append(byPatch[patch], id)
	}
	for _, patch := range slices.Sorted(maps.Keys(byPatch)) {
		targets := map[string][]string{} // by namespace
		for _, id := range byPatch[patch] {
			target := strings.ToLower(id.String())
			if id.Kind == rolloutKind.Kind { // other projects have a kind of the same name
				target = "rollout." + rolloutKind.group + "/" + id.Name
			}
			targets[id.Namespace] = append(targets[id.Namespace], target)
		}
		for _, namespace := range slices.Sorted(maps.Keys(targets)) {
			if names := targets[namespace]; patch == "" {
				fmt.Fprintln(out, "    "+shell.Command("kubectl label %s %s-", names, label))
			} else {
				fmt.Fprintln(out, "    "+patchCommand(namespace, names, patch))
			}
		}
	}
}

func patchCommand(namespace string, targets []string, patch string) string {
	return shell.Command("kubectl -n %s patch %s --type=merge -p %s", namespace, targets, patch)
}

// printSidecars lists the injected pods, explains what happens to them, and prints the commands to restart them.
func (w *workloads) printSidecars(out io.Writer) {
	if w.terminating > 0 {
		fmt.Fprintf(out, "  ignoring %s\n", format.Plural(w.terminating, "terminating pod"))
	}
	if len(w.injected) == 0 {
		fmt.Fprintln(out, "  no pods have a sidecar")
		return
	}
	all := slices.SortedFunc(maps.Keys(w.injected), nodecache.Workload.Compare)
	sidecars, proxyless := 0, 0
	table := cli.NewTable(out)
	table.Row("  NAMESPACE", "WORKLOAD", "PODS", "CLIENT")
	for _, id := range all {
		of, has := w.injected[id], "sidecar"
		if of.proxyless {
			has = "proxyless gRPC"
			proxyless += len(of.names)
		} else {
			sidecars += len(of.names)
		}
		table.Row("  "+id.Namespace, strings.ToLower(id.String()), len(of.names), has)
	}
	_ = table.Flush() // write errors are ignored, like those of other progress output
	if sidecars > 0 {
		fmt.Fprintln(out, "  Without agents, sidecars keep their last endpoints, with equal weights. "+
			"Within a few minutes, new connections bypass the sidecar.")
	}
	if proxyless > 0 {
		fmt.Fprintln(out, "  Without agents, proxyless gRPC clients keep their last endpoints, and new pods cannot "+
			"dial xds:/// targets. Change these targets first.")
	}
	w.printRestarts(out, all)
}

// printPending prints the commands that delete pods that are stuck waiting for an agent.
func (w *workloads) printPending(out io.Writer) {
	if len(w.pending) == 0 {
		return
	}
	fmt.Fprintln(out, "\nThese pods are waiting for an agent and will never start. "+
		"Delete them so that they are recreated without a sidecar:")
	for _, namespace := range slices.Sorted(maps.Keys(w.pending)) {
		fmt.Fprintln(out, "    "+shell.Command("kubectl -n %s delete pod %s", namespace, w.pending[namespace]))
	}
}

const argoApplication = "the Argo CD Application "

// managerOf describes the GitOps object that applies the installed objects, or returns "".
func managerOf(installed []object) string {
	for _, o := range installed {
		if id := o.Metadata.Annotations["argocd.argoproj.io/tracking-id"]; id != "" {
			name, _, _ := strings.Cut(id, ":")
			return argoApplication + name
		}
		if name := o.Metadata.Labels["helm.toolkit.fluxcd.io/name"]; name != "" {
			return "the HelmRelease " + o.Metadata.Labels["helm.toolkit.fluxcd.io/namespace"] + "/" + name
		}
	}
	return ""
}
