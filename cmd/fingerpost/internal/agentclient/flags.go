package agentclient

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// Flags say who is asked, and for which namespace.
type Flags struct {
	Env             *cli.Env
	socket          string
	agentsNamespace string
	Namespace       string
	AllNamespaces   bool
}

func (f *Flags) Add(cmd *cobra.Command) {
	fs := cmd.Flags()
	fs.StringVar(&f.socket, "admin-socket", agent.Defaults().AdminSocket, "`path` of the agent's admin socket; in an agent's container that of the agent itself")
	fs.StringVar(&f.agentsNamespace, "agents-namespace", "", "`namespace` of the agents (default: where they are found)")
	f.Env.AddQueryFlags(cmd)
}

// AddNamespace adds the flags -n and -A.
func (f *Flags) AddNamespace(cmd *cobra.Command) {
	f.Add(cmd)
	cmd.Flags().StringVarP(&f.Namespace, "namespace", "n", "", "`namespace` to show (default: that of the context; for the agent of this node all)")
	cmd.Flags().BoolVarP(&f.AllNamespaces, "all-namespaces", "A", false, "show all namespaces")
	_ = cmd.RegisterFlagCompletionFunc("namespace", f.completeNamespaces)
}

// Open returns the source that the flags name. It must be closed.
func (f *Flags) Open(cmd *cobra.Command) (*Source, error) {
	if f.AllNamespaces && f.Namespace != "" {
		return nil, cli.UsageError("say --namespace or --all-namespaces, not both")
	}
	if !f.Env.QueriesCluster(cmd, f.socket) {
		s := OfNode(f.socket)
		s.Namespace = f.Namespace
		return s, nil
	}
	c, err := f.connect(cmd)
	if err != nil {
		return nil, err
	}
	s := &Source{cluster: c}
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
		return nil, fmt.Errorf("%w, and agents change nothing: give --kubeconfig or KUBECONFIG", err)
	}
	if err != nil {
		return nil, err
	}
	return kubeclient.New(config)
}
