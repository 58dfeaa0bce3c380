// Package agentclient asks agents for what commands show: the agent of this node, by its admin socket, or those of a whole
// cluster. The latter is what kubectl fingerpost does.
package agentclient

import (
	"cmp"
	"context"
	"net/url"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// Source is the client of the admin API that a command uses.
type Source struct {
	// Namespace is the one whose objects are shown; empty: all.
	Namespace string
	node      node // answers if cluster is nil
	cluster   *cluster
}

// OfNode returns the source that asks the agent with this admin socket about all namespaces.
func OfNode(socket string) *Source {
	return &Source{node: node{socket}}
}

// Do implements [adminapi.Client].
func (s *Source) Do(ctx context.Context, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	if s.cluster == nil {
		return s.node.Do(ctx, e, query)
	}
	return s.cluster.Do(ctx, e, query)
}

func (s *Source) Close() {
	if s.cluster != nil {
		s.cluster.close()
	}
}

// IsCluster reports whether the agents of a whole cluster answer.
func (s *Source) IsCluster() bool { return s.cluster != nil }

// Asked says who answers.
func (s *Source) Asked() string {
	if s.cluster == nil {
		return "the agent of this node"
	}
	if !s.cluster.mayExec && s.Namespace != "" { // the controller answers
		return "namespace " + s.Namespace + " of the cluster at " + s.cluster.api.Host()
	}
	return "the cluster at " + s.cluster.api.Host()
}

// SilentAgents returns the number of agents that did not answer.
func (s *Source) SilentAgents() int { return s.cluster.silent }

// AskAbout makes the source ask about another namespace than the one that is shown.
func (s *Source) AskAbout(namespace string) {
	if s.cluster != nil && s.cluster.shown != "" && namespace != "" {
		s.cluster.shown = namespace
	}
}

// WithWarnings returns a client that passes warnings about agents that do not respond to warn, instead of printing them.
// Separate clients may be used concurrently.
func (s *Source) WithWarnings(warn func(string)) adminapi.Client {
	if s.cluster == nil {
		return s.node
	}
	c := *s.cluster
	c.warn = warn
	return &c
}

// KeepWarnings makes the source collect warnings about agents that do not respond, instead of printing them. The
// function returns the warnings since its last call.
func (s *Source) KeepWarnings() func() []string {
	var kept []string
	if s.cluster != nil {
		s.cluster.warn = func(text string) { kept = append(kept, text) }
	}
	return func() []string {
		last := kept
		kept = nil
		return last
	}
}

// Flags say who is asked, and for which namespace.
type Flags struct {
	Plugin          bool
	socket          string
	kubeconfig      string
	context         string
	as              string
	asGroups        []string
	agentsNamespace string
	Namespace       string
	AllNamespaces   bool
}

// clusterFlags are the flags that make a command ask the cluster.
var clusterFlags = []string{"kubeconfig", "context", "as", "as-group", "agents-namespace"}

func (f *Flags) Add(cmd *cobra.Command) {
	fs := cmd.Flags()
	fs.StringVar(&f.socket, "admin-socket", agent.Defaults().AdminSocket, "`path` of the agent's admin socket; in an agent's container that of the agent itself")
	fs.StringVar(&f.kubeconfig, "kubeconfig", "", "ask the cluster of this `file` (default: as kubectl does)")
	fs.StringVar(&f.context, "context", "", "ask the cluster of this `name` of the kubeconfig")
	fs.StringVar(&f.as, "as", "", "`user` to impersonate in the cluster")
	fs.StringArrayVar(&f.asGroups, "as-group", nil, "`group` to impersonate in the cluster; may be repeated")
	fs.StringVar(&f.agentsNamespace, "agents-namespace", "", "`namespace` of the agents (default: where they are found)")
	// The agent's own variable FINGERPOST_KUBECONFIG must not send its probes to the cluster.
	_ = fs.SetAnnotation("kubeconfig", cli.OwnEnvironment, []string{""})
	_ = cmd.RegisterFlagCompletionFunc("context", f.completeContexts)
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
	if !f.asksCluster(cmd) {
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

// asksCluster reports whether the command asks the cluster. Without a flag that says so, the agent of this
// node is asked if there is one, and if the program runs in a pod.
func (f *Flags) asksCluster(cmd *cobra.Command) bool {
	if cmd.Flags().Changed("admin-socket") {
		return false
	}
	for _, name := range clusterFlags {
		if cmd.Flags().Changed(name) {
			return true
		}
	}
	if f.Plugin {
		return true
	}
	if _, err := os.Stat(f.socket); err == nil || os.Getenv("KUBERNETES_SERVICE_HOST") != "" {
		return false
	}
	return hasKubeconfig()
}

func hasKubeconfig() bool {
	for _, path := range filepath.SplitList(cmp.Or(os.Getenv(clientcmd.RecommendedConfigPathEnvVar), clientcmd.RecommendedHomeFile)) {
		if _, err := os.Stat(path); err == nil {
			return true
		}
	}
	return false
}
