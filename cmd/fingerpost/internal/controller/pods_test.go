//go:build integration

package controller_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// signPod returns a pod's certificate. The request lists the controller's names, which must be ignored.
func signPod(t *testing.T, c *controllertest.Cluster, agent *client.Client, pod *corev1.Pod) *x509.Certificate {
	t.Helper()
	answer, err := agent.PodCertificate(t.Context(), &protocol.PodCertificateRequest{
		Token: c.Token(pod), UID: string(pod.UID), CSR: newCSR(t, protocol.ControllerName, protocol.ServerName(c.Namespace)),
	})
	if err != nil {
		t.Fatal(err)
	}
	return parseLeaf(t, answer.Chain)
}

// samples returns the controller's metric lines that start with prefix, with the prefix removed.
func samples(t *testing.T, running *controllertest.Controller, prefix string) (lines []string) {
	t.Helper()
	defer http.DefaultClient.CloseIdleConnections()
	resp, err := http.Get("http://" + running.HTTPAddress() + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			lines = append(lines, strings.TrimSpace(rest))
		}
	}
	return lines
}

// The agents use different controllers, one controller restarts, and no kubelet updates the agents' files.
func TestNewCASignsOnlyAfterEveryAgentHasIt(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	startAt := func(address string) (*controllertest.Controller, func()) {
		return c.StartControllerWith(func(o *controller.Options) { o.Address, o.RotationDelay = address, time.Millisecond })
	}
	first, stop := startAt("")
	second, _ := startAt("")
	n1, n2 := c.Agent(first, "n1"), c.Agent(second, "n2")
	pod := c.Pod(c.Namespace, "web", "web", "n1")
	trust := func(agent *client.Client, bundle []byte) []byte {
		t.Helper()
		answer, err := agent.Trust(t.Context(), bundle)
		if err != nil {
			t.Fatal(err)
		}
		return answer.Bundle
	}
	awaited := func(want ...string) {
		t.Helper()
		rig.Eventually(t, controllertest.Timeout, func() error {
			for _, running := range []*controllertest.Controller{first, second} {
				if got := samples(t, running, "fingerpost_controller_ca_awaited_agents"); !slices.Equal(got, want) {
					return fmt.Errorf("the CA waits for %v, want %v", got, want)
				}
			}
			return nil
		})
	}
	old := trust(n1, nil)

	c.ReplaceCA()
	awaited(`{agent_node="n1"} 1`, `{agent_node="n2"} 1`)
	both := trust(n2, old)
	trust(n1, both)
	awaited(`{agent_node="n2"} 1`)
	stop()
	first, _ = startAt(first.Address())
	awaited(`{agent_node="n2"} 1`)
	if err := signPod(t, c, n1, pod).CheckSignatureFrom(parseLeaf(t, old)); err != nil {
		t.Errorf("the old CA does not sign while an agent lacks the new one: %v", err)
	}

	trust(n2, both)
	awaited()
	n1.Close() // the next connection verifies the controller's new certificate
	if err := signPod(t, c, n1, pod).CheckSignatureFrom(parseLeaf(t, both)); err != nil {
		t.Errorf("the new CA does not sign: %v", err)
	}
	if !bytes.HasSuffix(trust(n1, both), old) {
		t.Error("the old CA is not trusted any more")
	}
}

func TestCertificateOfAPodPassesNeitherAsTheControllersNorAsAnAgents(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	agent := c.Agent(c.StartController(), "n1", "10.0.0.1")
	pod := c.Pod(c.Namespace, protocol.ControllerName, protocol.ControllerName, "n1", "10.0.0.1")
	leaf := signPod(t, c, agent, pod)
	roots, err := agent.CAs()
	if err != nil {
		t.Fatal(err)
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		chains, err := leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: mtls.ServerName(string(pod.UID), 80), KeyUsages: []x509.ExtKeyUsage{usage}})
		if err != nil {
			t.Fatal(err)
		}
		if client.IsController(&tls.ConnectionState{VerifiedChains: chains}) {
			t.Error("agents open their admin API to the pod")
		}
	}
	for _, name := range []string{protocol.ControllerName, protocol.ServerName(c.Namespace), protocol.UnknownServerName, "10.0.0.1", "10.9.9.9", mtls.ServerName("other", 80)} {
		if leaf.VerifyHostname(name) == nil {
			t.Errorf("the certificate is valid for %s", name)
		}
	}
}

func TestCertificateOfAPodNamesItsWorkload(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	running, _ := c.StartControllerWith(func(o *controller.Options) { o.CertificateLifetime = time.Hour })
	agent := c.Agent(running, "n1")
	spec := c.Pod(c.Namespace, "first", "shop", "n1").Spec
	for i, test := range []struct{ kind, owner, want string }{
		{"ReplicaSet", "*", "pod-0"},
		{"ReplicaSet", "cart-7d9c5f6b8", "cart"},
		{"StatefulSet", "db-29970000", "db-29970000"},
		{"Job", "nightly-29970000", "nightly"},
		{"Job", "migrate-20270131", "migrate-20270131"},
	} {
		pod := podtest.New(c.Namespace, fmt.Sprint("pod-", i),
			podtest.Label("pod-template-hash", "7d9c5f6b8"), podtest.OwnedBy(test.kind, test.owner, "1"))
		pod.Spec = spec
		pod = c.CreatePod(t, pod)
		leaf := signPod(t, c, agent, pod)
		got, _ := mtls.ParseIdentity(leaf.URIs[0].String(), leaf.DNSNames)
		if want := (mtls.Identity{Namespace: c.Namespace, ServiceAccount: "shop", Workload: test.want, UID: string(pod.UID)}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if valid := leaf.NotAfter.Sub(leaf.NotBefore); valid != time.Hour+5*time.Minute { // includes the clock skew allowance
			t.Errorf("the certificate is valid for %s", valid)
		}
	}
}

func TestRefusedCertificatesOfPodsAreCountedByReason(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	running := c.StartController()
	agent := c.Agent(running, "n1")
	web, far, gone := c.Pod(c.Namespace, "web", "web", "n1"), c.Pod(c.Namespace, "far", "web", "n2"), c.Pod(c.Namespace, "db-0", "db", "n1")
	ofGone := c.Token(gone)
	if _, err := agent.Identify(t.Context(), ofGone); err != nil { // the controller caches the token
		t.Fatal(err)
	}
	c.Remove(t, gone)
	c.Pod(c.Namespace, "db-0", "db", "n1")
	for _, test := range []struct {
		reason, token string
		pod           *corev1.Pod
		csr           []byte
		cause         string
	}{
		{"pod_gone", ofGone, gone, newCSR(t), "no longer exists"},
		{"token", c.Token(web, "vault"), web, newCSR(t), `is for the audience "vault"`},
		{"other_pod", c.Token(web), far, newCSR(t), "requested the certificate of another pod"},
		{"other_node", c.Token(far), far, newCSR(t), `runs on node "n2"`},
		{"csr", c.Token(web), web, nil, "failed to parse"},
	} {
		_, err := agent.PodCertificate(t.Context(), &protocol.PodCertificateRequest{Token: test.token, UID: string(test.pod.UID), CSR: test.csr})
		var refused *client.RefusedError
		if !errors.As(err, &refused) || !strings.Contains(err.Error(), test.cause) {
			t.Errorf("%s: got %v, want a refusal with %q", test.reason, err, test.cause)
		}
		if got := samples(t, running, `fingerpost_controller_pod_certificate_refusals_total{reason="`+test.reason+`"}`); !slices.Equal(got, []string{"1"}) {
			t.Errorf("%s is counted %v times", test.reason, got)
		}
	}
}
