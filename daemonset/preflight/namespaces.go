package preflight

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// checkNamespaces checks the namespaces with pods or workloads that ask for injection, and counts those that
// forbid the volume of the agent's socket.
func (c *cluster) checkNamespaces(ctx context.Context) {
	namespaces := map[string]*corev1.Namespace{}
	err := kubeclient.Each(ctx, c.Client, "/api/v1/namespaces", "", func(n *corev1.Namespace) {
		namespaces[n.Name] = &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: n.Name, Labels: n.Labels, Annotations: n.Annotations}}
	})
	if err != nil {
		c.add("namespaces", Unknown, reason(err), "")
		return
	}
	c.checkPodSecurity(namespaces)
	c.checkTLS(ctx, namespaces)
	asks := map[string]int{}
	for name, n := range namespaces {
		if asksForInjection(n.Labels) {
			asks[name]++
		}
	}
	selector := injection.Label + " in (envoy,grpc)"
	err = kubeclient.Each(ctx, c.Client, "/api/v1/pods", selector, func(p *struct{ Metadata metav1.ObjectMeta }) { asks[p.Metadata.Namespace]++ })
	if err != nil {
		c.add("namespaces", Unknown, reason(err), "")
		return
	}
	// Where the pods are refused there are none.
	for _, kind := range []string{"deployments", "statefulsets", "daemonsets"} {
		err := kubeclient.Each(ctx, c.Client, "/apis/apps/v1/"+kind, "", func(w *struct {
			Metadata metav1.ObjectMeta
			Spec     struct {
				Template struct{ Metadata metav1.ObjectMeta }
			}
		}) {
			if asksForInjection(w.Spec.Template.Metadata.Labels) {
				asks[w.Metadata.Namespace]++
			}
		})
		if err != nil {
			c.add("namespaces", Unknown, reason(err), "only pods that are there were looked at")
			break
		}
	}
	c.checkQuotas(ctx, asks)
	if len(asks) == 0 {
		c.add("namespaces", Good, "nothing asks for injection yet", "")
		return
	}
	for _, name := range slices.Sorted(maps.Keys(asks)) {
		if ns := namespaces[name]; ns != nil { // else it is new
			c.checkNamespace(ns)
		}
	}
}

// asksForInjection reports whether the labels of a pod or namespace ask for injection.
func asksForInjection(labels map[string]string) bool {
	return labels[injection.Label] == injection.Envoy || labels[injection.Label] == injection.GRPC
}

// strictLevel returns the Pod Security level of a namespace that forbids hostPath volumes; empty if it does not.
func strictLevel(ns *corev1.Namespace, mode string) string {
	if level := ns.Labels["pod-security.kubernetes.io/"+mode]; level == "baseline" || level == "restricted" {
		return level
	}
	return ""
}

func (c *cluster) checkPodSecurity(namespaces map[string]*corev1.Namespace) {
	const about = "Pod Security"
	var strict []string
	for _, name := range slices.Sorted(maps.Keys(namespaces)) {
		if strictLevel(namespaces[name], "enforce") != "" {
			strict = append(strict, name)
		}
	}
	c.strictNamespaces = len(strict)
	found := fmt.Sprintf("%s of %d forbid the volume of the agent's socket: %s", format.Plural(len(strict), "namespace"), len(namespaces), some(strict))
	switch {
	case slices.Contains(strict, c.agents):
		c.add(about, Missing, "namespace "+c.agents+" forbids the directories of the node", "no agent starts: kubectl label namespace "+c.agents+" --overwrite pod-security.kubernetes.io/enforce=privileged")
	case len(strict) == 0:
		c.add(about, Good, "no namespace forbids the volume of the agent's socket", "")
	case c.controller != nil:
		c.add(about, Good, found, "their pods reach the agent by TLS")
	default:
		c.add(about, Note, found, "pods there can be called, but cannot be clients. With the controller they reach the agent by TLS: "+c.controllerMissing())
	}
}

