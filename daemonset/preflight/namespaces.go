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
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
)

// readNamespaces loads the metadata of all namespaces.
func (c *cluster) readNamespaces(ctx context.Context) {
	c.namespaces = map[string]*corev1.Namespace{}
	err := kubeclient.Each(ctx, c.Client, "/api/v1/namespaces", "", func(n *corev1.Namespace) {
		c.namespaces[n.Name] = &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: n.Name, Labels: n.Labels, Annotations: n.Annotations}}
	})
	if err != nil {
		c.namespaces = nil
		c.add("namespaces", Unknown, reason(err), "")
		return
	}
	if c.Namespace != "" && c.namespaces[c.Namespace] == nil {
		meant := suggest.DidYouMean(c.Namespace, slices.Sorted(maps.Keys(c.namespaces)))
		c.add("namespace "+c.Namespace, Missing, "the namespace does not exist"+meant, "correct --namespace")
	}
}

// checkNamespaces checks every namespace in which injection is enabled, and what would prevent it in the others.
func (c *cluster) checkNamespaces(ctx context.Context) {
	if c.namespaces == nil {
		return
	}
	enabled, err := c.findInjection(ctx)
	if err != nil {
		c.add("namespaces", Unknown, reason(err), "namespaces with labeled pods or workloads may be missing from this report")
	} else if len(enabled) == 0 {
		c.add("namespaces", Good, "injection is not enabled in any checked namespace yet", "")
	}
	c.checkPodSecurity(ctx, enabled)
	c.checkTLS(ctx)
	rejections := c.checkQuotas(ctx, enabled)
	admissions := c.probeAdmission(ctx, enabled)
	for _, name := range slices.Sorted(maps.Keys(enabled)) {
		if ns := c.namespaces[name]; ns != nil { // nil if created since the list
			c.addProblems(diagnosis.Merge(enabled[name].problems))
			c.checkStuckSidecars(ns, enabled[name])
			c.checkNamespace(ns, enabled[name], rejections[name], admissions[name])
		}
	}
}

// checkNamespace gives one verdict on a namespace in which injection is enabled: its most serious problem. rejected is
// nil if its quotas admit sidecars.
func (c *cluster) checkNamespace(ns *corev1.Namespace, use *injectionUse, rejected *Finding, tested admission) {
	about, level, mesh := "namespace "+ns.Name, strictLevel(ns, "enforce"), injection.MeshOf(ns)
	overTLS := injection.AgentConnection(nil, ns) == injection.TLS || !use.usesSocket
	found := "injection is enabled, with annotation " + injection.ConnectionAnnotation
	if level != "" {
		found = "injection is enabled, and the namespace enforces Pod Security " + level
	} else if slices.Contains(c.strictByDefault, ns.Name) {
		level, found = "default", "injection is enabled, and the API server's default Pod Security level forbids hostPath volumes"
	}
	annotate := c.Shell.command(useXDSOverTLS.with(ns.Name))
	advice := "annotate the namespace with " + injection.ConnectionAnnotation + "=tls to use xDS over TLS"
	if c.lacksController() {
		annotate, advice = "", advice+", which requires "+string(valueController)
	}
	injects := c.injected != nil || tested.injects
	outdated := use.findOutdated(ns)
	switch {
	case mesh != "" && (len(use.sidecars) > 0 || !isOnlyAmbient(ns)):
		c.add(about, Missing, "injection is enabled, but the namespace is also in the mesh of "+mesh,
			"labeled pods are denied, and other pods are not injected: use only one of the two in this namespace")
	case c.nothingInjects && c.daemonSet != nil && len(use.labeled) > 0:
		c.add(about, Missing, "nothing injects sidecars, but these objects have the label "+injection.Label+": "+abbreviate(use.labeled),
			"their calls are not load-balanced: see the injection check")
	case level != "" && !overTLS:
		f := c.add(about, Missing, found+", but its pods use the agent socket",
			"injected pods are denied because the agent socket is a hostPath volume: "+advice)
		f.Command = annotate
		f.markDenied(tested.denial)
	case overTLS && c.lacksController():
		c.addWithValues(about, Missing, found, "its pods use xDS over TLS instead of the agent socket's hostPath volume, which requires the controller", valueController)
	case rejected != nil:
		rejected.markDenied(tested.denial)
		c.Findings = append(c.Findings, *rejected)
	case !isValidTLSLabel(ns): // the finding about mTLS is the verdict
	case tested.denial != nil:
		c.addDenial(about, tested.denial)
	case tested.unknown != "":
		c.add(about, Unknown, tested.unknown, "a dry run did not show whether the sidecar is the cause; after a fix, controllers retry within minutes")
	case injects && len(use.missed) > 0:
		c.addProblem(about, diagnosis.SidecarMissing.Raise(
			"these objects have the label but no sidecar, so their calls are not load-balanced: %s", abbreviate(use.missed)))
	case injects && len(outdated) > 0:
		c.addRestart(ns, use, outdated)
	case c.has("TLS in namespace " + ns.Name): // that finding is the verdict
	case overTLS:
		c.add(about, Good, found+": its pods use xDS over TLS", "")
	case strictLevel(ns, "warn") != "" || strictLevel(ns, "audit") != "":
		c.add(about, Note, "injection is enabled, and Pod Security is in warn or audit mode",
			"each injected pod triggers a warning or audit entry for its hostPath volume: "+advice).Command = annotate
	case !tested.admits:
		c.add(about, Good, "injection is enabled; no conflicts found, but no dry run admitted an injected pod", "")
	default:
		c.add(about, Good, "injection is enabled; no conflicts found", "")
	}
}

// isOnlyAmbient reports whether a namespace is in no mesh other than Istio's ambient mode, which conflicts with
// sidecars but not with grpc mode.
func isOnlyAmbient(ns *corev1.Namespace) bool {
	without := ns.DeepCopy()
	delete(without.Labels, "istio.io/dataplane-mode")
	return injection.MeshOf(without) == ""
}

// abbreviate joins the first few names and counts the rest.
func abbreviate(names []string) string {
	const shown = 5
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}
