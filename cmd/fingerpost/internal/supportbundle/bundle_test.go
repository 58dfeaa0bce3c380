//go:build integration

package supportbundle_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/supportbundle"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/test/harness"
)

// planted marks text that must not appear in a bundle.
const planted = "Planted"

// fakeAgents stands in for the agents of two nodes. The agent on n2 is unreachable.
type fakeAgents struct{ pods map[string]string }

func (f fakeAgents) Agents(context.Context) (all []agents.Agent, err error) {
	for node, pod := range f.pods {
		all = append(all, agents.Agent{Node: node, Pod: pod})
	}
	return all, nil
}

func (f fakeAgents) Get(_ context.Context, a agents.Agent, path string, _ url.Values) ([]byte, error) {
	if a.Node == "n2" {
		return nil, errors.New("exec into pod " + a.Pod + " is forbidden")
	}
	return fmt.Appendf(nil, `{"path": %q, "nack": "token=%s1"}`, path, planted), nil
}

// startKubelet starts a fake kubelet from which the API server fetches logs.
func startKubelet(t *testing.T, s *harness.APIServer, node string) {
	t.Helper()
	kubelet := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("previous") == "true" {
			http.Error(w, `previous terminated container "agent" in pod "x" not found`, http.StatusBadRequest)
			return
		}
		fmt.Fprintf(w, "%s says hello\nconnect to https://me:%s2@host\n", r.URL.Path, planted)
	}))
	t.Cleanup(kubelet.Close)
	_, err := s.Client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: node, Annotations: map[string]string{"note": planted + "3"}},
		Status: corev1.NodeStatus{
			Addresses:       []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}},
			DaemonEndpoints: corev1.NodeDaemonEndpoints{KubeletEndpoint: corev1.DaemonEndpoint{Port: int32(kubelet.Listener.Addr().(*net.TCPAddr).Port)}},
			NodeInfo:        corev1.NodeSystemInfo{KernelVersion: "6.1.0", OperatingSystem: "linux"},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Client.CoreV1().Nodes().Delete(context.Background(), node, metav1.DeleteOptions{}) })
}

// install creates Fingerpost's objects for two nodes, with secrets wherever users might put them.
func install(t *testing.T, s *harness.APIServer) (namespace string, client fakeAgents) {
	t.Helper()
	ns := s.Namespace(t)
	labels := map[string]string{"app.kubernetes.io/name": "fingerpost"}
	spec := corev1.PodSpec{Containers: []corev1.Container{
		{Name: "agent", Image: "fingerpost:v1", Args: []string{"agent", "--tracing=otlp:x?token=" + planted + "4"}, Env: []corev1.EnvVar{
			{Name: "FINGERPOST_LOG_LEVEL", Value: "debug"}, {Name: "HTTPS_PROXY", Value: planted + "5"},
		}},
		{Name: "injected", Image: "other:v1", Args: []string{planted + "6"}, Env: []corev1.EnvVar{{Name: "FINGERPOST_X", Value: planted + "7"}}},
	}}
	_, err := s.Client.AppsV1().DaemonSets(ns).Create(t.Context(), &appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Name: "fingerpost", Annotations: map[string]string{"kubectl.kubernetes.io/last-applied-configuration": planted + "8"}},
		Spec: appsv1.DaemonSetSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: spec,
		}},
	}, metav1.CreateOptions{})
	if err == nil {
		_, err = s.Client.CoreV1().Secrets(ns).Create(t.Context(), &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "fingerpost-ca"}, StringData: map[string]string{"tls.key": planted + "9"}}, metav1.CreateOptions{})
	}
	if err == nil {
		_, err = s.Client.CoreV1().Events(ns).Create(t.Context(), &corev1.Event{
			ObjectMeta: metav1.ObjectMeta{Name: "e"}, InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: ns, Name: "agent-n1"},
			Reason: "Unhealthy", Message: "probe failed: password: " + planted + "0",
		}, metav1.CreateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
	client = fakeAgents{map[string]string{"n1": "agent-n1", "n2": "agent-n2"}}
	for node, pod := range client.pods {
		spec.NodeName = node
		s.CreatePod(t, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: pod, Namespace: ns, Labels: labels}, Spec: spec})
	}
	return ns, client
}

// unpack returns the files of a bundle.
func unpack(t *testing.T, bundle []byte) map[string]string {
	t.Helper()
	gz, err := gzip.NewReader(bytes.NewReader(bundle))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for r := tar.NewReader(gz); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		files[strings.TrimPrefix(h.Name, "fingerpost-support/")] = string(text)
	}
}

func TestBundleHasStateAndLogsButNothingSecret(t *testing.T) {
	s := harness.SharedAPIServer(t)
	startKubelet(t, s, "n1")
	ns, client := install(t, s)
	var out bytes.Buffer
	summary, err := supportbundle.Write(t.Context(), &out, supportbundle.Options{Config: s.Config, Agents: client, Namespace: ns, Version: "v1", MaxBytes: 10 << 20})
	if err != nil {
		t.Fatal(err)
	}
	files := unpack(t, out.Bytes())
	for name, text := range files {
		if strings.Contains(text, planted) {
			t.Errorf("%s has a planted secret:\n%s", name, text)
		}
	}
	for name, words := range map[string][]string{
		"version.json":                   {`"fingerpost": "v1"`, `"kubernetes": "v1.`},
		"nodes.json":                     {`"n1"`, "6.1.0"},
		"daemonset.json":                 {"fingerpost:v1", `"FINGERPOST_LOG_LEVEL"`, `"debug"`, "HTTPS_PROXY"},
		"pods.json":                      {"agent-n1", "agent-n2"},
		"events.json":                    {"Unhealthy", "probe failed"},
		"check.json":                     {`"about": "agents"`},
		"agents/n1/agent-n1/agent.log":   {"says hello", "https://[REDACTED]@host"},
		"agents/n1/agent-n1/owners.json": {"/owners"},
		"agents/n1/agent-n1/metrics.txt": {"/metrics"},
		"index.txt": {"support bundle of fingerpost v1", "agents/n1/agent-n1/status.json", "MISSING",
			"agents/n2/agent-n2/status.json", "exec into pod agent-n2 is forbidden", "agents/n2/agent-n2/agent.log", "controller.json"},
	} {
		for _, w := range words {
			if !strings.Contains(files[name], w) {
				t.Errorf("%s does not have %q:\n%s", name, w, files[name])
			}
		}
	}
	if strings.Contains(files["index.txt"], "agent-n1/agent-previous") {
		t.Errorf("a container that did not start anew has no previous log, and the index complains:\n%s", files["index.txt"])
	}
	if summary.Files != len(files)-1 || summary.Missing == 0 || summary.Redacted == 0 {
		t.Errorf("%+v for %d files", summary, len(files))
	}

	// A size limit and a node filter.
	out.Reset()
	if _, err := supportbundle.Write(t.Context(), &out, supportbundle.Options{Config: s.Config, Agents: client, Namespace: ns, Nodes: []string{"n1"}, MaxBytes: 1000}); err != nil {
		t.Fatal(err)
	}
	files = unpack(t, out.Bytes())
	size := 0
	for name, text := range files {
		if name != "index.txt" {
			size += len(text)
		}
	}
	if index := files["index.txt"]; size > 1000 || !strings.Contains(index, "would exceed --max-size") || strings.Contains(index, "n2") {
		t.Errorf("%d bytes\n%s", size, index)
	}
}
