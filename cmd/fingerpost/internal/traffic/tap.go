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
	"github.com/fingerpost/fingerpost/internal/format"
)

const (
	// tapInterval is the time between two requests for calls. A tap that is not renewed ends after 10 s.
	tapInterval = time.Second
	// callersInterval is how often it is found out anew whose sidecars to tap.
	callersInterval = 15 * time.Second
	// lateness is how long after its end a call may reach the agent.
	lateness = 10 * time.Second
)

// tap is the command tap.
type tap struct {
	flags  agentclient.Flags
	output cli.Output
	method string
	failed bool
	since  time.Duration
}

func newTap(env *cli.Env) *cobra.Command {
	t := &tap{flags: agentclient.Flags{Env: env}}
	cmd := &cobra.Command{
		Use:   "tap [POD | WORKLOAD | SERVICE]",
		Short: "Print single calls as they happen",
		Long: `Print the calls from and to a pod or workload, or those to a service, as they happen, until Ctrl-C. SERVICE is
a Kubernetes Service, as svc/cart, or a gRPC service, as shop.v1.Cart.

The sidecars of the callers are told to report every call. This costs them up to a fifth more CPU
for each call, and ends with the command. With --failed it is not needed, since failed calls are always
reported; then the argument may be left out.

Each line has the begin of the call, caller and callee, method, status, duration and, if the call failed, the
reason. With -o json it is an object.`,
		Example: `  fingerpost tap deploy/cart --method Get
  fingerpost tap --failed --since 5m`,
		Args: cobra.MaximumNArgs(1),
		RunE: t.run,
		ValidArgsFunction: agentclient.CompleteObjects(&t.flags, adminapi.Owners, func(o agent.OwnerView) []string {
			return append(o.Pods, o.Namespace+"/"+agentclient.WithoutKind(o.Workload))
		}),
	}
	t.flags.AddNamespace(cmd)
	t.output.AddFormats(cmd, "table", "json")
	cmd.Flags().StringVar(&t.method, "method", "", "only calls of this `method`: Get or shop.v1.Cart/Get")
	cmd.Flags().BoolVar(&t.failed, "failed", false, "only calls that failed")
	cmd.Flags().DurationVar(&t.since, "since", 0, "begin with the reported calls that ended within this `duration`, up to 15m and 500 calls")
	return cmd
}

func (t *tap) run(cmd *cobra.Command, args []string) error {
	switch err := t.output.Check(); {
	case err != nil:
		return err
	case len(args) == 0 && !t.failed:
		return cli.UsageError("say whose calls: a pod, a workload or a service; only with --failed it may be left out")
	case t.since < 0:
		return cli.UsageError("--since %s: it must not be negative", t.since)
	}
	src, err := t.flags.Open(cmd)
	if err != nil {
		return err
	}
	defer src.Close()
	f := follower{src: src, out: cmd.OutOrStdout(), errs: cmd.ErrOrStderr(), isJSON: t.output.Format == "json", said: map[string]bool{}, seen: map[callID]time.Time{}}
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
		src.AskAbout(f.target.namespace())
	}
	return f.follow(cmd.Context(), t.since)
}

// follower prints single calls as they come.
type follower struct {
	src       *agentclient.Source
	out, errs io.Writer
	isJSON    bool
	query     callstats.RecentQuery
	target    tapTarget
	nodes     []string // to ask; empty: all
	warnings  func() []string

	said   map[string]bool      // what was printed to errs
	seen   map[callID]time.Time // when a call was last in an answer
	widths []int                // of the columns
}

// callID names a call. An agent that starts anew may count from 1 again.
type callID struct {
	agent string
	id    uint64
	begin int64
}

