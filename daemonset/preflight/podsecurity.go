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
	"github.com/fingerpost/fingerpost/internal/text/format"
)

const podSecurityPrefix = "pod-security.kubernetes.io/"

// strictLevel returns a namespace's Pod Security level for the given mode if that level forbids hostPath volumes, and
// "" otherwise.
func strictLevel(ns *corev1.Namespace, mode string) string {
	if level := ns.Labels[podSecurityPrefix+mode]; level == "baseline" || level == "restricted" {
		return level
	}
	return ""
}

// findStrictByDefault returns the namespaces without a Pod Security label in which the API server's default level
// forbids hostPath volumes, as on Talos. No API shows that default or its exemptions, so this uses dry runs: in a few
// namespaces to detect the default, and in those where the result matters. The error is set if no dry run had a result.
func (c *cluster) findStrictByDefault(ctx context.Context, enabled map[string]*injectionUse) (strict []string, err error) {
	samples := 3
	var names []string
	for _, name := range slices.Sorted(maps.Keys(c.namespaces)) {
		if c.namespaces[name].Labels[podSecurityPrefix+"enforce"] != "" {
			continue
		}
		if enabled[name] == nil && name != c.agents {
			if samples == 0 || name == metav1.NamespaceSystem { // which is usually exempt
				continue
			}
			samples--
		}
		names = append(names, name)
	}
	denials := make([]error, len(names))
	inParallel(len(names), func(i int) {
		p := newPod(names[i])
		p.Spec.Volumes = []corev1.Volume{{
			Name: "check", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/fingerpost-check"}},
		}}
		_, denials[i] = c.dryRun(ctx, p)
	})
	hasResult := false
	for i, name := range names {
		switch denial := denials[i]; {
		case denial == nil:
			hasResult = true
		case strings.Contains(denial.Error(), "violates PodSecurity"):
			hasResult, strict = true, append(strict, name)
		default:
			err = denial
		}
	}
	if hasResult {
		return strict, nil
	}
	return nil, err
}

// checkPodSecurity reports the namespaces that forbid the hostPath volume with the agent socket.
func (c *cluster) checkPodSecurity(ctx context.Context, enabled map[string]*injectionUse) {
	const about = "Pod Security"
	var strict []string
	for _, name := range slices.Sorted(maps.Keys(c.namespaces)) {
		if strictLevel(c.namespaces[name], "enforce") != "" {
			strict = append(strict, name)
		}
	}
	var err error
	c.strictByDefault, err = c.findStrictByDefault(ctx, enabled)
	byDefault := len(c.strictByDefault) > 0
	c.forbidsSocket = len(strict) > 0 || byDefault
	found := fmt.Sprintf("%s of %d forbid the agent socket's hostPath volume: %s", format.Plural(len(strict), "namespace"), len(c.namespaces), abbreviate(strict))
	means := "their pods use xDS over TLS"
	if byDefault {
		found = "the API server's default level forbids the agent socket's hostPath volume in namespaces without a Pod Security label, such as " + c.strictByDefault[0]
		means = "before you enable injection in such a namespace, annotate it with " + injection.ConnectionAnnotation + "=tls to use xDS over TLS"
	}
	allow := c.Shell.command(allowHostPath.with(c.agents))
	switch {
	case slices.Contains(strict, c.agents) || slices.Contains(c.strictByDefault, c.agents):
		c.add(about, Missing, "namespace "+c.agents+" forbids hostPath volumes", "agents cannot start: set its Pod Security level to privileged").Command = allow
	case byDefault && c.namespaces[c.agents] == nil:
		f := c.add(about, Missing, found, "agents cannot start in a namespace that Helm creates: first create namespace "+c.agents+" with the level privileged")
		f.Command = c.Shell.command(createNamespace.with(c.agents)) + " && " + allow
	case c.forbidsSocket && c.lacksController():
		if !byDefault {
			means = "their pods can receive calls but cannot be clients without xDS over TLS"
		}
		c.addWithValues(about, Note, found, means+", which requires the controller", valueController).IsInformational = true
	case byDefault:
		c.inform(about, found, means)
	case c.forbidsSocket:
		c.add(about, Good, found, means)
	case err != nil:
		c.add(about, Unknown, "no namespace label forbids hostPath volumes, but the API server's default level is unknown: "+reason(err), "failed to create a dry-run pod")
	default:
		c.add(about, Good, "no Pod Security level forbids the agent socket's hostPath volume", "")
	}
}
