package preflight

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// checkTLS checks the mTLS labels and their prerequisites. It reports nothing if mTLS is not enabled anywhere.
func (c *cluster) checkTLS(ctx context.Context) {
	const about = "TLS between pods"
	enabled := map[string]bool{}
	for _, name := range c.coveredNamespaces() {
		switch value := c.namespaces[name].Labels[mtls.Label]; {
		case enablesTLS(value):
			enabled[name] = true
		case !isValidTLSLabel(c.namespaces[name]):
			c.add("TLS in namespace "+name, Missing, fmt.Sprintf("invalid label %s=%q", mtls.Label, value),
				"new pods with a sidecar are denied, and running pods are not strict: set the label to permissive, strict or disabled")
		}
	}
	selector := mtls.Label + " in (" + mtls.Permissive + "," + mtls.Strict + ")"
	// Pods keep their mTLS sidecar after their namespace loses its label.
	hadController := c.lacksController() && c.checkOrphanedPolicies(ctx)
	if hadController || len(enabled) > 0 {
		selector = ""
	}
	plaintext := map[string][]string{} // pods of strict namespaces
	var lowLimits []string
	err := kubeclient.Each(ctx, c.Client, c.covered("/api/v1/pods"), selector, func(p *corev1.Pod) {
		mode, isLabeled := p.Labels[mtls.Label]
		ns := c.namespaces[p.Namespace]
		switch {
		case isTerminated(p):
		case enablesTLS(mode) || injection.HasTLS(&p.Spec):
			enabled[p.Namespace] = true
			lowLimits = append(lowLimits, describeLowMemoryLimit(p)...)
		case !isLabeled && ns != nil && ns.Labels[mtls.Label] == mtls.Strict:
			plaintext[p.Namespace] = append(plaintext[p.Namespace], p.Name)
		}
	})
	for _, name := range slices.Sorted(maps.Keys(plaintext)) {
		c.add("TLS in namespace "+name, Missing, "the namespace is strict, but these pods have no mTLS: "+abbreviate(plaintext[name]),
			"these pods accept plaintext, and strict pods cannot call them: inject a sidecar and restart them, or label them "+mtls.Label+"="+mtls.Disabled)
	}
	c.usesMTLS = c.usesMTLS || len(enabled) > 0
	found := fmt.Sprintf("mTLS is enabled in %s: %s", format.Plural(len(enabled), "namespace"), abbreviate(slices.Sorted(maps.Keys(enabled))))
	const means = "pods get no certificates, so permissive pods use plaintext and calls from strict pods fail"
	switch {
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case len(enabled) == 0:
	case c.lacksController():
		c.addWithValues(about, Missing, found+"; the controller is not installed", means, valueController)
	case c.daemonSet != nil && !hasToken(&c.daemonSet.Spec.Template.Spec):
		c.addWithValues(about, Missing, found+"; the agents have no token for the controller", means, valueClientsTLS)
	default:
		c.add(about, Good, found, "")
	}
	c.addLowMemoryLimits(lowLimits)
}

// enablesTLS reports whether a value of the mTLS label enables mTLS.
func enablesTLS(value string) bool { return value == mtls.Permissive || value == mtls.Strict }

func isValidTLSLabel(ns *corev1.Namespace) bool {
	value := ns.Labels[mtls.Label]
	return value == "" || value == mtls.Disabled || enablesTLS(value)
}

// checkOrphanedPolicies reports the AuthorizationPolicies of a cluster without a controller. It returns whether their
// CRD exists, which shows that the cluster once had a controller.
func (c *cluster) checkOrphanedPolicies(ctx context.Context) (hasCRD bool) {
	const about = "authorization policies"
	var names []string
	err := kubeclient.Each(ctx, c.Client, c.covered(authz.PoliciesPath), "", func(p *struct{ Metadata metav1.ObjectMeta }) {
		names = append(names, p.Metadata.Namespace+"/"+p.Metadata.Name)
	})
	switch {
	case kubeclient.Code(err) == http.StatusNotFound:
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case len(names) > 0:
		c.usesMTLS = true
		c.addWithValues(about, Missing, "the controller is not installed, but these policies exist: "+abbreviate(names),
			"policies apply only to mTLS calls, which require the controller", valueController)
	}
	return err == nil
}

// hasToken reports whether a pod has a projected service account token for the controller.
func hasToken(spec *corev1.PodSpec) bool {
	return slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool {
		return v.Projected != nil && slices.ContainsFunc(v.Projected.Sources, func(s corev1.VolumeProjection) bool {
			return s.ServiceAccountToken != nil && s.ServiceAccountToken.Audience == protocol.Audience
		})
	})
}

// minTLSMemoryLimit leaves a sidecar room to shed a flood of inbound requests; see docs/reference/limits.md.
const minTLSMemoryLimit = 512 << 20

// describeLowMemoryLimit names a pod if the memory limit of its mTLS sidecar is too low for load shedding.
func describeLowMemoryLimit(p *corev1.Pod) (low []string) {
	for _, container := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		limit := container.Resources.Limits.Memory()
		isLow := !limit.IsZero() && limit.Value() < minTLSMemoryLimit
		if container.Name == wellknown.SidecarContainer && isLow && injection.HasTLS(&p.Spec) {
			low = append(low, p.Namespace+"/"+p.Name+" ("+limit.String()+")")
		}
	}
	return low
}

// addLowMemoryLimits reports the results of [describeLowMemoryLimit].
func (c *cluster) addLowMemoryLimits(low []string) {
	const about = "sidecar memory limits"
	if len(low) > 0 {
		c.add(about, Note, "mTLS sidecars have a memory limit below 512Mi: "+abbreviate(low),
			"a flood of requests from any pod with a certificate can get these sidecars OOM-killed: "+
				"set fingerpost.dev/sidecar-memory-limit to 512Mi or more, and restart the pods")
	}
}
