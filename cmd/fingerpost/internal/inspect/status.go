package inspect

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

type statusRow = row[agent.Status]

// statusRun implements "status", which lists all agents of a cluster or shows the details of one agent.
type statusRun struct {
	listRun[agent.Status]
	check, ready bool
}

var statusList = &list[agent.Status]{
	endpoint: adminapi.Status, noun: "agent on node", clusterScoped: true,
	key: func(s *agent.Status) (string, []string) { return "", []string{s.Node} },
	columns: []cli.Column[statusRow]{
		{Head: "NODE", Text: func(r *statusRow) string { return r.Value.Node }},
		{Head: "VERSION", Kind: cli.Cut, Text: func(r *statusRow) string { return r.Value.Version }},
		{Head: "READY", Text: func(r *statusRow) string { return readyText(&r.Value) }},
		{Head: "PODS", Text: func(r *statusRow) string { return fmt.Sprint(r.Value.Pods) }},
		{Head: "PROXIES", Text: func(r *statusRow) string { return fmt.Sprint(r.Value.Proxies) }},
		{Head: "IDLE", Text: func(r *statusRow) string { return fmt.Sprint(r.Value.Idle) }},
		{Head: "NACKS", Text: func(r *statusRow) string { return fmt.Sprint(r.Value.Nacks) }},
		{Head: "POD WATCH", Kind: cli.IfAny, Text: func(r *statusRow) string { return r.Value.Source.PodWatch }},
		{Head: "SOURCE", Kind: cli.Wide, Text: func(r *statusRow) string { return describeSource(&r.Value.Source) }},
		{Head: "OFF", Kind: cli.WideIfAny, Text: func(r *statusRow) string { return disabledComponents(&r.Value) }},
		{Head: "PROBLEMS", Kind: cli.IfAny, Text: func(r *statusRow) string { return problemCodes(&r.Value) }},
	},
	notes: func(rows []statusRow) []string { return cli.ProblemLines(problemsOfAgents(rows)) },
}

func newStatus(env *cli.Env) *cobra.Command {
	s := &statusRun{}
	s.flags.Env = env
	s.list = statusList
	cmd := &cobra.Command{
		Use:   "status [NODE...]",
		Short: "Show agent status",
		Long: `Show whether the agents are healthy, their problems, and the next step. A sidecar
is idle if it has seen no outbound calls, which is normal for a server.

-o wide shows one row per agent. For one NODE or the local agent, it shows the
state of the source, what the agent has discovered, and every component.

With --check, the exit code is 1 if Fingerpost itself has a failure, as when an
agent is not ready or a client has rejected its configuration. The failing calls
of applications count only for "check".

With --ready, which is meant for readiness probes, the exit code is 1 if the
agent is not ready or another agent owns the ADS socket. Without a flag, it is 1
if the local agent cannot recreate a deleted socket.`,
		Example: `  # Summarize all agents
  fingerpost status

  # Show every component of one agent
  fingerpost status worker-1 -o wide

  # Fail if any agent is unhealthy
  fingerpost status --check`,
		RunE:              s.run,
		ValidArgsFunction: completeRows(&s.flags, s.list),
	}
	s.flags.Add(cmd)
	s.output.AddForList(cmd)
	cmd.Flags().BoolVarP(&s.watch, "watch", "w", false,
		"after listing a cluster's agents, print rows as they change until interrupted")
	cmd.Flags().BoolVar(&s.check, "check", false, "exit with code 1 if an agent is unhealthy")
	cmd.Flags().BoolVar(&s.ready, "ready", false, "exit with code 1 if an agent is not ready")
	return cmd
}

func (s *statusRun) run(cmd *cobra.Command, args []string) error {
	if err := s.output.Check(); err != nil {
		return err
	}
	src, err := s.flags.Open(cmd)
	if err != nil {
		return err
	}
	defer src.Close()
	src.Namespace = ""
	if src.IsCluster() {
		return s.runForCluster(cmd, src, args)
	}
	if len(args) > 0 {
		return cli.UsageError("cannot show node %q: the local agent reports only its own status; "+
			"use --kubeconfig or --context to query a cluster", args[0])
	}
	response, err := adminapi.Get[adminapi.Raw[agent.Status]](cmd.Context(), src, adminapi.Status, nil)
	if err != nil {
		return err
	}
	status := response.Value
	if s.output.IsTable() {
		err = s.printReport(cmd, src, &statusReport{rows: []statusRow{{Value: status}}, isSingle: true})
	} else {
		err = s.output.PrintBody(cmd.OutOrStdout(), response.JSON)
	}
	if err != nil {
		return err
	}
	if why := status.Trouble(); s.check && why != "" {
		return fmt.Errorf("status --check: %s", why)
	}
	// This command is the liveness probe.
	if sockets := status.Components[health.Sockets]; sockets.Reason == health.Error {
		return fmt.Errorf("the agent needs a restart: %s", sockets.Message)
	}
	if s.ready {
		_, err = src.Do(cmd.Context(), adminapi.Ready, nil)
	}
	return err
}

