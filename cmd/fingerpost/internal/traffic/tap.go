package traffic

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

const (
	// tapInterval is the polling interval. Each poll renews the tap, which otherwise expires after 10s.
	tapInterval = time.Second
	// callersInterval is how often the set of tapped sidecars is recomputed.
	callersInterval = 15 * time.Second
	// lateness is the maximum delay between the end of a call and its arrival at the agent.
	lateness = 10 * time.Second
)

// tap holds the flags of "tap".
type tap struct {
	flags  agentclient.Flags
	output cli.Output
	method string
	failed bool
	since  time.Duration
	watch  bool
}

func newTap(env *cli.Env) *cobra.Command {
	t := &tap{flags: agentclient.Flags{Env: env}}
	cmd := &cobra.Command{
		Use:   "tap [POD | WORKLOAD | SERVICE]",
		Short: "Stream individual calls as they happen",
		Long: `Stream the calls from and to a pod or workload, or the calls to a service, until
interrupted. SERVICE is a Kubernetes Service (svc/cart) or a gRPC service
(shop.v1.Cart).

Each line shows the start time, caller, callee, method, status, duration and any
failure reason. With -o json, each line is a JSON object.

While the command runs, the callers' sidecars report every call, which costs them
up to 20% more CPU per call. Failed calls are always reported, so --failed adds
no overhead and makes the argument optional.`,
		Example: `  # Stream the calls of one method from and to a Deployment
  fingerpost tap -n shop deploy/cart --method Get

  # List the failed calls of the last 5 minutes, and exit
  fingerpost tap --failed --since 5m --watch=false`,
		Args: cobra.MaximumNArgs(1),
		RunE: t.run,
		ValidArgsFunction: agentclient.CompleteObjects(&t.flags, adminapi.Owners, func(o agent.OwnerView) []string {
			return append(o.Pods, o.Namespace+"/"+agentclient.WithoutKind(o.Workload))
		}),
	}
	t.flags.AddNamespace(cmd)
	t.output.AddFormats(cmd, "table", "json")
	cmd.Flags().StringVar(&t.method, "method", "",
		"show only calls to this gRPC `method`, such as Get or shop.v1.Cart/Get")
	cmd.Flags().BoolVar(&t.failed, "failed", false, "show only failed calls")
	cmd.Flags().DurationVar(&t.since, "since", 0,
		"first show the reported calls from this past `duration` (up to 15m and 500 calls)")
	cmd.Flags().BoolVarP(&t.watch, "watch", "w", true, "stream new calls until interrupted; false requires --since")
	// FINGERPOST_WATCH is for the list commands, where the default is false.
	_ = cmd.Flags().SetAnnotation("watch", cli.OwnEnvironment, []string{""})
	return cmd
}

func (t *tap) run(cmd *cobra.Command, args []string) error {
	switch err := t.output.Check(); {
	case err != nil:
		return err
	case len(args) == 0 && !t.failed:
		return cli.UsageError("specify a pod, workload or service, or use --failed to show all failed calls")
	case t.since < 0:
		return cli.UsageError("invalid --since %s: must not be negative", t.since)
	case t.since == 0 && !t.watch:
		return cli.UsageError("--watch=false requires --since, such as --since 5m")
	}
	src, err := t.flags.Open(cmd)
	if err != nil {
		return err
	}
	defer src.Close()
	f := follower{src: src, out: cmd.OutOrStdout(), errs: cmd.ErrOrStderr(), isJSON: t.output.Format == "json", warned: map[string]bool{}, seen: map[callID]time.Time{}}
	f.query = callstats.RecentQuery{Failed: t.failed, Method: strings.TrimPrefix(t.method, "/"), Namespace: src.Namespace}
	f.warnings = src.KeepWarnings()
	if len(args) == 1 {
		if f.target, err = findTapTarget(cmd.Context(), src, args[0]); err != nil {
			return err
		}
		f.query.Namespace, f.query.Pod, f.query.Workload, f.query.Service = "", f.target.Pod, f.target.Workload, f.target.Service
		if f.target.Pod != "" {
			f.query.Workload = ""
		}
		src.SetQueryNamespace(f.target.namespace())
	}
	f.warnUnknownMethod(cmd.Context())
	if !t.watch {
		return f.list(cmd.Context(), t.since)
	}
	return f.follow(cmd.Context(), t.since)
}

