package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/podexec"
	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

func newCheck() *cobra.Command {
	var env cli.Env
	var output cli.Output
	var namespace, adsSocket, adminSocket string
	var nodeOnly bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Say what works on this cluster, what does not, and what to do",
		Long: `Say what works on this cluster, what does not, and what to do. The most
important rows come first.

Before the installation it says what will work, and prints the command that
installs. Afterwards it says whether all nodes have a ready agent, which eBPF
features each agent has loaded, and what keeps pods from being injected.

It has your rights, and changes nothing: to learn what the API server does with a
pod, it creates one with dryRun. For a node run it in the agent's pod:

  kubectl -n fingerpost exec POD -- /fingerpost check --node

The exit code is 1 if something that is needed is missing, or if caller identity,
redirection or strict mode is enabled but does not work. Without a cluster only
this machine and its agent are checked.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := output.Check(); err != nil {
				return err
			}
			report := &preflight.Report{}
			preflight.Machine(cmd.Context(), report, "/", adsSocket)
			if !nodeOnly {
				if err := checkCluster(cmd, &env, report, namespace); err != nil {
					return err
				}
			}
			// If this machine has no agent, the row "node: agent" says so.
			if status, err := agentclient.NodeStatus(cmd.Context(), adminSocket); err == nil {
				if err := preflight.LocalAgent(report, status); err != nil {
					return fmt.Errorf("invalid status from the agent at %s: %w", adminSocket, err)
				}
			}
			body, err := json.Marshal(report)
			if err != nil {
				return err
			}
			r, err := cli.Present(cmd.OutOrStdout(), &output, body, checkTable)
			if err != nil {
				return err
			}
			if n := r.Missing(); n > 0 {
				return fmt.Errorf("check: what is needed is missing; rows that say so: %d", n)
			}
			return nil
		},
	}
	f := cmd.Flags()
	output.Add(cmd)
	env.AddFlags(cmd)
	f.StringVarP(&namespace, "namespace", "n", "", "namespace of the agents (default: where they are found, else fingerpost)")
	f.StringVar(&adsSocket, "ads-socket", agent.Defaults().ADSSocket, "`path` of the agent's socket on this node")
	f.StringVar(&adminSocket, "admin-socket", agent.Defaults().AdminSocket, "`path` of the agent's admin socket on this node")
	f.BoolVar(&nodeOnly, "node", false, "look at this machine alone")
	return cmd
}

// reachAgents returns a client for the agents of a namespace; empty: where they are found.
func reachAgents(ctx context.Context, config *rest.Config, namespace string) (*podexec.Client, error) {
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

// checkCluster adds the findings of the cluster. Without a configured cluster it adds one that
// says so; a configured cluster that does not answer is an error.
func checkCluster(cmd *cobra.Command, env *cli.Env, r *preflight.Report, namespace string) error {
	config, err := env.RESTConfig()
	switch {
	case err == nil:
		reach, err := reachAgents(cmd.Context(), config, namespace)
		if err != nil {
			return err
		}
		defer reach.Close()
		if err := preflight.Cluster(cmd.Context(), r, config, reach.Namespace()); err != nil {
			return fmt.Errorf("%w; --node looks at this machine alone", err)
		}
		if err := preflight.Variables(cmd.Context(), r, config, reach.Namespace(), variablesWithoutEffect(cmd.Root())); err != nil {
			return err
		}
		preflight.Agents(cmd.Context(), r, reach)
	case env.Kubeconfig.IsExplicit():
		return err
	default:
		r.Findings = append(r.Findings, preflight.Finding{
			About: "cluster", State: preflight.Unknown, Found: cli.OneLine(err), Means: "only the node was looked at",
		})
	}
	return nil
}

// checkWidth is the width of the texts in the table, which has 120 columns with the two others.
const checkWidth = 80

func checkTable(w *cli.Table, r preflight.Report) {
	rows := r.Sorted()
	if r.Cluster != "" {
		w.Row("cluster", "", r.Cluster)
	}
	// The machine of a user is no node, and its rows say nothing about the cluster.
	if isNode := slices.ContainsFunc(rows, func(f preflight.Finding) bool { return f.About == "node: agent" && f.State == preflight.Good }); r.Cluster == "" || isNode {
		w.Row("machine", "", r.Node)
	} else {
		rows = slices.DeleteFunc(rows, func(f preflight.Finding) bool { return strings.HasPrefix(f.About, "node: ") })
	}
	for _, f := range rows {
		about, state := f.About, string(f.State)
		lines := cli.Wrap(f.Found, checkWidth)
		if f.Means != "" {
			for i, line := range cli.Wrap(f.Means, checkWidth-2) {
				lines = append(lines, []string{"→ ", "  "}[min(i, 1)]+line)
			}
		}
		for _, line := range lines {
			w.Row(about, state, line)
			about, state = "", ""
		}
	}
	for _, f := range rows {
		if f.Command != "" {
			w.Row("") // ends the columns: a command is on one line, to be copied
			w.Row("To " + f.Means + ":")
			w.Row("  " + f.Command)
		}
	}
}
