package main

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/fingerpost/fingerpost/agent"
)

// localCommands never talk to a cluster. Every other command must accept --kubeconfig and --context.
var localCommands = []string{
	"admin-request", "bootstrap", "completion", "demo", "help", "inject", "mount-bpffs", "test client", "test server",
	"diagnostics xds", "uninject", "uninstall node", "version", "xds",
}

// clusterCommandArgs returns the arguments that a command needs to get as far as its first request. They keep it
// away from the sockets, ports and kernel of this machine.
func clusterCommandArgs(name, dir string) []string {
	sockets := []string{"--ads-socket", dir + "/ads/s", "--admin-socket", dir + "/admin/s"}
	return append(strings.Fields(name), map[string][]string{
		"agent": append([]string{
			"--node-name=n", "--state-dir=", "--http-address=", "--peer-address=", "--log-level=error",
			"--identity=false", "--observe=false", "--reset=false", "--redirect=false", "--redirect-dir", dir + "/pins",
		}, sockets...),
		"check":                  sockets,
		"controller":             {"--namespace=mesh", "--address=127.0.0.1:0", "--http-address=", "--log-level=error"},
		"explain call":           {"--from=shop/web", "/shop.Cart/Get"},
		"explain pod":            {"shop/web"},
		"explain service":        {"shop/web"},
		"explain workload":       {"shop/web"},
		"helm-hook":              {"pre-delete"},
		"authz denials":          {"-n", "shop"},
		"authz enforce":          {"shop"},
		"authz propose":          {"shop"},
		"diagnostics rediscover": {"shop/web"},
		"uninstall cluster":      {"--yes"},
		"support-bundle":         {"--output-file", dir + "/bundle.tar.gz"},
		"tap":                    {"shop/web"},
		"ui":                     {"--no-open"},
		"wait":                   {"shop/web"},
	}[name]...)
}

// clusterCommands returns the commands that talk to a cluster, by their path below the root.
func clusterCommands() map[string]*cobra.Command {
	found := map[string]*cobra.Command{}
	var visit func(prefix string, parent *cobra.Command)
	visit = func(prefix string, parent *cobra.Command) {
		for _, cmd := range parent.Commands() {
			name := prefix + cmd.Name()
			if slices.Contains(localCommands, name) {
				continue
			}
			if !cmd.HasAvailableSubCommands() || cmd.Flag("kubeconfig") != nil || cmd.Flag("context") != nil {
				found[name] = cmd
			}
			visit(name+" ", cmd)
		}
	}
	visit("", newRoot("fingerpost"))
	return found
}

// twoClusters is a kubeconfig with the contexts "current" and "other". Its API servers deny every request.
type twoClusters struct {
	dir, kubeconfig string
	current, other  atomic.Int32    // requests
	ctx             context.Context // ends with the first request
}

func newTwoClusters(t *testing.T) *twoClusters {
	dir, err := os.MkdirTemp("", "fp") // t.TempDir can be too long for the path of a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	c := &twoClusters{dir: dir, kubeconfig: filepath.Join(dir, "kubeconfig"), ctx: ctx}
	config := clientcmdapi.NewConfig()
	config.CurrentContext = "current"
	for name, requests := range map[string]*atomic.Int32{"current": &c.current, "other": &c.other} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			cancel()
			w.WriteHeader(http.StatusForbidden)
		}))
		t.Cleanup(server.Close)
		config.Clusters[name] = &clientcmdapi.Cluster{Server: server.URL}
		config.Contexts[name] = &clientcmdapi.Context{Cluster: name}
		if name == "current" { // also that of the pod in which the command seems to run
			t.Setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
			t.Setenv("KUBERNETES_SERVICE_PORT", server.URL[strings.LastIndex(server.URL, ":")+1:])
		}
	}
	if err := clientcmd.WriteToFile(*config, c.kubeconfig); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KUBECONFIG", c.kubeconfig)
	return c
}

func (c *twoClusters) run(command string, flags ...string) error {
	root := newRoot("fingerpost")
	root.SetOut(io.Discard)
	root.SetErr(io.Discard)
	root.SetArgs(append(clusterCommandArgs(command, c.dir), flags...))
	return root.ExecuteContext(c.ctx)
}

func (c *twoClusters) wantOnlyOther(t *testing.T, err error) {
	t.Helper()
	if current, other := c.current.Load(), c.other.Load(); current != 0 || other == 0 {
		t.Errorf("got %d requests to the current context and %d to the selected one; error: %v", current, other, err)
	}
}

func TestContextSelectsTheClusterOfEveryCommand(t *testing.T) {
	commands := clusterCommands()
	for _, name := range []string{"agent", "check", "controller", "status", "support-bundle", "test", "uninstall cluster"} {
		if commands[name] == nil {
			t.Errorf("command %s was not found", name)
		}
	}
	for name, cmd := range commands {
		t.Run(name, func(t *testing.T) {
			if cmd.Flag("kubeconfig") == nil || cmd.Flag("context") == nil {
				t.Fatal("--kubeconfig or --context is missing: add them with cli.Env, or add the command to localCommands")
			}
			c := newTwoClusters(t)
			err := c.run(name, "--kubeconfig", c.kubeconfig, "--context", "othr")
			_, isUsage := errors.AsType[*agent.UsageError](err)
			if !isUsage || !strings.Contains(err.Error(), `no context "othr"; did you mean other?`) {
				t.Errorf("unknown context: got %v", err)
			}
			c.wantOnlyOther(t, c.run(name, "--context", "other"))
		})
	}
}

func TestContextFromEnvironmentSelectsTheCluster(t *testing.T) {
	c := newTwoClusters(t)
	t.Setenv("FINGERPOST_CONTEXT", "other")
	c.wantOnlyOther(t, c.run("uninstall cluster"))
}
