//go:build integration

package injection_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

func TestPoliciesFollowTheLabelForTLSAsInjectDoes(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := install(t, s)
	checkTLSLabelOfWorkloads(t, s, ns)

	label := func(value string, dryRun ...string) error {
		patch := fmt.Appendf(nil, `{"metadata":{"labels":{%q:%s}}}`, mtls.Label, value)
		_, err := s.Client.CoreV1().Namespaces().Patch(t.Context(), ns, types.MergePatchType, patch, metav1.PatchOptions{DryRun: dryRun})
		return err
	}
	rig.Eventually(t, time.Minute, func() error {
		if err := errors.Join(label(`"strict"`), label(`"strcit"`, metav1.DryRunAll)); err == nil || !strings.Contains(err.Error(), "would disable strict mode") {
			return fmt.Errorf("a misspelt label on a strict namespace: %v", err)
		}
		return label("null")
	})
	checkTLS(t, s, ns)
}

// labelsFor returns the injection and mTLS labels. An empty value omits the label.
func labelsFor(mode, tls string) map[string]string {
	labels := map[string]string{}
	for key, value := range map[string]string{injection.Label: mode, mtls.Label: tls} {
		if value != "" {
			labels[key] = value
		}
	}
	return labels
}

// checkTLS relabels the namespace for each case and compares admission with fingerpost inject.
func checkTLS(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	takePort := func(p *corev1.Pod) { p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: mtls.Port}} }
	onHost := func(p *corev1.Pod) { p.Spec.HostNetwork = true }
	injectedBefore := func(p *corev1.Pod) { p.Spec = injectWith(t, restrictedPod(nil), &corev1.Namespace{}).Spec }
	restricted := labelsFor("envoy", "strict")
	restricted["pod-security.kubernetes.io/enforce"] = "restricted"
	for _, c := range []struct {
		name           string
		namespace, pod map[string]string
		change         func(*corev1.Pod)
		tokenDir       string // empty: no TLS
		refusal        string
	}{
		{name: "restricted", namespace: restricted, tokenDir: "/run/fingerpost"},
		{name: "by the namespace", namespace: labelsFor("envoy", "strict"), tokenDir: bootstrap.DefaultTokenDir},
		{name: "by the pod", namespace: labelsFor("", "disabled"), pod: labelsFor("envoy", "permissive"), tokenDir: bootstrap.DefaultTokenDir},
		{name: "by the pod, sidecar by the namespace", namespace: labelsFor("envoy", ""), pod: labelsFor("", "strict"), tokenDir: bootstrap.DefaultTokenDir},
		{name: "disabled by the pod", namespace: labelsFor("envoy", "strict"), pod: labelsFor("", "disabled"), change: takePort},
		{name: "grpc in a namespace with TLS", namespace: labelsFor("grpc", "permissive")},
		{name: "no sidecar in a namespace with TLS", namespace: labelsFor("envoy", "permissive"), change: onHost},
		{name: "older sidecar in a namespace with TLS", namespace: labelsFor("", "permissive"), pod: labelsFor("envoy", ""), change: injectedBefore},
		{name: "misspelt on the namespace", namespace: labelsFor("envoy", "strcit"), refusal: "must be one of permissive, strict, disabled"},
		{name: "misspelt on the pod", namespace: labelsFor("", ""), pod: labelsFor("", "true"), refusal: "must be one of permissive, strict, disabled"},
		{name: "port taken", namespace: labelsFor("envoy", "strict"), change: takePort, refusal: "container app uses port 15008"},
		{name: "grpc", namespace: labelsFor("grpc", ""), pod: labelsFor("", "strict"), refusal: "grpc mode does not support it"},
		{name: "false", namespace: labelsFor("envoy", ""), pod: labelsFor("false", "strict"), refusal: "the pod gets no sidecar"},
		{name: "cannot have a sidecar", namespace: labelsFor("envoy", ""), pod: labelsFor("", "strict"), change: onHost, refusal: "the pod gets no sidecar"},
		{name: "labeled but cannot have a sidecar", namespace: labelsFor("", ""), pod: labelsFor("envoy", "strict"), change: onHost, refusal: "the pod uses hostNetwork"},
		{name: "older sidecar", namespace: labelsFor("", ""), pod: labelsFor("envoy", "strict"), change: injectedBefore, refusal: "was injected without it"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var namespace *corev1.Namespace
			update(t, s, ns, func(n *corev1.Namespace) { n.Labels, namespace = c.namespace, n })
			before := restrictedPod(c.pod)
			if c.change != nil {
				c.change(before)
			}
			if c.refusal != "" {
				if _, _, err := injection.Manifests(manifestsOf(t, before, namespace), injection.Options{}); err == nil || !strings.Contains(err.Error(), c.refusal) {
					t.Errorf("inject returned %v", err)
				}
				rig.Eventually(t, time.Minute, func() error {
					if _, err := dryRun(s, ns, before); err == nil || !strings.Contains(err.Error(), c.refusal) {
						return fmt.Errorf("the API server returned %v", err)
					}
					return nil
				})
				return
			}
			after := injectWith(t, before, namespace)
			checkSidecarTLS(t, after, c.tokenDir)
			if after.Labels[mtls.Label] != c.pod[mtls.Label] {
				t.Errorf("the pod has the labels %v", after.Labels)
			}
			// The API server reads the namespace from a watch cache, which can lag.
			rig.Eventually(t, time.Minute, func() error {
				got, err := dryRun(s, ns, before)
				if err != nil {
					return err
				}
				want, err := dryRun(s, ns, after)
				if err == nil && bare(got) != bare(want) {
					return fmt.Errorf("admission produced\n%s\ninject produced\n%s", bare(got), bare(want))
				}
				return err
			})
		})
	}
}

