//go:build integration

package symptoms_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// startPod creates a pod, which admission injects, and starts its sidecar. The pod is not ready.
func (w *world) startPod(name string, template podTemplate, ports ...corev1.ContainerPort) *testbed.TLSPod {
	p := w.NewPod(name, mtls.Disabled, func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = ports
		p.Spec.NodeName = cmp.Or(template.node, p.Spec.NodeName)
		p.Annotations = template.annotations
		delete(p.Labels, mtls.Label)
		for key, value := range map[string]string{"app": template.app, injection.Label: template.inject, mtls.Label: template.tls} {
			if value != "" {
				p.Labels[key] = value
			}
		}
	})
	if template.tls != "" {
		p.Bootstrap.PodUID = string(p.Pod.UID)
	}
	if template.inject == injection.Envoy {
		w.startSidecar(p)
	}
	return p
}

func (w *world) startSidecar(p *testbed.TLSPod) {
	p.StartSidecar()
	w.setSidecarStatus(p, corev1.ContainerStatus{
		Ready:   true,
		Started: new(true),
		State:   corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.Now()}},
	})
}

// crashSidecar stops a sidecar as its memory limit would.
func (w *world) crashSidecar(p *testbed.TLSPod) {
	p.Sidecar.Stop()
	w.setSidecarStatus(p, corev1.ContainerStatus{
		RestartCount: 3,
		Started:      new(false),
		State:        corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
		LastTerminationState: corev1.ContainerState{
			Terminated: &corev1.ContainerStateTerminated{Reason: "OOMKilled", ExitCode: 137, FinishedAt: metav1.Now()},
		},
	})
}

func (w *world) setSidecarStatus(p *testbed.TLSPod, status corev1.ContainerStatus) {
	status.Name = injection.Container
	w.API.SetStatus(w.T, namespace, p.Pod.Name, func(s *corev1.PodStatus) {
		s.InitContainerStatuses = []corev1.ContainerStatus{status}
	})
}

// removePod stops a pod's sidecar, and deletes the pod.
func (w *world) removePod(p *testbed.TLSPod) {
	if p.Sidecar != nil {
		p.Sidecar.Stop()
	}
	w.API.Remove(w.T, p.Pod)
}

// client is the pod of the Deployment web.
type client struct {
	*testbed.TLSPod
	stop func() // lets the calls in flight finish
}

func (w *world) rollOutClient() {
	if w.client != nil {
		w.API.Terminate(w.T, w.client.Pod)
		w.client.stop()
		w.removePod(w.client.TLSPod)
	}
	w.revisions++
	template := w.applied.client
	pod := w.startPod(fmt.Sprintf("web-%d-a", w.revisions), template.podTemplate).SetReady()
	process := clientProcess{
		clientConfig: template.clientConfig,
		IsProxyless:  template.inject == injection.GRPC,
		Address:      w.resolve(template.clientConfig),
	}
	config, err := json.Marshal(process)
	must(w.T, err)
	cmd := exec.Command(os.Args[0])
	cmd.Env = []string{clientEnv + "=" + string(config)}
	if process.IsProxyless {
		bootstrap, _, _ := testbed.RunCommand(w.T, "bootstrap", "--format", "grpc", "--ads-socket", w.ADSSocket, "--node-id", pod.ID)
		cmd.Env = append(cmd.Env, "GRPC_XDS_BOOTSTRAP_CONFIG="+bootstrap)
	}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	must(w.T, err)
	stdout, err := cmd.StdoutPipe()
	must(w.T, err)
	must(w.T, pod.Network.Start(cmd))

	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := json.NewDecoder(stdout); ; {
			var r result
			if lines.Decode(&r) != nil {
				return
			}
			w.tally.add(r)
		}
	})
	w.client = &client{TLSPod: pod, stop: sync.OnceFunc(func() {
		stdin.Close()
		reading.Wait()
		if err := cmd.Wait(); err != nil {
			w.T.Errorf("the client failed: %v: %s", err, &stderr)
		}
	})}
	w.T.Cleanup(w.client.stop)
}
