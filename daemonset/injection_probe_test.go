//go:build integration

package daemonset_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// labeledNamespace has the injection label.
const labeledNamespace = "labeled"

// injectionProbe creates labeled pods and workloads through one API server continuously.
type injectionProbe struct {
	stop func()

	mu      sync.Mutex
	rounds  int      // in which the API server admitted every object
	faults  []string // the admitted objects that were not injected exactly once
	lastErr error
}

// startInjectionProbe starts a probe, which stops when the test ends.
func startInjectionProbe(t *testing.T, s *harness.APIServer) *injectionProbe {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	p := &injectionProbe{}
	p.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(p.stop)
	running.Go(func() {
		for {
			faults, err := probeInjection(ctx, s.Client)
			p.record(faults, err)
			select {
			case <-ctx.Done():
				return
			case <-time.After(200 * time.Millisecond):
			}
		}
	})
	return p
}

// record counts a round. An error is no fault, because controllers retry a request that was denied or not answered.
func (p *injectionProbe) record(faults []string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults = append(p.faults, faults...)
	if err != nil {
		p.lastErr = err
		return
	}
	p.rounds++
}

// check waits for several more rounds, and reports the faults since the previous check.
func (p *injectionProbe) check(t *testing.T) {
	t.Helper()
	p.mu.Lock()
	want := p.rounds + 5
	p.mu.Unlock()
	rig.Eventually(t, 2*timeout, func() error {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.rounds < want {
			return fmt.Errorf("%d of %d rounds were admitted; last error: %v", p.rounds, want, p.lastErr)
		}
		return nil
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.faults); n > 0 {
		slices.Sort(p.faults)
		t.Errorf("%d objects were not injected exactly once: %q", n, slices.Compact(p.faults))
	}
	p.faults = nil
}

// probeInjection requests a sidecar in each way, and describes the admitted objects that are not injected exactly once.
func probeInjection(ctx context.Context, client kubernetes.Interface) (faults []string, _ error) {
	inject := map[string]string{injection.Label: injection.Envoy}
	withTLS := map[string]string{injection.Label: injection.Envoy, mtls.Label: mtls.Permissive}
	spec := corev1.PodSpec{ServiceAccountName: "default", Containers: []corev1.Container{{Name: "app", Image: "app"}}}
	for _, request := range []metav1.ObjectMeta{
		{GenerateName: "labeled-", Namespace: metav1.NamespaceDefault, Labels: inject},
		{GenerateName: "mtls-", Namespace: metav1.NamespaceDefault, Labels: withTLS},
		{GenerateName: "unlabeled-", Namespace: labeledNamespace},
	} {
		pod := &corev1.Pod{ObjectMeta: request, Spec: spec}
		pod, err := client.CoreV1().Pods(pod.Namespace).Create(ctx, pod, metav1.CreateOptions{})
		if err != nil {
			return faults, err
		}
		if sidecars := len(pod.Spec.InitContainers); sidecars != 1 {
			faults = append(faults, fmt.Sprintf("pod %s/%s* has %d sidecars", pod.Namespace, pod.GenerateName, sidecars))
		}
	}

	app := map[string]string{"app": "web"}
	web, err := client.AppsV1().Deployments(metav1.NamespaceDefault).Create(ctx, &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "web-", Labels: inject},
		Spec: appsv1.DeploymentSpec{
			Selector: &metav1.LabelSelector{MatchLabels: app},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: app}, Spec: spec},
		},
	}, metav1.CreateOptions{})
	if err == nil && web.Spec.Template.Labels[injection.Label] != injection.Envoy {
		faults = append(faults, "a Deployment's label was not copied to its pod template")
	}
	return faults, err
}