func (s *statusRun) runForCluster(cmd *cobra.Command, src *agentclient.Source, args []string) error {
	failing := src.FailingPods(cmd.Context(), args)
	if s.watch {
		printWarnings(cmd, failing)
		return s.printFrom(cmd, src, args)
	}
	kept := src.KeepWarnings()
	all, err := s.getRows(cmd.Context(), src, "")
	unread := kept()
	if s.output.IsTable() {
		all = s.addFailing(all, failing)
	}
	rows, missing := s.selectRows(all, "", args)
	if err != nil || len(rows) == 0 || !s.output.IsShort() { // otherwise, the summary has them
		printWarnings(cmd, failing)
		printWarnings(cmd, unread)
	}
	switch {
	case err != nil:
		return err
	case s.output.IsTable() && len(rows) > 0:
		report := &statusReport{rows: rows, failing: failing, unread: unread, isSingle: len(args) == 1 && len(rows) == 1}
		err = cmp.Or(s.printReport(cmd, src, report), missing)
	default:
		err = s.print(cmd, src, args, all)
	}
	for i := range rows {
		status := &rows[i].Value
		if why := status.Trouble(); err == nil && (s.check && why != "" || s.ready && readyText(status) != "yes") {
			err = fmt.Errorf("agent on node %s: %s", status.Node, cmp.Or(why, "not ready"))
		}
	}
	if n := len(failing); err == nil && n > 0 && s.check {
		err = fmt.Errorf("%s failed to start", format.Plural(n, "pod"))
	}
	if n := len(unread); err == nil && n > 0 && (s.check || s.ready) {
		err = fmt.Errorf("%s did not respond", format.Plural(n, "agent"))
	}
	return err
}

// printReport prints the short or the wide form.
func (s *statusRun) printReport(cmd *cobra.Command, src *agentclient.Source, r *statusReport) error {
	out, summary := cmd.OutOrStdout(), r.summarize()
	if s.output.IsShort() {
		return summary.Print(out)
	}
	if err := summary.PrintVerdict(out); err != nil {
		return err
	}
	if !r.isSingle {
		return s.printTable(cmd, src, &cli.Columns[statusRow]{}, r.rows)
	}
	w := cli.NewTable(out)
	statusTable(w, r.rows[0].Value)
	return w.Flush()
}

// addFailing adds a row for each node whose only agent fails to start.
func (s *statusRun) addFailing(all []statusRow, failing []agents.Failing) []statusRow {
	for _, f := range failing {
		if f.Node == "" || f.IsController() || slices.ContainsFunc(all, func(r statusRow) bool { return r.Value.Node == f.Node }) {
			continue
		}
		r := statusRow{Agent: f.Node, Value: agent.Status{Node: f.Node, Source: agent.Source{Synced: true}, Reason: f.Reason}}
		notReady := diagnosis.AgentNotReady.Raise("the agent is not ready").Quoting(f.Reason)
		r.Value.Problems = []diagnosis.Problem{notReady}
		r.namespace, r.names = s.key(&r.Value)
		all = append(all, r)
	}
	slices.SortStableFunc(all, func(a, b statusRow) int { return cmp.Compare(a.Value.Node, b.Value.Node) })
	return all
}

// problemCodes returns the distinct codes of the agent's problems that need attention.
func problemCodes(s *agent.Status) string {
	var codes []string
	for _, p := range diagnosis.Filter(s.Problems, diagnosis.Problem.NeedsAttention) {
		codes = append(codes, p.Code)
	}
	return strings.Join(slices.Compact(codes), ", ")
}

func readyText(s *agent.Status) string {
	return map[bool]string{true: "yes", false: "no"}[s.Gate == health.GateOpen]
}

func describeSource(s *agent.Source) string {
	switch {
	case !s.Synced:
		return s.Kind + ", not synced"
	case s.StaleSeconds > 0:
		return fmt.Sprintf("%s, stale for %s", s.Kind, time.Duration(s.StaleSeconds)*time.Second)
	}
	return s.Kind + ", synced"
}

func describeIdle(s *agent.Status) string {
	return fmt.Sprintf("%s without calls: %s; see fingerpost proxies", format.Plural(s.Idle, "sidecar"), s.IdleReason)
}

// disabledComponents returns the names of the components that are off.
func disabledComponents(s *agent.Status) string {
	var off []string
	for _, name := range slices.Sorted(maps.Keys(s.Components)) {
		if s.Components[name].IsOff() {
			off = append(off, name)
		}
	}
	return strings.Join(off, ", ")
}

func statusTable(w *cli.Table, s agent.Status) {
	w.Row("node", s.Node)
	w.Row("version", s.Version)
	w.Row("source", describeSource(&s.Source))
	if s.Source.Error != "" {
		w.Row("", s.Source.Error)
	}
	if s.Source.Warning != "" {
		w.Row("", s.Source.Warning)
	}
	ready := readyText(&s)
	if s.Reason != "" {
		ready += ": " + s.Reason
	}
	w.Row("ready", ready)
	for _, p := range s.Problems {
		w.Row(fmt.Sprintf("%s[%s]", p.Severity, p.Code), p.Text())
		w.Row("", "fix: "+p.Advice())
	}
	var owners []string
	for _, k := range []string{"known", "none", "collecting", "unknown", "failed"} {
		if n := s.Owners[k]; n > 0 {
			owners = append(owners, fmt.Sprintf("%d %s", n, k))
		}
	}
	w.Row("owners", cmp.Or(strings.Join(owners, ", "), "0"))
	w.Row("pods", s.Pods)
	w.Row("proxies", s.Proxies)
	w.Row("nacks", s.Nacks)
	w.Row("withheld", s.Withheld)
	if s.Limited > 0 {
		w.Row("limited", fmt.Sprintf("%d; see fingerpost proxies", s.Limited))
	}
	if s.Idle > 0 {
		w.Row("idle", describeIdle(&s))
	}
	for _, name := range slices.Sorted(maps.Keys(s.Components)) {
		w.Row(name, s.Components[name].String())
	}
	for _, name := range slices.Sorted(maps.Keys(s.Limits)) {
		l := s.Limits[name]
		switch {
		case l.Warning != "":
			w.Row(name, "off: "+l.Warning)
		default:
			w.Row(name, fmt.Sprintf("%d (%s)", l.Limit, l.From))
		}
	}
}
