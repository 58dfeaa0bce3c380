//go:build integration

package client_test

import (
	"encoding/pem"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/test/harness"
)

// isTemporary reports whether the error leaves open what the controller would answer.
func isTemporary(err error) bool {
	var refused *client.RefusedError
	return err != nil && !errors.As(err, &refused)
}

func TestControllerIsFoundByItsServiceAndItsCAWithoutAFile(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	api, err := kubeclient.New(c.Config)
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()
	dir := t.TempDir()
	agent := client.New(client.Options{Namespace: c.Namespace, API: api, Dir: dir})
	defer agent.Close()
	expect := func(want string) {
		t.Helper()
		if _, err := agent.Identify(t.Context(), "x"); !isTemporary(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	expect("the agent's token for the controller")
	pod := c.Pod(c.Namespace, "agent-1", controllertest.AgentAccount, "n1", "10.0.0.1")
	if err := os.WriteFile(filepath.Join(dir, protocol.TokenKey), []byte(c.Token(pod)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	expect("ConfigMap " + c.Namespace + "/fingerpost-ca not found")
	running := c.StartController()
	expect("Service " + c.Namespace + "/fingerpost-controller not found")

	// No kube-proxy runs here. So the address of the Service leads nowhere, and the client has to say so.
	_, err = c.Client.CoreV1().Services(c.Namespace).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: protocol.ControllerName},
		Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: []corev1.ServicePort{{Port: 443}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	expect("has no ClusterIP")

	direct := client.New(client.Options{Namespace: c.Namespace, API: api, Address: running.Address(), Dir: dir})
	defer direct.Close()
	if _, err := direct.Identify(t.Context(), c.Token(pod)); err != nil {
		t.Errorf("without a file of the CA: %v", err)
	}
}

func TestControllerOfAnotherCAIsNotAskedUntilTheFileHasThatCA(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	running := c.StartController()
	token := c.Token(c.Pod(c.Namespace, "agent-1", controllertest.AgentAccount, "n1", "10.0.0.1"))
	dir := c.AgentDir(token)
	other := httptest.NewTLSServer(http.NotFoundHandler())
	defer other.Close()
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: other.Certificate().Raw})
	if err := os.WriteFile(filepath.Join(dir, protocol.CAKey), text, 0o600); err != nil {
		t.Fatal(err)
	}
	agent := client.New(client.Options{Namespace: c.Namespace, Address: running.Address(), Dir: dir})
	defer agent.Close()
	if _, err := agent.Identify(t.Context(), token); !isTemporary(err) || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("got %v", err)
	}
	c.WriteCA(dir)
	if _, err := agent.Identify(t.Context(), token); err != nil {
		t.Error(err)
	}
}

func TestControllerThatIsAwayIsNoRefusal(t *testing.T) {
	c := controllertest.NewCluster(t, harness.SharedAPIServer(t))
	running, stop := c.StartControllerAs(c.Config)
	c.WaitReady(running)
	agent := c.Agent(running, "n1", "10.0.0.1")
	token := c.Token(c.Pod(c.Namespace, "web-1", "web", "n1"))
	if _, err := agent.Identify(t.Context(), token); err != nil {
		t.Fatal(err)
	}
	stop()
	if _, err := agent.Identify(t.Context(), token); !isTemporary(err) {
		t.Errorf("got %v", err)
	}
}
