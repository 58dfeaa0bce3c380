package uninstall

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// workloads are the users' objects that have to do with injection.
type workloads struct {
	labelled    []nodecache.Workload // with the label for injection, their own or that of their template; namespaces as well
	tlsLabelled []nodecache.Workload // the same with the label for TLS
	inManifest  []nodecache.Workload // with the agent's sockets in their own template of pods
	injected    map[nodecache.Workload]*injectedPods
	pending     map[string][]string // pods by namespace that have the agent's sockets, and have not started
}

// injectedPods are the pods of a workload that have the agent's sockets.
type injectedPods struct {
	names     []string
	proxyless bool // without a sidecar
	hasTLS    bool // at least one pod
}

// workload has the fields of a Deployment, a CronJob and the like that are read.
type workload struct {
	Metadata metav1.ObjectMeta
	Spec     struct {
		Template    corev1.PodTemplateSpec
		JobTemplate struct {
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
	}
)

// findWorkloads reads all pods and workloads of the cluster. It also returns the rights that are missing for it.
func (u *uninstaller) findWorkloads(ctx context.Context) (w *workloads, lacking []string, err error) {
	w = &workloads{injected: map[nodecache.Workload]*injectedPods{}, pending: map[string][]string{}}
	check := func(k *kind, err error) error {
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
			if metav1.GetControllerOf(&o.Metadata) != nil {
				return // the owner has the label and the template
			}
			id := nodecache.Workload{Namespace: o.Metadata.Namespace, Kind: k.Kind, Name: o.Metadata.Name}
			template := &o.Spec.Template
			if k.Kind == "CronJob" {
				template = &o.Spec.JobTemplate.Spec.Template
			}
			_, own := o.Metadata.Labels[injection.Label]
			_, ofPods := template.Labels[injection.Label]
			inManifest := hasSocketVolume(&template.Spec)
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
		id := workloadOf(p)
		of := w.injected[id]
		if of == nil {
			of = &injectedPods{proxyless: !slices.ContainsFunc(p.Spec.InitContainers, func(c corev1.Container) bool { return c.Name == injection.Container })}
			w.injected[id] = of
		}
		of.names = append(of.names, p.Name)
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

// workloadOf returns what a pod is made from. As in the agents, the kind for a Deployment is ReplicaSet, with the
// Deployment's name.
func workloadOf(p *corev1.Pod) nodecache.Workload {
	w := nodecache.Workload{Namespace: p.Namespace, Kind: "Pod", Name: p.Name}
	if owner := metav1.GetControllerOf(p); owner != nil && owner.Kind != "Node" {
		w.Kind, w.Name = owner.Kind, strings.TrimSuffix(owner.Name, "-"+p.Labels["pod-template-hash"])
	}
	return w
}

// checkManifests says which workloads would never start again without an agent. It is empty if there are none.
func (w *workloads) checkManifests(program string) string {
	if len(w.inManifest) == 0 {
		return ""
	}
	var names []string
	for _, id := range w.inManifest {
		names = append(names, id.Namespace+"/"+strings.ToLower(id.String()))
	}
	slices.Sort(names)
	return fmt.Sprintf("new pods of %s would wait for an agent for ever: their own manifests have what `%s inject` adds. "+
		"Apply them without it (%[2]s uninject), or say --force", strings.Join(names, ", "), program)
}

// checkTLS says which workloads have pods with TLS. It is empty if there are none.
func (w *workloads) checkTLS(program string) string {
	var names []string
	for id, pods := range w.injected {
		if pods.hasTLS {
			names = append(names, id.Namespace+"/"+cmp.Or(format.RolloutTarget(id), strings.ToLower(id.String())))
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return fmt.Sprintf("pods of %s have TLS, and their calls would fail once their certificates expire. Turn TLS off first: "+
		"change each label %s from strict to permissive, then remove it, and restart these workloads (`%s tls status` shows what is left). Or say --force",
		strings.Join(names, ", "), mtls.Label, program)
}

// printLabels says how to remove a label, with the copies that the policy for workloads made.
func printLabels(out io.Writer, labelled []nodecache.Workload, label string, removalPatch func(kind string) string) {
	if len(labelled) == 0 {
		return
	}
	fmt.Fprintf(out, "  The label %s has no effect any more, but a later installation would follow it. To remove it, with which workloads restart without a sidecar:\n", label)
	byPatch := map[string][]nodecache.Workload{} // workloads of one kind have their template at the same place
	for _, id := range labelled {
		patch := ""
		if id.Kind != namespaceKind.Kind {
			patch = removalPatch(id.Kind)
		}
		byPatch[patch] = append(byPatch[patch], id)
	}
	target := func(id nodecache.Workload) string { return strings.ToLower(id.String()) }
	for _, patch := range slices.Sorted(maps.Keys(byPatch)) {
		printCommands(out, byPatch[patch], target, func(namespace, names string) string {
			if patch == "" {
				return fmt.Sprintf("kubectl label %s %s-", names, label)
			}
			return fmt.Sprintf("kubectl%s patch %s --type=merge -p '%s'", namespace, names, patch)
		})
	}
}

// printSidecars says what becomes of the pods that have a sidecar, and how to get rid of it.
func (w *workloads) printSidecars(out io.Writer) {
	if len(w.injected) == 0 {
		fmt.Fprintln(out, "  no pod has one")
		return
	}
	all := slices.SortedFunc(maps.Keys(w.injected), nodecache.Workload.Compare)
	sidecars, proxyless := 0, 0
	var restart, others []nodecache.Workload
	table := tabwriter.NewWriter(out, 0, 8, 2, ' ', 0)
	fmt.Fprintln(table, "  NAMESPACE\tWORKLOAD\tPODS\tHAS")
	for _, id := range all {
		of, has := w.injected[id], "a sidecar"
		if of.proxyless {
			has = "gRPC's own xDS client"
			proxyless += len(of.names)
		} else {
			sidecars += len(of.names)
		}
		target := format.RolloutTarget(id)
		if target != "" {
			restart = append(restart, id)
		} else {
			others = append(others, id)
		}
		fmt.Fprintf(table, "  %s\t%s\t%d\t%s\n", id.Namespace, cmp.Or(target, strings.ToLower(id.String())), len(of.names), has)
	}
	_ = table.Flush() // the error of a terminal
	if sidecars > 0 {
		fmt.Fprintln(out, "  Without agents a sidecar keeps its last configuration. Some minutes later at most, new connections go where the application dials.")
	}
	if proxyless > 0 {
		fmt.Fprintln(out, "  Without agents a gRPC client keeps its last endpoints, and new pods cannot dial xds:/// addresses: change these addresses first.")
	}
	if len(restart) > 0 {
		fmt.Fprintln(out, "  New pods have neither. To restart these workloads, best before you remove the agents:")
		printCommands(out, restart, format.RolloutTarget, func(namespace, names string) string { return "kubectl" + namespace + " rollout restart " + names })
	}
	if len(others) > 0 {
		fmt.Fprintln(out, "  The other pods keep it until they end, or are deleted and made again.")
	}
}

// printPending says how to get rid of pods that wait for an agent.
func (w *workloads) printPending(out io.Writer) {
	if len(w.pending) == 0 {
		return
	}
	fmt.Fprintln(out, "\nThese pods wait for an agent, and never start. Delete them, and their workloads make new ones without a sidecar:")
	for _, namespace := range slices.Sorted(maps.Keys(w.pending)) {
		fmt.Fprintf(out, "    kubectl -n %s delete pod %s\n", namespace, strings.Join(w.pending[namespace], " "))
	}
}

// printCommands prints one command for the workloads of each namespace.
func printCommands(out io.Writer, list []nodecache.Workload, target func(nodecache.Workload) string, command func(namespace, names string) string) {
	names := map[string][]string{}
	for _, id := range list {
		names[id.Namespace] = append(names[id.Namespace], target(id))
	}
	for _, namespace := range slices.Sorted(maps.Keys(names)) {
		flag := ""
		if namespace != "" {
			flag = " -n " + namespace
		}
		fmt.Fprintf(out, "    %s\n", command(flag, strings.Join(names[namespace], " ")))
	}
}

// socketDirectory is the directory of the node that injected pods mount.
var socketDirectory = filepath.Dir(bootstrap.DefaultADSSocket)
