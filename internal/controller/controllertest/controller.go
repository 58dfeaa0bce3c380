package controllertest

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

// Controller is a running "fingerpost controller" process.
type Controller struct {
	PID     int
	options controller.Options
}

// Address returns the address of the HTTPS server.
func (c *Controller) Address() string { return c.options.Address }

// HTTPAddress returns the address of /live, /ready and /metrics.
func (c *Controller) HTTPAddress() string { return c.options.HTTPAddress }

// Ready returns why the controller is not ready, or nil.
func (c *Controller) Ready() error {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: Timeout}
	response, err := client.Get("http://" + c.HTTPAddress() + "/ready") //nolint:noctx // the client has a timeout
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		body, _ := io.ReadAll(response.Body)
		return fmt.Errorf("controller is not ready: %s", body)
	}
	return nil
}

// WaitReady waits until a controller is ready.
func (c *Cluster) WaitReady(running *Controller) {
	c.t.Helper()
	rig.Eventually(c.t, Timeout, running.Ready)
}

func (c *Cluster) start(change func(*controller.Options)) (_ *Controller, stop func()) {
	c.t.Helper()
	freeAddress := func() string { return fmt.Sprint("127.0.0.1:", harness.FreePort(c.t)) }
	o := controller.Options{API: c.Config, Namespace: c.Namespace}
	change(&o)
	o.Address, o.HTTPAddress = cmp.Or(o.Address, freeAddress()), cmp.Or(o.HTTPAddress, freeAddress())
	args := []string{
		"controller", "--kubeconfig", c.kubeconfigAs(o.API.Impersonate), "--namespace", o.Namespace,
		"--address", o.Address, "--http-address", o.HTTPAddress, "--log-level", "debug",
	}
	for flag, d := range map[string]time.Duration{
		"--certificate-lifetime": o.CertificateLifetime, "--rotation-delay": o.RotationDelay, "--rotation-timeout": o.RotationTimeout,
	} {
		if d != 0 {
			args = append(args, flag, d.String())
		}
	}
	if o.RemovalGuards {
		args = append(args, "--removal-guards")
	}
	cmd := exec.Command(harness.Fingerpost(c.t), args...) //nolint:noctx // stop ends the process
	cmd.Stdout = c.t.Output()
	cmd.Stderr = cmd.Stdout
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		c.t.Fatal(err)
	}
	stop = sync.OnceFunc(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		if err := cmd.Wait(); err != nil {
			c.t.Errorf("the controller exited with %v", err)
		}
	})
	c.t.Cleanup(stop)
	return &Controller{cmd.Process.Pid, o}, stop
}

// kubeconfigAs writes a kubeconfig file for the cluster that impersonates a user, if one is given.
func (c *Cluster) kubeconfigAs(user rest.ImpersonationConfig) string {
	c.t.Helper()
	config, err := clientcmd.LoadFromFile(c.Kubeconfig)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, auth := range config.AuthInfos {
		auth.Impersonate, auth.ImpersonateGroups = user.UserName, user.Groups
	}
	path := filepath.Join(c.t.TempDir(), "kubeconfig")
	if err := clientcmd.WriteToFile(*config, path); err != nil {
		c.t.Fatal(err)
	}
	return path
}

// CallWebhook asks the controller at an address to admit a pod, as the API server does, on a new connection. dir has
// the CA bundle; see [Cluster.AgentDir].
func (c *Cluster) CallWebhook(address, dir string) error {
	roots, err := client.New(client.Options{Dir: dir}).CAs()
	if err != nil {
		return err
	}
	apiServer := http.Client{Timeout: Timeout, Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: roots, ServerName: protocol.ServerName(c.Namespace)},
		DisableKeepAlives: true,
	}}
	review := fmt.Sprintf(`{"apiVersion": "admission.k8s.io/v1", "request": {"resource": {"resource": "pods"},
		"namespace": %q, "object": {"metadata": {"name": "web"}}}}`, c.Namespace)
	response, err := apiServer.Post("https://"+address+protocol.InjectPath, "application/json", strings.NewReader(review))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("the webhook responded with %s: %s", response.Status, body)
	}
	return err
}