// checkSidecarTLS checks that agents detect the pod's mTLS mode and that only the sidecar mounts a token, at tokenDir.
func checkSidecarTLS(t *testing.T, p *corev1.Pod, tokenDir string) {
	t.Helper()
	if mode := kube.Convert(p).TLS; (mode == nodecache.TLSDisabled) != (tokenDir == "") {
		t.Fatalf("agents see the mode %v", mode)
	}
	if tokenDir == "" {
		return
	}
	sidecar := p.Spec.InitContainers[0]
	hasUID := slices.ContainsFunc(sidecar.Env, func(e corev1.EnvVar) bool { return e.Name == bootstrap.EnvPodUID })
	if config := sidecar.Args[1]; !hasUID || !strings.Contains(config, bootstrap.PodUID) || !strings.Contains(config, tokenDir+"/"+bootstrap.TokenFile) {
		t.Errorf("the sidecar has the variables %v and the bootstrap %s", sidecar.Env, config)
	}
	mount, volume := sidecar.VolumeMounts[len(sidecar.VolumeMounts)-1], p.Spec.Volumes[len(p.Spec.Volumes)-1]
	if mount.MountPath != tokenDir || mount.Name != volume.Name || volume.Projected.Sources[0].ServiceAccountToken == nil || len(p.Spec.Containers[0].VolumeMounts) > 0 {
		t.Errorf("the pod is\n%s", bare(p))
	}
	if tokenDir == bootstrap.DefaultTokenDir && len(volume.Projected.Sources) > 1 {
		t.Errorf("the pod waits for more than its token: %v", volume)
	}
}

func checkTLSLabelOfWorkloads(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	for _, kind := range []string{"Deployment", "CronJob"} {
		w := workloadsOf(t, s, ns, kind)
		manifest := w.manifest("secure", "", "")
		manifest.SetLabels(labelsFor("envoy", "strcit"))
		// New policies become active after a moment.
		rig.Eventually(t, time.Minute, func() error {
			o, err := w.client.Create(t.Context(), manifest, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			if warned := w.warnings.take(); err == nil && (podOf(t, o.Object).Labels[mtls.Label] != "strcit" || !strings.Contains(warned, "must be one of permissive")) {
				return fmt.Errorf("got warnings %q with\n%s", warned, spec(t, o))
			}
			return err
		})
		w.create(manifest)
		w.warnings.take()
		for _, step := range []struct{ labels, mode, tls string }{
			{`"fingerpost.dev/tls":"permissive"`, "envoy", "permissive"},
			{`"fingerpost.dev/tls":"strict","fingerpost.dev/inject":null`, "", "strict"},
			{`"fingerpost.dev/tls":"disabled"`, "", "disabled"},
			{`"fingerpost.dev/tls":null`, "", ""},
		} {
			o, err := w.client.Patch(t.Context(), "secure", types.MergePatchType, []byte(`{"metadata":{"labels":{`+step.labels+`}}}`), metav1.PatchOptions{})
			if err != nil {
				t.Fatal(err)
			}
			if warned := w.warnings.take(); warned != "" || w.label(o) != step.mode || podOf(t, o.Object).Labels[mtls.Label] != step.tls {
				t.Errorf("%s after %s: got warnings %q with\n%s", kind, step.labels, warned, spec(t, o))
			}
		}
	}
}