// checkTLS checks the labels for TLS between pods. It reports nothing if no label asks for TLS.
func (c *cluster) checkTLS(ctx context.Context, namespaces map[string]*corev1.Namespace) {
	const about = "TLS between pods"
	asks := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(namespaces)) {
		switch value := namespaces[name].Labels[mtls.Label]; value {
		case "", mtls.Disabled:
		case mtls.Permissive:
			asks[name] = true
		case mtls.Strict:
			asks[name] = true
			c.checkStrictPods(ctx, name)
		default:
			c.add("TLS in namespace "+name, Missing, fmt.Sprintf("its label %s is %q", mtls.Label, value),
				"new pods with a sidecar are refused, and running ones are not strict: set the label to permissive, strict or disabled")
		}
	}
	selector := mtls.Label + " in (" + mtls.Permissive + "," + mtls.Strict + ")"
	err := kubeclient.Each(ctx, c.Client, "/api/v1/pods", selector, func(p *struct{ Metadata metav1.ObjectMeta }) { asks[p.Metadata.Namespace] = true })
	c.asksForTLS = len(asks) > 0
	found := fmt.Sprintf("labels ask for it in %s: %s", format.Plural(len(asks), "namespace"), some(slices.Sorted(maps.Keys(asks))))
	const means = "pods get no certificates, so permissive ones call in plaintext, and calls of strict ones fail: "
	switch {
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case !c.asksForTLS:
	case c.controller == nil:
		c.add(about, Missing, found+"; there is no controller", means+c.controllerMissing())
	case c.daemonSet != nil && !hasToken(&c.daemonSet.Spec.Template.Spec):
		c.add(about, Missing, found+"; the agents have no token for the controller", means+"set clients.tls.enabled=auto in the values of the chart")
	default:
		c.add(about, Good, found, "")
	}
}

// checkStrictPods reports the pods of a strict namespace that have no TLS, and no label that says so.
func (c *cluster) checkStrictPods(ctx context.Context, namespace string) {
	var open []string
	err := kubeclient.Each(ctx, c.Client, "/api/v1/namespaces/"+namespace+"/pods", "!"+mtls.Label, func(p *corev1.Pod) {
		hasEnded := p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
		if !hasEnded && !injection.HasTLS(&p.Spec) {
			open = append(open, p.Name)
		}
	})
	if about := "TLS in namespace " + namespace; err != nil {
		c.add(about, Unknown, reason(err), "")
	} else if len(open) > 0 {
		c.add(about, Missing, "it is strict, and these pods have no TLS: "+some(open),
			"they accept plaintext, and strict pods do not call them: give them a sidecar and restart them, or label them "+mtls.Label+"="+mtls.Disabled)
	}
}

// hasToken reports whether a pod has a token for the controller.
func hasToken(spec *corev1.PodSpec) bool {
	return slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool {
		return v.Projected != nil && slices.ContainsFunc(v.Projected.Sources, func(s corev1.VolumeProjection) bool {
			return s.ServiceAccountToken != nil && s.ServiceAccountToken.Audience == protocol.Audience
		})
	})
}

// checkNamespace checks a namespace that asks for injection.
func (c *cluster) checkNamespace(ns *corev1.Namespace) {
	about, level, mesh := "namespace "+ns.Name, strictLevel(ns, "enforce"), injection.MeshOf(ns)
	byTLS := injection.AgentConnection(nil, ns) == injection.TLS
	found := "it asks for injection and enforces Pod Security " + level
	if level == "" {
		found = "it asks for injection, with the annotation " + injection.ConnectionAnnotation
	}
	switch {
	case mesh != "":
		c.add(about, Missing, "it asks for injection, and "+mesh+" injects its pods", "pods that ask for a sidecar of ours are refused: let one of the two have the namespace")
	case level != "" && !byTLS:
		c.add(about, Missing, found+", and has the annotation "+injection.ConnectionAnnotation+": socket",
			"pods with the agent's socket are refused, since they have a hostPath volume: take the annotation away, so that they use TLS")
	case byTLS && c.controller == nil:
		c.add(about, Missing, found, "its pods reach the agent by TLS, not by its socket, which is in a hostPath volume. TLS needs the controller: "+c.controllerMissing())
	case byTLS:
		c.add(about, Good, found+": its pods reach the agent by TLS", "")
	case strictLevel(ns, "warn") != "" || strictLevel(ns, "audit") != "":
		c.add(about, Note, "it asks for injection and warns by Pod Security", "each pod with a sidecar is warned of or noted, for its hostPath volume. Annotate the namespace "+injection.ConnectionAnnotation+": tls to avoid that, if the controller is on")
	default:
		c.add(about, Good, "it asks for injection, and nothing is in the way", "")
	}
}

// some names the first few of a list and counts the others.
func some(names []string) string {
	const shown = 5
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}
