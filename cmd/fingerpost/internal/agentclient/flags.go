package agentclient

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
)

// AgentsNamespaceUsage is the description of the --agents-namespace flag.
const AgentsNamespaceUsage = "`namespace` of the agents (default: auto-detected)"

// Flags select the agents to query and the namespace to show.
type Flags struct {
	Env             *cli.Env
	socket          string
	agentsNamespace string
	timeout         time.Duration
	Namespace       string
	AllNamespaces   bool
}

// Add adds the flags that select the local agent or a cluster.
func (f *Flags) Add(cmd *cobra.Command) {
	fs := cmd.Flags()
	fs.StringVar(&f.socket, "admin-socket", agent.Defaults().AdminSocket,
		"`path` of the local agent's admin socket; in an agent's container, selects that agent")
	fs.StringVar(&f.agentsNamespace, "agents-namespace", "", AgentsNamespaceUsage)
	AddTimeout(cmd, &f.timeout)
	f.Env.AddQueryFlags(cmd)
}

// AddTimeout adds --request-timeout, whose value 0 selects the default. Validate it with [CheckTimeout].
func AddTimeout(cmd *cobra.Command, timeout *time.Duration) {
	cmd.Flags().DurationVar(timeout, "request-timeout", 0, "time to wait for each agent (default: 5s to 20s, by query)")
}

// CheckTimeout returns a usage error for an invalid --request-timeout.
func CheckTimeout(timeout time.Duration) error {
	if timeout < 0 {
		return cli.UsageError("invalid --request-timeout %s: must not be negative", timeout)
	}
	return nil
}

// AddNamespace adds the flags of Add, --namespace and --all-namespaces.
func (f *Flags) AddNamespace(cmd *cobra.Command) {
	f.AddSingleNamespace(cmd)
	cmd.Flags().Lookup("namespace").Usage = "`namespace` to show (default: the context's namespace, or all for the local agent)"
	cmd.Flags().BoolVarP(&f.AllNamespaces, "all-namespaces", "A", false, "show all namespaces")
}

// AddSingleNamespace adds the flags of Add and --namespace, for a command that cannot show all namespaces.
func (f *Flags) AddSingleNamespace(cmd *cobra.Command) {
	f.Add(cmd)
	cmd.Flags().StringVarP(&f.Namespace, "namespace", "n", "", "`namespace` to show (default: the context's namespace)")
	_ = cmd.RegisterFlagCompletionFunc("namespace", f.completeNamespaces)
}

// Open returns the source that the flags select, or an error if --namespace does not exist. The caller must close it.
func (f *Flags) Open(cmd *cobra.Command) (*Source, error) {
	s, err := f.OpenUnchecked(cmd)
	if err != nil {
		return nil, err
	}
	if err := s.CheckNamespace(cmd.Context(), f.Namespace); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// OpenUnchecked is like Open, but leaves [Source.CheckNamespace] to the caller.
func (f *Flags) OpenUnchecked(cmd *cobra.Command) (*Source, error) {
	if f.Namespace != "" && !clustername.IsDNSLabel(f.Namespace) {
		return nil, cli.UsageError("invalid --namespace %q: must be a lowercase DNS label, such as shop", f.Namespace)
	}
	if f.AllNamespaces && f.Namespace != "" {
		return nil, cli.UsageError("--namespace and --all-namespaces are mutually exclusive")
	}
	if err := CheckTimeout(f.timeout); err != nil {
		return nil, err
	}
	if !f.Env.QueriesCluster(cmd, f.socket) {
		s := ForNode(f.socket)
		s.Namespace, s.node.timeout = f.Namespace, f.timeout
		return s, nil
	}
	c, err := f.connect(cmd)
	if err != nil {
		return nil, err
	}
	s := &Source{cluster: c}
	s.onUnread(c.print)
	if !f.AllNamespaces {
		s.Namespace = cmp.Or(f.Namespace, c.namespace)
	}
	c.shown = s.Namespace
	return s, nil
}

// OpenAPI returns a client of the API server with the user's credentials, even if the command queries the local agent.
// The caller must close it.
func (f *Flags) OpenAPI() (*kubeclient.Client, error) {
	config, _, err := f.Env.QueryConfig()
	if errors.Is(err, kubeclient.ErrNoCluster) {
		return nil, fmt.Errorf("%w: this command needs access to the API server; set --kubeconfig or KUBECONFIG", err)
	}
	if err != nil {
		return nil, err
	}
	return kubeclient.New(config)
}
