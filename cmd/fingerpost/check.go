package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/budgetcheck"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

func newCheck() *cobra.Command {
	var env cli.Env
	var output cli.Output
	var namespace, agentsNamespace, adsSocket, adminSocket string
	var nodeOnly bool
	var timeout time.Duration
	var shell preflight.Shell
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check the cluster and the installation for problems",
		Long: `Check the cluster and the installation for problems, and suggest fixes. The most
important findings come first. -o wide also lists the checks that passed, and
the notes that need no action.

Before you install Fingerpost, check shows which features the cluster supports
and, with --install-image, prints the install command. Afterwards, it shows
whether every node has a ready agent, which eBPF features each agent loaded,
whether the API server can reach the controller, what prevents sidecar
injection, and the problems of clients and calls. Helm commands are printed only
if the chart is known; see --chart.

The command uses your credentials and changes nothing; it tests admission by
creating pods in dry-run mode. --local checks only the local machine and its
agent.

The exit code is 1 if a requirement is not met, or if a problem has the severity
"failure", as when nearly all calls between two workloads fail. Otherwise it is
3 if the cluster, an agent or a permission was missing, so that the result is
incomplete. Warnings and notes leave it at 0.

-n omits the objects of other namespaces, and the calls between them. The
installation and the agents are always checked.`,
		Example: `  # Check the cluster of the current context
  fingerpost check

  # In a team's pipeline, ignore the outages of other teams
  fingerpost check -n shop

  # Before installation, also print the install command
  fingerpost check --install-image registry.example/fingerpost:v1.2.3

  # Check one node from its agent's pod
  kubectl -n fingerpost exec POD -- /fingerpost check --local`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := cmp.Or(output.Check(), agentclient.CheckTimeout(timeout)); err != nil {
				return err
			}
			if problems := validation.IsDNS1123Label(namespace); namespace != "" && len(problems) > 0 {
				return cli.UsageError("invalid --namespace %q: must be the name of one namespace", namespace)
			}
			if err := shell.Validate(); err != nil {
				return cli.UsageError("--install-image: %w", err)
			}
			if _, err := os.Stat(filepath.Join(preflight.SourceChart, "Chart.yaml")); err == nil && shell.Chart == "" {
				shell.Chart = preflight.SourceChart
			}
			shell.Program, shell.Kubeconfig, shell.Context = cmd.Root().CommandPath(), env.Kubeconfig.Path, env.Kubeconfig.Context
			report := &preflight.Report{Shell: shell, AgentTimeout: timeout, Namespace: namespace}
			preflight.Machine(cmd.Context(), report, "/", adsSocket)
			if !nodeOnly {
				if err := checkCluster(cmd, &env, report, agentsNamespace); err != nil {
					return &incompleteError{err}
				}
			}
			local := localAgent{
				socket:      adminSocket,
				isNamed:     cmd.Flags().Changed("admin-socket") || adminSocket != agent.Defaults().AdminSocket,
				isRequested: nodeOnly,
			}
			if err := local.check(cmd.Context(), report); err != nil {
				return err
			}
			if err := printCheck(cmd.OutOrStdout(), &output, report); err != nil {
				return err
			}
			return checkResult(report)
		},
	}
	f := cmd.Flags()
	output.AddForList(cmd)
	env.AddFlags(cmd)
	agentclient.AddTimeout(cmd, &timeout)
	f.StringVarP(&namespace, "namespace", "n", "", "`namespace` to show the workloads and calls of (default: all)")
	// The variable is meant for the commands that show one namespace. It must not hide the failures of the others.
	_ = f.SetAnnotation("namespace", cli.OwnEnvironment, []string{""})
	f.StringVar(&agentsNamespace, "agents-namespace", "", agentclient.AgentsNamespaceUsage)
	f.StringVar(&adsSocket, "ads-socket", agent.Defaults().ADSSocket, "`path` of the local agent's ADS socket")
	f.StringVar(&adminSocket, "admin-socket", agent.Defaults().AdminSocket, "`path` of the local agent's admin socket")
	f.BoolVar(&nodeOnly, "local", false, "check only the local machine and its agent")
	f.StringVar(&shell.Image, "install-image", "", "Fingerpost `image`, with a tag or digest, for the printed install command")
	f.StringVar(&shell.Chart, "chart", "", "`path` or reference of the Helm chart for printed commands (default: "+
		preflight.SourceChart+", if it exists)")
	return cmd
}

// connectAgents returns a client for the agents in a namespace. An empty namespace is auto-detected.
func connectAgents(ctx context.Context, config *rest.Config, namespace string) (*podexec.Client, error) {
	if namespace == "" {
		api, err := kubeclient.New(config)
		if err != nil {
			return nil, err
		}
		defer api.Close()
		namespace = podexec.FindNamespace(ctx, api)
	}
	return podexec.New(config, namespace)
}

// checkCluster adds the cluster's findings to r. A missing kubeconfig is reported as a finding, whereas an invalid
// one or a cluster that does not respond is an error.
func checkCluster(cmd *cobra.Command, env *cli.Env, r *preflight.Report, namespace string) error {
	config, err := env.RESTConfig()
	switch {
	case err == nil:
		client, err := connectAgents(cmd.Context(), config, namespace)
		if err != nil {
			return err
		}
		defer client.Close()
		if err := preflight.Cluster(cmd.Context(), r, config, client.Namespace()); err != nil {
			return fmt.Errorf("%w; use --local to check only this machine", err)
		}
		if err := preflight.Variables(cmd.Context(), r, config, client.Namespace(), unknownVariablesFunc(cmd.Root())); err != nil {
			return err
		}
		if err := budgetcheck.Cluster(cmd.Context(), r, config, client.Namespace()); err != nil {
			return err
		}
		preflight.Agents(cmd.Context(), r, client)
		preflight.Calls(cmd.Context(), r, &agents.View{Client: client, Timeout: r.AgentTimeout})
	case env.Kubeconfig.IsExplicit():
		return err
	case errors.Is(err, kubeclient.ErrInvalidKubeconfig):
		return fmt.Errorf("%w; use --local to check only this machine", err)
	default:
		r.Findings = append(r.Findings, preflight.Finding{
			About: "cluster", State: preflight.Unknown, Found: cli.OneLine(err),
			Means: "only the local machine was checked",
		})
	}
	return nil
}
