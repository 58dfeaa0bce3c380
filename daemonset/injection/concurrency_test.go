//go:build integration

package injection_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestAnnotationSetsTheWorkerCount(t *testing.T) {
	s := harness.SharedAPIServer(t)
	checkConcurrency(t, s, install(t, s))
}

func checkConcurrency(t *testing.T, s *harness.APIServer, ns string) {
	t.Helper()
	workers := func(p *corev1.Pod) string {
		args := p.Spec.InitContainers[0].Args
		return args[slices.Index(args, "--concurrency")+1]
	}
	p := restrictedPod(map[string]string{injection.Label: injection.Envoy})
	for _, c := range []struct{ namespace, pod, want string }{
		{"", "", "2"},
		{"concurrency=64", "", "64"},
		{"concurrency=4", "concurrency=1", "1"},
		{"concurrency=0", "", "2"},
	} {
		var namespace *corev1.Namespace
		update(t, s, ns, func(n *corev1.Namespace) { n.Annotations, namespace = sidecarAnnotations(c.namespace), n })
		p.Annotations = sidecarAnnotations(c.pod)
		if got := workers(injectWith(t, p, namespace)); got != c.want {
			t.Errorf("%+v: inject set %s", c, got)
		}
		rig.Eventually(t, time.Minute, func() error {
			admitted, err := dryRun(s, ns, p)
			if err == nil && workers(admitted) != c.want {
				err = fmt.Errorf("%+v: admission set %s", c, workers(admitted))
			}
			return err
		})
	}
	for _, value := range []string{"", "0", "65", "-1", "02", "1.5", "2\n", "auto"} {
		p.Annotations = map[string]string{"fingerpost.dev/sidecar-concurrency": value}
		_, _, injectErr := injection.Manifests(manifestsOf(t, p, &corev1.Namespace{}), injection.Options{})
		_, admissionErr := dryRun(s, ns, p)
		for _, err := range []error{injectErr, admissionErr} {
			if err == nil || !strings.Contains(err.Error(), "must be an integer between 1 and 64") {
				t.Errorf("value %q: got the error %v", value, err)
			}
		}
	}
}
