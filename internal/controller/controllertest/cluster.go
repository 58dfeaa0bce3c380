// Package controllertest runs controllers against a real API server, with simulated pods and agents.
package controllertest

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	// Timeout is the timeout for every wait in these tests.
	Timeout = 30 * time.Second
	// AgentAccount is the agents' service account.
	AgentAccount = "fingerpost"
)

// Cluster is an API server with a namespace for controllers and agents. Only one Cluster at a time may run controllers,
// because they write to all namespaces.
type Cluster struct {
	*harness.APIServer
	Namespace string
	t         *testing.T
}

// NewCluster creates a namespace with the agents' service account.
func NewCluster(t *testing.T, s *harness.APIServer) *Cluster {
	t.Helper()
	return &Cluster{s, s.Namespace(t), t}
}

// StartController starts a controller and waits until it is ready. The controller stops at the end of the test.
func (c *Cluster) StartController() *Controller {
	c.t.Helper()
	running, _ := c.StartControllerAs(c.Config)
	c.WaitReady(running)
	return running
}

// StartControllerAs starts a controller with the given credentials. It also returns a function that stops the
// controller.
func (c *Cluster) StartControllerAs(config *rest.Config) (_ *Controller, stop func()) {
	c.t.Helper()
	return c.start(func(o *controller.Options) { o.API = config })
}

// StartControllerWith starts a controller with modified options, and waits until it is ready. It also returns a
// function that stops the controller. To simulate a restart, set the address of the stopped controller.
func (c *Cluster) StartControllerWith(change func(*controller.Options)) (_ *Controller, stop func()) {
	c.t.Helper()
	running, stop := c.start(change)
	c.WaitReady(running)
	return running, stop
}

// ReplaceCA deletes the CA Secret, which makes controllers create a new CA and rotate to it.
func (c *Cluster) ReplaceCA() {
	c.t.Helper()
	if err := c.Client.CoreV1().Secrets(c.Namespace).Delete(c.t.Context(), protocol.CAName, metav1.DeleteOptions{}); err != nil {
		c.t.Fatal(err)
	}
}

// Pod creates a pod with its service account, on a node with these addresses.
func (c *Cluster) Pod(namespace, name, account, node string, hostIPs ...string) *corev1.Pod {
	c.t.Helper()
	_, err := c.Client.CoreV1().ServiceAccounts(namespace).Create(c.t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: account}}, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		c.t.Fatal(err)
	}
	pod := c.CreatePod(c.t, podtest.New(namespace, name, podtest.OnNode(node), podtest.Account(account)))
	if len(hostIPs) == 0 {
		return pod
	}
	return c.SetStatus(c.t, namespace, name, func(s *corev1.PodStatus) {
		s.HostIP, s.HostIPs = hostIPs[0], nil
		for _, ip := range hostIPs {
			s.HostIPs = append(s.HostIPs, corev1.HostIP{IP: ip})
		}
	})
}

// Token returns a service account token that is bound to the pod, like the token in a projected volume.
func (c *Cluster) Token(pod *corev1.Pod, audiences ...string) string {
	c.t.Helper()
	return c.TokenFor(pod.Namespace, pod.Spec.ServiceAccountName, &authenticationv1.BoundObjectReference{Kind: "Pod", APIVersion: "v1", Name: pod.Name, UID: pod.UID}, audiences...)
}

// TokenFor returns a service account token. The default audience is Fingerpost's.
func (c *Cluster) TokenFor(namespace, account string, bound *authenticationv1.BoundObjectReference, audiences ...string) string {
	c.t.Helper()
	if len(audiences) == 0 {
		audiences = []string{protocol.Audience}
	}
	r, err := c.Client.CoreV1().ServiceAccounts(namespace).CreateToken(c.t.Context(), account,
		&authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{Audiences: audiences, BoundObjectRef: bound}}, metav1.CreateOptions{})
	if err != nil {
		c.t.Fatal(err)
	}
	return r.Status.Token
}

// AgentDir returns a directory with the files that the kubelet mounts into an agent: its token and the CA bundle. It
// waits until the CA exists.
func (c *Cluster) AgentDir(token string) string {
	c.t.Helper()
	dir := c.t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, protocol.TokenKey), []byte(token), 0o600); err != nil {
		c.t.Fatal(err)
	}
	c.WriteCA(dir)
	return dir
}

// WriteCA writes the current CA ConfigMap to a directory, as the kubelet does periodically.
func (c *Cluster) WriteCA(dir string) {
	c.t.Helper()
	rig.Eventually(c.t, Timeout, func() error {
		m, err := c.Client.CoreV1().ConfigMaps(c.Namespace).Get(c.t.Context(), protocol.CAName, metav1.GetOptions{})
		if err != nil {
			return err
		}
		for key, text := range m.Data {
			if err := os.WriteFile(filepath.Join(dir, key), []byte(text), 0o600); err != nil {
				return err
			}
		}
		return nil
	})
}

// Agent returns the client of an agent on a node with these addresses.
func (c *Cluster) Agent(to *Controller, node string, addresses ...string) *client.Client {
	c.t.Helper()
	pod := c.Pod(c.Namespace, "agent-"+node, AgentAccount, node, addresses...)
	return c.ClientWith(to, c.Token(pod))
}

// ClientWith returns a controller client that authenticates with the given token.
func (c *Cluster) ClientWith(to *Controller, token string) *client.Client {
	c.t.Helper()
	made := client.New(client.Options{Namespace: c.Namespace, Address: to.Address(), Dir: c.AgentDir(token)})
	c.t.Cleanup(made.Close)
	return made
}
