//go:build integration

package preflight_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/test/harness"
)

// soon is a generous timeout for changes that the API server applies within a second.
const soon = 10 * time.Second

func newNode(name string, labels map[string]string, provider, kubelet string) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels},
		Spec:       corev1.NodeSpec{ProviderID: provider},
		Status:     corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{KernelVersion: "6.1.0", OperatingSystem: "linux", KubeletVersion: kubelet}},
	}
}

func TestPlatformIsRecognisedByNodes(t *testing.T) {
	s := harness.SharedAPIServer(t)
	for value, n := range map[string]*corev1.Node{
		"gke":       newNode("gke-pool-1", map[string]string{"cloud.google.com/gke-nodepool": "pool"}, "gce://p/z/n", "v1.36.1-gke.100"),
		"eks":       newNode("ip-10-0-0-1", nil, "aws:///eu/i-1", "v1.36.1-eks-1234"),
		"aks":       newNode("aks-pool-1", map[string]string{"kubernetes.azure.com/cluster": "c"}, "azure:///x", "v1.36.1"),
		"openshift": newNode("master-0", map[string]string{"node.openshift.io/os_id": "rhel"}, "aws:///eu/i-1", "v1.36.1"),
		"k3s":       newNode("k3s-1", nil, "k3s://k3s-1", "v1.36.1+k3s1"),
		"kind":      newNode("kind-worker", nil, "kind://docker/kind/kind-worker", "v1.36.1"),
	} {
		made, err := s.Client.CoreV1().Nodes().Create(t.Context(), n, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		r := check(t, s.Config, "fingerpost")
		checkFinding(t, r, "platform", preflight.Good, "on 1 of 1 nodes", "platform="+value)
		checkFinding(t, r, "what will work", preflight.Good, "--set platform="+value)
		if err := s.Client.CoreV1().Nodes().Delete(t.Context(), made.Name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

// newCA returns a CA certificate that expires at end.
func newCA(t *testing.T, end time.Time) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotBefore: end.Add(-1000 * time.Hour), NotAfter: end, IsCA: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

func TestReportFollowsTheController(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	strict, err := s.Client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		GenerateName: "strict-", Labels: map[string]string{"pod-security.kubernetes.io/enforce": "restricted", "fingerpost.dev/inject": "envoy", "fingerpost.dev/tls": "strict"},
	}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	r := check(t, s.Config, ns)
	checkFinding(t, r, "Pod Security", preflight.Note, strict.Name, "cannot be clients", "controller.enabled=true")
	checkFinding(t, r, "namespace "+strict.Name, preflight.Missing, "requires the controller")
	checkFinding(t, r, "TLS between pods", preflight.Missing, strict.Name, "controller.enabled=true")

	labels := map[string]string{"app.kubernetes.io/name": "fingerpost-controller"}
	d, err := s.Client.AppsV1().Deployments(ns).Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "fingerpost-controller"},
		Spec: appsv1.DeploymentSpec{Replicas: new(int32(2)), Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "controller", Image: "fingerpost:v2"}}},
		}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	r = check(t, s.Config, ns)
	checkFinding(t, r, "controller", preflight.Missing, "0 of 2 replicas ready", "describe pods")
	checkFinding(t, r, "certificates", preflight.Missing, "ConfigMap "+ns+"/fingerpost-ca not found")
	checkFinding(t, r, "Pod Security", preflight.Good, "xDS over TLS")
	checkFinding(t, r, "namespace "+strict.Name, preflight.Good, "xDS over TLS")
	checkFinding(t, r, "TLS between pods", preflight.Good, strict.Name)
	bare := s.CreatePod(t, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: strict.Name, Name: "bare"}, Spec: corev1.PodSpec{
		Containers: []corev1.Container{{Name: "app", SecurityContext: &corev1.SecurityContext{
			RunAsNonRoot: new(true), AllowPrivilegeEscalation: new(false), Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
			SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
		}}},
	}})
	checkFinding(t, check(t, s.Config, ns), "TLS in namespace "+strict.Name, preflight.Missing, "no mTLS: bare")
	s.Remove(t, bare)
	strict.Labels["fingerpost.dev/tls"] = "strcit"
	if _, err := s.Client.CoreV1().Namespaces().Update(t.Context(), strict, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	checkFinding(t, check(t, s.Config, ns), "TLS in namespace "+strict.Name, preflight.Missing, `"strcit"`, "permissive, strict or disabled")
	for ready, state := range []preflight.State{preflight.Missing, preflight.Note, preflight.Good} {
		d.Status.Replicas, d.Status.ReadyReplicas = 2, int32(ready)
		if d, err = s.Client.AppsV1().Deployments(ns).UpdateStatus(t.Context(), d, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		checkFinding(t, check(t, s.Config, ns), "controller", state, "2 replicas")
	}
	m, err := s.Client.CoreV1().ConfigMaps(ns).Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "fingerpost-ca"}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	day := 24 * time.Hour
	for _, c := range []struct {
		bundle string
		state  preflight.State
		want   string
	}{
		{"", preflight.Missing, "no certificate found"},
		{newCA(t, time.Now().Add(-day)), preflight.Missing, "expired on"},
		{newCA(t, time.Now().Add(5*day)), preflight.Note, "valid until"},
		{newCA(t, time.Now().Add(-day)) + newCA(t, time.Now().Add(500*day)), preflight.Good, "valid until"}, // after a renewal
	} {
		m.Data = map[string]string{"ca.crt": c.bundle}
		if m, err = s.Client.CoreV1().ConfigMaps(ns).Update(t.Context(), m, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		checkFinding(t, check(t, s.Config, ns), "certificates", c.state, c.want)
	}
}

func TestControllersOnOneNodeAreReported(t *testing.T) {
	const about = "controller placement"
	const pod = `{apiVersion: v1, kind: Pod, metadata: {namespace: %s, name: %s,
  labels: {app.kubernetes.io/name: fingerpost-controller}}, spec: {nodeName: %s, containers: [{name: c, image: c}]}}`
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	create(t, s, `{apiVersion: apps/v1, kind: Deployment, metadata: {name: fingerpost-controller, namespace: %s}, spec: {
  selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: c}]}}}}`, ns)
	for _, name := range []string{"one", "two"} {
		create(t, s, `{apiVersion: v1, kind: Node, metadata: {name: %s}}`, name)
		create(t, s, pod, ns, name, "one")
	}
	checkFinding(t, check(t, s.Config, ns), about, preflight.Note, "all 2 replicas run on node one")

	create(t, s, pod, ns, "three", "two")
	if slices.ContainsFunc(check(t, s.Config, ns).Findings, func(f preflight.Finding) bool { return f.About == about }) {
		t.Error("replicas on two nodes were reported")
	}
}
