//go:build integration

package mtls_test

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// checkBroadRules checks the warnings about rules that allow everything. It leaves the policy default/db.
func (c *guardedCluster) checkBroadRules() {
	t := c.t
	t.Log("a rule that allows everything by omission gets a warning")
	// apply applies the rule, after a dry run has printed the warning, or no warning if that is empty.
	apply := func(rule, warning string) {
		t.Helper()
		manifest := strings.Replace(portsPolicy, "ports: [5432]", rule, 1)
		rig.Eventually(t, testbed.Timeout, func() error {
			err := c.run(manifest, "kubectl", "apply", "--dry-run=server", "--warnings-as-errors", "-f", "-")
			if (err == nil) != (warning == "") || !strings.Contains(fmt.Sprint(err), warning) {
				return fmt.Errorf("%q: got %v, want the warning %q", rule, err, warning)
			}
			return nil
		})
		must(t, c.apply(manifest))
	}
	apply("grpc:", "allow all calls, because grpc is omitted or empty: sql")
	apply("grpc: [{service: a.A, methods: null}]", "because methods is omitted or empty: sql")
	c.checkFinding("rules that allow all", preflight.Note, "default/db (rule sql)")
	apply("ports: [80]\n      grpc:", "because grpc is omitted or empty: sql")
	apply("ports: [81]", "")
	apply("ports:\n      grpc: [{service: a.A, methods: [Get]}]", "on all ports")
	apply("allCalls: true", "")
	apply(`grpc: [{service: a.A, methods: ["*"]}]`, "")
	for _, rule := range []string{"allCalls: false", "allCalls: true\n      grpc: [{service: a.A}]"} {
		if err := c.apply(strings.Replace(portsPolicy, "ports: [5432]", rule, 1)); !strings.Contains(fmt.Sprint(err), "is invalid") {
			t.Errorf("%q: %v", rule, err)
		}
	}
	c.addAgentPod("current", map[string]string{annotations.BootstrapVersion: "5"})
	c.addAgentPod("third", map[string]string{annotations.BootstrapVersion: "4"})
	c.checkFinding("rules with wildcards", preflight.Missing, "default/db, but agents of v0.3.0 or earlier run on 1 node (third)")
}

func (c *guardedCluster) checkSidecarMemory() {
	c.t.Log("check reports an mTLS sidecar with too little memory to shed a flood")
	for name, limit := range map[string]string{"enough": "512Mi", "low": "256Mi"} {
		pod := podtest.New(c.Namespace, name, podtest.Label(mtls.Label, mtls.Permissive))
		pod.Spec.Containers = []corev1.Container{{
			Name:      wellknown.SidecarContainer,
			Ports:     []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}},
			Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(limit)}},
		}}
		defer c.Remove(c.t, c.CreatePod(c.t, pod))
	}
	c.checkFinding("sidecar memory limits", preflight.Note, "below 512Mi: "+c.Namespace+"/low (256Mi)")
}