// follow prints calls until the context ends, first those that ended within since.
func (f *follower) follow(ctx context.Context, since time.Duration) error {
	tick := time.NewTicker(tapInterval)
	defer tick.Stop()
	lastTaps, lastAnswer := time.Now(), time.Now()
	err := f.chooseTaps(ctx)
	if err == nil {
		err = f.begin(ctx, since)
	}
	for err == nil {
		for _, text := range f.warnings() {
			f.say(text)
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
		calls, failed := f.load(ctx, start.Sub(lastAnswer)+lateness)
		if failed != nil {
			if ctx.Err() == nil {
				f.say(cli.OneLine(failed) + "; it is tried again")
			}
			continue
		}
		if len(calls) == callstats.MaxRecent && !f.isSeen(&calls[0]) {
			f.say(fmt.Sprintf("more than %d calls came at once, so some are not shown; name one pod, or use --method", callstats.MaxRecent))
		}
		lastAnswer = start
		err = f.print(calls)
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// begin prints the calls that ended within since. Those before it are not new later.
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
	f.sayMissing(ctx, since, calls)
	err = f.print(calls)
	maps.Copy(f.seen, before)
	return err
}

// sayMissing says which calls that ended within since are not known, or not among those that are shown.
func (f *follower) sayMissing(ctx context.Context, since time.Duration, calls []callstats.Call) {
	if len(calls) == callstats.MaxRecent {
		f.say(fmt.Sprintf("only the last %d calls are shown, which began at %s or later; name a pod, a workload or --method to see earlier ones",
			callstats.MaxRecent, calls[0].Time.Local().Format(time.TimeOnly)))
		return
	}
	reports, err := getReports(ctx, f.src)
	if err != nil {
		return
	}
	var last time.Time // when an agent began to remember calls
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
		f.say(fmt.Sprintf("calls before %s are not known, since the agent of %s began anew", last.Local().Format(time.TimeOnly), format.Plural(lost, "node")))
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

// say prints a text to standard error, once.
func (f *follower) say(text string) {
	if !f.said[text] {
		f.said[text] = true
		fmt.Fprintf(f.errs, "fingerpost: %s\n", cli.EscapeControls(text))
	}
}

func idOf(c *callstats.Call) callID { return callID{c.Agent, c.ID, c.Time.UnixNano()} }

func (f *follower) isSeen(c *callstats.Call) bool {
	_, ok := f.seen[idOf(c)]
	return ok
}

// print prints the calls that are new.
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
		c.Method, c.Status, formatSeconds(c.Seconds), describeReason(c),
	}
	if f.widths == nil {
		f.widths = make([]int, len(texts))
	}
	var line strings.Builder
	for i, text := range texts {
		text = cli.EscapeControls(text)
		n := utf8.RuneCountInString(text)
		f.widths[i] = max(f.widths[i], min(n, cli.MaxWidth/2)) // one long text does not widen the column for ever
		line.WriteString(text + strings.Repeat(" ", max(0, f.widths[i]-n)+2))
	}
	_, err := fmt.Fprintln(f.out, strings.TrimRight(line.String(), " "))
	return err
}

// describeParty returns the pod of a call, else its workload, without the namespace that is shown. dialled stands for
// a callee that is not known.
func (f *follower) describeParty(p callstats.Party, dialled string) string {
	name := p.String()
	switch {
	case p.Pod != "":
		name = p.Namespace + "/" + p.Pod
	case p == (callstats.Party{}) && dialled != "":
		return dialled
	}
	return strings.TrimPrefix(name, f.src.Namespace+"/")
}

// describeReason says why a call failed: the sidecar's reason, else the text of the status.
func describeReason(c *callstats.Call) string {
	text := cmp.Or(c.Reason, c.Message)
	switch {
	case !c.Failed() && c.Reason == "":
		return ""
	case c.Status == callstats.StatusDeadlineExceeded && c.Deadline > 0 && c.Seconds > 0.9*c.Deadline: // no server said so
		text = fmt.Sprintf("its deadline of %s passed", formatSeconds(c.Deadline))
	}
	if c.Attempts > 1 {
		text += fmt.Sprintf(" (%d attempts)", c.Attempts)
	}
	return strings.TrimSpace(text)
}
