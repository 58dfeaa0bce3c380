//go:build integration

package controller_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(harness.Main{M: m}) }

func newCSR(t *testing.T, names ...string) []byte {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: names, IPAddresses: []net.IP{net.ParseIP("10.9.9.9")}}, key)
	if err != nil {
		t.Fatal(err)
	}
	return csr
}

func parseLeaf(t *testing.T, text []byte) *x509.Certificate {
	t.Helper()
	block, _ := pem.Decode(text)
	if block == nil {
		t.Fatalf("no certificate: %q", text)
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	return leaf
}

func TestAgentGetsACertificateForTheAddressesOfItsOwnNodeOnly(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	agent := c.Agent(c.StartController(), "n1", "10.0.0.1", "fd00::1")

	answer, err := agent.Certificate(t.Context(), newCSR(t, protocol.ControllerName, "other.example"))
	if err != nil {
		t.Fatal(err)
	}
	leaf := parseLeaf(t, answer.Chain)
	var addresses []string
	for _, ip := range leaf.IPAddresses {
		addresses = append(addresses, ip.String())
	}
	if !slices.Equal(addresses, []string{"10.0.0.1", "fd00::1"}) || len(leaf.DNSNames)+len(leaf.URIs)+len(leaf.EmailAddresses) > 0 {
		t.Errorf("the certificate is for %v and %v", addresses, leaf.DNSNames)
	}
	roots, err := agent.CAs()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: "10.0.0.1"}); err != nil {
		t.Error(err)
	}
	if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err == nil {
		t.Error("the certificate is also one of a client")
	}
}

func TestPodIsIdentifiedByItsToken(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	agent := c.Agent(c.StartController(), "n1", "10.0.0.1")
	pod := c.Pod(c.APIServer.Namespace(t), "web-1", "web", "n2")

	identity, err := agent.Identify(t.Context(), c.Token(pod))
	if err != nil {
		t.Fatal(err)
	}
	if identity.Expires.IsZero() {
		t.Error("the token never expires")
	}
	identity.Expires = pod.CreationTimestamp.Time
	want := protocol.PodIdentity{Namespace: pod.Namespace, Pod: "web-1", UID: string(pod.UID), ServiceAccount: "web", Node: "n2", Expires: pod.CreationTimestamp.Time}
	if identity != want {
		t.Errorf("got %+v, want %+v", identity, want)
	}
}

// expired returns the token with its expiry moved to the past. The API server issues no tokens shorter than ten
// minutes.
func expired(t *testing.T, token string) string {
	t.Helper()
	return rig.ChangeClaims(t, token, func(claims map[string]any) { claims["exp"] = 1577836800 })
}

func TestInvalidTokensAreRefusedWithTheReason(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	running := c.StartController()
	agent := c.Agent(running, "n1", "10.0.0.1")
	pod := c.Pod(c.APIServer.Namespace(t), "web-1", "web", "n1")
	deleted := c.Pod(pod.Namespace, "web-2", "web", "n1")
	ofDeleted := c.Token(deleted)
	c.Remove(t, deleted)
	valid := c.Token(pod)
	signature := strings.LastIndex(valid, ".")

	for _, test := range []struct{ name, token, reason string }{
		{"empty", "", "missing token"},
		{"no token", "abc", "not a service account token"},
		{"forged", valid[:signature+1] + strings.Repeat("A", len(valid)-signature-1), "the API server rejected the token"},
		{"expired", expired(t, valid), "the token expired at 2020-01-01T00:00:00Z"},
		{"foreign audience", c.Token(pod, "vault"), `the token is for the audience "vault"`},
		{"unbound", c.TokenFor(pod.Namespace, "web", nil), "is not bound to a pod"},
		{"deleted pod", ofDeleted, "the API server rejected the token"},
	} {
		t.Run(test.name, func(t *testing.T) {
			_, err := agent.Identify(t.Context(), test.token)
			var refused *client.RefusedError
			if !errors.As(err, &refused) || !strings.Contains(err.Error(), test.reason) {
				t.Errorf("got %v, want a refusal with %q", err, test.reason)
			}
			t.Log(err)
		})
	}
	t.Run("pod that is no agent", func(t *testing.T) {
		for _, request := range []func(*client.Client) error{
			func(c *client.Client) error { _, err := c.Identify(t.Context(), valid); return err },
			func(c *client.Client) error { _, err := c.Certificate(t.Context(), newCSR(t)); return err },
		} {
			if err := request(c.ClientWith(running, valid)); err == nil || !strings.Contains(err.Error(), "only the agents' service account") {
				t.Errorf("got %v", err)
			}
		}
	})
	t.Run("unbound agent", func(t *testing.T) {
		_, err := c.ClientWith(running, c.TokenFor(c.Namespace, controllertest.AgentAccount, nil)).Certificate(t.Context(), newCSR(t))
		if err == nil || !strings.Contains(err.Error(), "not bound to a pod") {
			t.Errorf("got %v", err)
		}
	})
}

func TestTwoControllersAtOnceMakeOneCA(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	var all []*controllertest.Controller
	for range 4 {
		running, _ := c.StartControllerAs(c.Config)
		all = append(all, running)
	}
	for _, running := range all {
		c.WaitReady(running)
	}
	for i, running := range all {
		answer, err := c.Agent(running, fmt.Sprint("n", i), "10.0.0.1").Certificate(t.Context(), newCSR(t))
		if err != nil {
			t.Fatal(err)
		}
		if n := strings.Count(string(answer.Bundle), "BEGIN CERTIFICATE"); n != 1 {
			t.Errorf("controller %d has %d CAs", i, n)
		}
	}
	m, err := c.Client.CoreV1().ConfigMaps(c.Namespace).Get(t.Context(), protocol.CAName, metav1.GetOptions{})
	if err != nil || strings.Count(m.Data[protocol.CAKey], "BEGIN CERTIFICATE") != 1 {
		t.Errorf("the ConfigMap has %v, %v", m.Data, err)
	}
}

func TestProbesAndMetrics(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	running := c.StartController()
	if _, err := c.Agent(running, "n1", "10.0.0.1").Certificate(t.Context(), newCSR(t)); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		"/live": `"live":true`, "/ready": `"ready":true`,
		"/metrics": `fingerpost_controller_requests_total{code="200",path="/agents/certificate"} 1`,
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+running.HTTPAddress()+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s: %v, %s", path, err, text)
		}
	}
	http.DefaultClient.CloseIdleConnections()
}