// follower polls for individual calls and prints the new ones.
type follower struct {
	src       *agentclient.Source
	out, errs io.Writer
	isJSON    bool
	query     callstats.RecentQuery
	target    tapTarget
	nodes     []string // nodes to query; empty for all
	warnings  func() []string

	warned map[string]bool      // messages already printed to errs
	seen   map[callID]time.Time // when each call last appeared in a response
	widths []int                // column widths
}

// callID identifies a call. It includes the start time because a restarted agent may reuse IDs.
type callID struct {
	agent string
	id    uint64
	begin int64
}

// list prints the calls that ended within since. It taps no sidecar.
func (f *follower) list(ctx context.Context, since time.Duration) error {
	calls, err := f.load(ctx, since)
	if err != nil {
		return err
	}
	f.warnMissing(ctx, since, calls)
	for _, text := range f.warnings() {
		f.warn(text)
	}
	if !f.query.Failed {
		f.warn("successful calls are recorded only while tap is watching")
	}
	if len(calls) == 0 {
		f.warn(fmt.Sprintf("no matching calls reported in the last %s", since))
	}
	return f.print(calls)
}

// follow prints the calls that ended within since, and then new calls until ctx is canceled.
func (f *follower) follow(ctx context.Context, since time.Duration) error {
	tick := time.NewTicker(tapInterval)
	defer tick.Stop()
	lastTaps, lastResponse := time.Now(), time.Now()
	err := f.chooseTaps(ctx)
	if err == nil {
		err = f.begin(ctx, since)
	}
	for err == nil {
		for _, text := range f.warnings() {
			f.warn(text)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if time.Since(lastTaps) > callersInterval && f.chooseTaps(ctx) == nil {
			lastTaps = time.Now()
		}
		start := time.Now()
		calls, failed := f.load(ctx, start.Sub(lastResponse)+lateness)
		if failed != nil {
			if ctx.Err() == nil {
				f.warn(cli.OneLine(failed) + "; retrying")
			}
			continue
		}
		if len(calls) == callstats.MaxRecent && !f.isSeen(&calls[0]) {
			f.warn(fmt.Sprintf("some calls are not shown because more than %d arrived in one poll; "+
				"tap a single pod or use --method", callstats.MaxRecent))
		}
		lastResponse = start
		err = f.print(calls)
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// begin prints the calls that ended within since, and marks earlier calls as seen.
func (f *follower) begin(ctx context.Context, since time.Duration) error {
	calls, err := f.load(ctx, 2*lateness)
	if err != nil {
		return err
	}
	before := f.seen
	for i := range calls {
		before[idOf(&calls[i])] = time.Now()
	}
	if since == 0 {
		return nil
	}
	if calls, err = f.load(ctx, since); err != nil {
		return err
	}
	f.seen = map[callID]time.Time{}
	f.warnMissing(ctx, since, calls)
	err = f.print(calls)
	maps.Copy(f.seen, before)
	return err
}

// warnMissing prints a warning if calls that ended within since were lost or exceed the limit.
func (f *follower) warnMissing(ctx context.Context, since time.Duration, calls []callstats.Call) {
	if len(calls) == callstats.MaxRecent {
		f.warn(fmt.Sprintf("showing only the last %d calls, from %s; "+
			"specify a pod, a workload or --method to see earlier calls",
			callstats.MaxRecent, calls[0].Time.Local().Format(time.TimeOnly)))
		return
	}
	reports, err := getReports(ctx, f.src)
	if err != nil {
		return
	}
	var last time.Time // the latest time at which an agent started recording calls
	lost := 0
	for _, r := range reports {
		begin := r.Since
		for _, g := range r.Gaps {
			begin = slices.MaxFunc([]time.Time{begin, g.To}, time.Time.Compare)
		}
		if time.Since(begin) < since {
			last, lost = slices.MaxFunc([]time.Time{last, begin}, time.Time.Compare), lost+1
		}
	}
	if lost > 0 {
		f.warn(fmt.Sprintf("calls before %s are unavailable because the agent started then on %s",
			last.Local().Format(time.TimeOnly), format.Plural(lost, "node")))
	}
}

// load returns the calls that ended within the duration.
func (f *follower) load(ctx context.Context, since time.Duration) ([]callstats.Call, error) {
	f.query.Since = since
	values := f.query.Values()
	if len(f.nodes) > 0 {
		values["node"] = f.nodes
	}
	return adminapi.Get[[]callstats.Call](ctx, f.src, adminapi.RecentCalls, values)
}

// warn prints a message to standard error, unless it was printed before.
func (f *follower) warn(text string) {
	if !f.warned[text] {
		f.warned[text] = true
		fmt.Fprintf(f.errs, "fingerpost: %s\n", cli.EscapeControls(text))
	}
}

func idOf(c *callstats.Call) callID { return callID{c.Agent, c.ID, c.Time.UnixNano()} }

func (f *follower) isSeen(c *callstats.Call) bool {
	_, ok := f.seen[idOf(c)]
	return ok
}

// print prints the calls that have not been seen before.
func (f *follower) print(calls []callstats.Call) error {
	now := time.Now()
	for i := range calls {
		c := &calls[i]
		isNew := !f.isSeen(c)
		f.seen[idOf(c)] = now
		if isNew {
			if err := f.printCall(c); err != nil {
				return err
			}
		}
	}
	maps.DeleteFunc(f.seen, func(_ callID, last time.Time) bool { return now.Sub(last) > time.Minute })
	return nil
}

func (f *follower) printCall(c *callstats.Call) error {
	if f.isJSON {
		return json.NewEncoder(f.out).Encode(c)
	}
	texts := []string{
		c.Time.Local().Format("15:04:05.000"), f.describeParty(c.Caller, "") + " → " + f.describeParty(c.Callee, c.Authority),
		c.Method, c.Status, callstats.FormatSeconds(c.Seconds), describeReason(c),
	}
	if f.widths == nil {
		f.widths = make([]int, len(texts))
	}
	var line strings.Builder
	for i, text := range texts {
		text = cli.EscapeControls(text)
		n := utf8.RuneCountInString(text)
		f.widths[i] = max(f.widths[i], min(n, cli.MaxWidth/2)) // one long cell must not widen the column permanently
		line.WriteString(text + strings.Repeat(" ", max(0, f.widths[i]-n)+2))
	}
	_, err := fmt.Fprintln(f.out, strings.TrimRight(line.String(), " "))
	return err
}

// describeParty returns the pod, or else the workload, omitting the selected namespace. It returns dialed for an
// unknown callee.
func (f *follower) describeParty(p callstats.Party, dialed string) string {
	name := p.String()
	switch {
	case p.Pod != "":
		name = p.Namespace + "/" + p.Pod
	case p == (callstats.Party{}) && dialed != "":
		return dialed
	}
	return strings.TrimPrefix(name, f.src.Namespace+"/")
}

// describeReason returns why a call failed: the sidecar's reason, or else the status message.
func describeReason(c *callstats.Call) string {
	text := cmp.Or(c.Why().String(), c.Message)
	if c.IsRejected() && c.Message != "" {
		text += ": " + c.Message
	}
	switch {
	case !c.Failed() && c.Why().Code == "":
		return ""
	case c.MissedDeadline():
		text = fmt.Sprintf("deadline of %s exceeded", callstats.FormatSeconds(c.Deadline))
	}
	if c.Attempts > 1 {
		text += fmt.Sprintf(" (%d attempts)", c.Attempts)
	}
	return strings.TrimSpace(text)
}
