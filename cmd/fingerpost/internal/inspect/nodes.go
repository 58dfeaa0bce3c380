package inspect

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/cluster/nodestatus"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

type nodeRow = row[nodestatus.Node]

var nodesList = &list[nodestatus.Node]{
	endpoint: adminapi.Nodes, noun: "node", clusterScoped: true,
	key: func(n *nodestatus.Node) (string, []string) { return "", []string{n.Name} },
	columns: []cli.Column[nodeRow]{
		{Head: "NODE", Kind: cli.Name, Text: func(r *nodeRow) string { return r.Value.Name }},
		{Head: "ZONE", Kind: cli.WideIfAny, Text: func(r *nodeRow) string { return r.Value.Zone }},
		{Head: "KUBERNETES", Text: func(r *nodeRow) string { return r.Value.Kubernetes }},
		{Head: "SINCE", Kind: cli.Age, Text: func(r *nodeRow) string { return age(r.Value.KubernetesSince) }},
		{Head: "AGENTS", Text: func(r *nodeRow) string { return nodestatus.Title(r.Value.Agents) }},
		{Head: "SINCE", Kind: cli.Age, Text: func(r *nodeRow) string { return age(r.Value.AgentsSince) }},
		{Head: "ENDPOINTS", Text: func(r *nodeRow) string { return fmt.Sprint(r.Value.Endpoints) }},
		{Head: "CALLS", Text: func(r *nodeRow) string { return nodestatus.Title(r.Value.Calls) }},
		{Head: "REASON", Kind: cli.IfAny, Text: func(r *nodeRow) string { return r.Value.Reason }, Whole: func(r *nodeRow) int { return len(r.Value.Reason) }},
		{Head: "MISSED BY",
			Kind: cli.WideIfAny, Text: func(r *nodeRow) string { return strings.Join(r.Value.SilentTo, ", ") }},
	},
	notes: func(rows []nodeRow) []string {
		var notes []string
		for _, r := range rows {
			if views := r.Value.DescribeViews(); views != "" {
				notes = append(notes, fmt.Sprintf("agents disagree about %s: %s", r.Value.Name, views))
			}
		}
		return notes
	},
}

// nodesRun implements "nodes", which prints a list, or details if one node is named.
type nodesRun struct{ listRun[nodestatus.Node] }

func newNodes(env *cli.Env) *cobra.Command {
	n := &nodesRun{}
	n.flags.Env, n.list = env, nodesList
	cmd := &cobra.Command{
		Use:   "nodes [NODE...]",
		Short: "List node health as seen by Kubernetes and by the agents",
		Long: `List node health as seen by Kubernetes and by the agents, and its effect on
routing. With one NODE, show details.

  KUBERNETES  Ready or NotReady
  AGENTS      what agents on other nodes observe: reachable,
              silent (some observers miss heartbeats), unreachable (the observers
              agree) or unknown (the node has no agent)
  ENDPOINTS   number of Service endpoints on the node
  CALLS       whether calls are routed to those endpoints

If agents disagree, as in a network partition, a note below the table shows each
group's view.`,
		Example: `  # List all nodes
  fingerpost nodes

  # Show details for one node
  fingerpost nodes worker-1`,
		RunE:              n.run,
		ValidArgsFunction: completeRows(&n.flags, n.list),
	}
	n.addFlags(cmd)
	return cmd
}

func (n *nodesRun) run(cmd *cobra.Command, args []string) error {
	if len(args) != 1 || n.watch || n.output.Format != "table" {
		return n.listRun.run(cmd, args)
	}
	src, err := n.flags.Open(cmd)
	if err != nil {
		return err
	}
	defer src.Close()
	all, err := n.getRows(cmd.Context(), src, "")
	if err != nil {
		return err
	}
	rows, err := n.selectRows(all, "", args)
	if err != nil {
		return err
	}
	w := cli.NewTable(cmd.OutOrStdout())
	nodeTable(w, &rows[0].Value)
	return w.Flush()
}

func nodeTable(w *cli.Table, n *nodestatus.Node) {
	since := func(state string, at *time.Time) string {
		if at == nil {
			return state
		}
		return fmt.Sprintf("%s since %s", state, format.Age(*at))
	}
	w.Row("node", n.Name)
	if n.Zone != "" {
		w.Row("zone", n.Zone)
	}
	w.Row("kubernetes", since(n.Kubernetes, n.KubernetesSince))
	w.Row("agents", since(nodestatus.Title(n.Agents), n.AgentsSince))
	w.Row("endpoints", n.Endpoints)
	calls := nodestatus.Title(n.Calls)
	if n.Reason != "" {
		calls += ": " + n.Reason
	}
	w.Row("calls", calls)
	for _, observer := range n.Observers {
		hears := "receives heartbeats"
		if slices.Contains(n.SilentTo, observer) {
			hears = "receives no heartbeats"
		}
		w.Row("observer", observer+" "+hears)
	}
	for _, v := range n.Views {
		w.Row(nodestatus.Title(v.State), "according to "+strings.Join(v.Agents, ", "))
	}
}

// age formats the time elapsed since a timestamp, or returns "" if it is nil.
func age(since *time.Time) string {
	if since == nil {
		return ""
	}
	return duration.HumanDuration(time.Since(*since))
}
