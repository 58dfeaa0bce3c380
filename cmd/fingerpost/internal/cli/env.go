package cli

import (
	"cmp"
	"errors"
	"log/slog"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// Env is the environment of a command: how the binary was invoked, and which cluster it talks to. Commands can share
// one Env, since only one of them runs. The zero value is ready to use.
type Env struct {
	Plugin     bool                  // the binary runs as "kubectl fingerpost"
	Kubeconfig kubeclient.Kubeconfig // set by the flags
	Log        *slog.Logger          // receives client-go's log; nil discards it
}

// AddFlags adds --kubeconfig and --context. Every command that talks to a cluster calls it, or AddQueryFlags.
func (e *Env) AddFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&e.Kubeconfig.Path, "kubeconfig", "",
		"kubeconfig `file` (default: in-cluster configuration, then $KUBECONFIG or ~/.kube/config)")
	f.StringVar(&e.Kubeconfig.Context, "context", "", "`name` of the kubeconfig context (default: the current context)")
	_ = cmd.RegisterFlagCompletionFunc("context", func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		return e.Kubeconfig.Contexts(), cobra.ShellCompDirectiveNoFileComp
	})
}

// AddQueryFlags adds the flags of a command that queries either the local agent or a cluster: those of AddFlags, --as
// and --as-group.
func (e *Env) AddQueryFlags(cmd *cobra.Command) {
	e.AddFlags(cmd)
	f := cmd.Flags()
	f.Lookup("kubeconfig").Usage = "kubeconfig `file` of the cluster to query (default: $KUBECONFIG or ~/.kube/config)"
	f.StringVar(&e.Kubeconfig.As, "as", "", "`user` to impersonate")
	f.StringArrayVar(&e.Kubeconfig.AsGroups, "as-group", nil, "`group` to impersonate; can be repeated")
	// In an agent's container, FINGERPOST_KUBECONFIG configures the agent and must not redirect its probes.
	_ = f.SetAnnotation("kubeconfig", OwnEnvironment, []string{""})
}

// QueriesCluster reports whether a command with AddQueryFlags queries the cluster instead of the agent at adminSocket.
// Without a flag that decides, it queries the local agent if there is one, or if it runs in a pod.
func (e *Env) QueriesCluster(cmd *cobra.Command, adminSocket string) bool {
	changed := cmd.Flags().Changed
	_, err := os.Stat(adminSocket)
	hasAgent, inPod := err == nil, os.Getenv("KUBERNETES_SERVICE_HOST") != ""
	onCommandLine := func(flag string) bool { return OnCommandLine(cmd, flag) }
	switch {
	case onCommandLine("admin-socket"):
		return false
	case slices.ContainsFunc([]string{"kubeconfig", "context", "as", "as-group", "agents-namespace"}, onCommandLine):
		return true
	// Only environment variables can have set the flags below.
	case changed("admin-socket"):
		return false
	case e.Plugin, changed("as"), changed("as-group"), changed("agents-namespace"):
		return true
	case changed("context"):
		// In an agent's container, FINGERPOST_CONTEXT configures the agent and must not redirect its probes.
		return !hasAgent || !inPod
	}
	return !hasAgent && !inPod && e.Kubeconfig.Exists()
}

// QueryConfig returns the cluster and the default namespace for a command with AddQueryFlags. It returns
// [kubeclient.ErrNoCluster] if no cluster is configured.
func (e *Env) QueryConfig() (config *rest.Config, namespace string, err error) {
	e.bridgeKlog()
	config, namespace, err = e.Kubeconfig.Load()
	return config, namespace, contextUsage(err)
}

// RESTConfig returns the cluster for a command with AddFlags.
func (e *Env) RESTConfig() (*rest.Config, error) {
	e.bridgeKlog()
	config, err := e.Kubeconfig.LoadInClusterFirst()
	return config, contextUsage(err)
}

func (e *Env) bridgeKlog() { kube.BridgeKlog(cmp.Or(e.Log, slog.New(slog.DiscardHandler))) }

// contextUsage converts an unknown-context error into a usage error.
func contextUsage(err error) error {
	if errors.Is(err, kubeclient.ErrUnknownContext) {
		return &agent.UsageError{Err: err}
	}
	return err
}
