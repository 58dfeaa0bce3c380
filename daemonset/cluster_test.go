//go:build integration

package daemonset_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

const timeout = 45 * time.Second

// cluster is a dedicated API server for Helm releases. It has no kubelet, so no pod runs.
type cluster struct {
	*harness.APIServer
	dir        string
	controller atomic.Pointer[string] // the address to which the API server's connections to Services go
}

// startCluster starts an API server that emulates a Kubernetes version.
func startCluster(t *testing.T, version string) *cluster {
	t.Helper()
	return startClusterWith(t, "kube-apiserver", "--emulated-version="+version)
}

// startClusterWith starts the API server of a tool, with additional flags.
func startClusterWith(t *testing.T, tool string, args ...string) *cluster {
	t.Helper()
	c := &cluster{dir: t.TempDir()}
	// The API server reaches Services through this proxy, as it does through Konnectivity on managed control planes.
	dir, err := os.MkdirTemp("", "egress-") // t.TempDir may be too long for a socket
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	socket := filepath.Join(dir, "proxy.sock")
	listener, err := net.Listen("unix", socket)
	must(t, err)
	proxy := &http.Server{Handler: http.HandlerFunc(c.connect)}
	go func() { _ = proxy.Serve(listener) }()
	t.Cleanup(func() { _ = proxy.Close() })
	egress := c.write(t, "egress.yaml", `
apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections:
  - name: cluster
    connection: {proxyProtocol: HTTPConnect, transport: {uds: {udsName: `+socket+`}}}
`)
	c.APIServer = harness.StartAPIServerFrom(t, tool, append(args, "--egress-selector-config-file="+egress)...)
	return c
}

// connect serves an HTTP CONNECT request with a connection to the controller, or to a test's kubelet.
func (c *cluster) connect(w http.ResponseWriter, r *http.Request) {
	address := c.controller.Load()
	if r.URL.Hostname() == "127.0.0.1" {
		address = &r.URL.Host
	}
	if address == nil {
		http.Error(w, "no controller is running", http.StatusServiceUnavailable)
		return
	}
	controller, err := net.Dial("tcp", *address)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer controller.Close()
	server, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer server.Close()
	_, _ = io.WriteString(server, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		_, _ = io.Copy(controller, server)
		_ = controller.Close()
	}()
	_, _ = io.Copy(server, controller)
}

// startController runs a controller with the permissions that the chart gives it, until the test ends.
func (c *cluster) startController(t *testing.T) {
	t.Helper()
	controllers := controllertest.NewCluster(t, c.APIServer)
	controllers.Namespace = agents
	controller, _ := controllers.StartControllerAs(controllers.ControllerConfig())
	controllers.WaitReady(controller)
	c.controller.Store(new(controller.Address()))
	t.Cleanup(func() { c.controller.Store(nil) })
}

// write creates a file and returns its path.
func (c *cluster) write(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(c.dir, name)
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// try runs a helm or kubectl command line whose arguments contain no spaces, and returns all its output.
func (c *cluster) try(t *testing.T, line string) (string, error) {
	t.Helper()
	args := strings.Fields(line)
	cmd := exec.Command(harness.Tool(t, args[0]), args[1:]...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+c.Kubeconfig, "KUBECACHEDIR="+t.TempDir(),
		"HELM_CONFIG_HOME="+c.dir, "HELM_CACHE_HOME="+c.dir, "HELM_DATA_HOME="+c.dir)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", line, err, out)
	}
	return string(out), err
}

func (c *cluster) run(t *testing.T, line string) string {
	t.Helper()
	out, err := c.try(t, line)
	must(t, err)
	return out
}

// eventually repeats a command until it succeeds with output that contains want.
func (c *cluster) eventually(t *testing.T, line, want string) {
	t.Helper()
	rig.Eventually(t, timeout, func() error {
		out, err := c.try(t, line)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("%s: no %q in\n%s", line, want, out)
		}
		return err
	})
}

func (c *cluster) hasController(t *testing.T, namespace string) bool {
	t.Helper()
	list, err := c.Client.AppsV1().Deployments(namespace).List(t.Context(),
		metav1.ListOptions{FieldSelector: "metadata.name=fingerpost-controller"})
	must(t, err)
	return len(list.Items) == 1
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
