// Package traffic has the commands that show what sidecars report of their calls.
package traffic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/format"
)

// Commands returns the commands.
func Commands(env *cli.Env) []*cobra.Command {
	return []*cobra.Command{newCalls(env), newTap(env), newTop(env), newUI(env)}
}

// getReports returns what the sidecars report: those of this node, or of the cluster.
func getReports(ctx context.Context, src *agentclient.Source) ([]callstats.Report, error) {
	return adminapi.Get[[]callstats.Report](ctx, src, adminapi.Calls, nil)
}

// figures are the numbers of some calls of the last minute, as -o json has them.
type figures struct {
	CallsPerSecond float64             `json:"calls_per_second"`
	SuccessRate    float64             `json:"success_rate"`        // from 0 to 1
	Encrypted      float64             `json:"encrypted,omitempty"` // the share of calls by mutual TLS
	P50            float64             `json:"p50_seconds"`
	P95            float64             `json:"p95_seconds"`
	P99            float64             `json:"p99_seconds"`
	Outcomes       []callstats.Outcome `json:"outcomes"`
	LastFailure    time.Time           `json:"last_failure,omitzero"`

	sinceFailure time.Duration // when the agents answered
}

// newFigures returns the figures of a sum of reports.
func newFigures(s *callstats.Sum, reports []callstats.Report) figures {
	var answered time.Time
	for _, r := range reports {
		answered = slices.MaxFunc([]time.Time{answered, r.At}, time.Time.Compare)
	}
	return figures{
		LastFailure: s.LastFailure, sinceFailure: answered.Sub(s.LastFailure),
		CallsPerSecond: s.PerSecond, SuccessRate: s.SuccessRate(), Encrypted: float64(s.Encrypted) / float64(max(s.Minute, 1)),
		P50: s.Latency.Quantile(0.5), P95: s.Latency.Quantile(0.95), P99: s.Latency.Quantile(0.99), Outcomes: s.Outcomes,
	}
}

// figureColumns returns the columns of figures. The latencies are of the given kind, Plain or Wide.
func figureColumns[T any](of func(*T) *figures, latencies cli.ColumnKind) []cli.Column[T] {
	lastFailure := cli.IfAny
	if latencies == cli.Wide {
		lastFailure = cli.WideIfAny
	}
	column := func(head string, kind cli.ColumnKind, text func(*figures) string) cli.Column[T] {
		return cli.Column[T]{Head: head, Kind: kind, Text: func(v *T) string { return text(of(v)) }}
	}
	return []cli.Column[T]{
		column("CALLS/S", cli.Plain, func(f *figures) string { return formatRate(f.CallsPerSecond) }),
		column("SUCCESS", cli.Plain, func(f *figures) string {
			if f.CallsPerSecond == 0 {
				return "-"
			}
			return formatShare(f.SuccessRate)
		}),
		column("TLS", cli.IfAny, func(f *figures) string {
			if f.Encrypted == 0 {
				return ""
			}
			return formatShare(f.Encrypted)
		}),
		column("P50", latencies, func(f *figures) string { return formatSeconds(f.P50) }),
		column("P95", latencies, func(f *figures) string { return formatSeconds(f.P95) }),
		column("P99", latencies, func(f *figures) string { return formatSeconds(f.P99) }),
		{
			Head: "LAST FAILURE", Kind: lastFailure,
			Text:  func(v *T) string { return of(v).describeLastFailure() },
			Whole: func(*T) int { return len("55s ago") },
		},
		{
			Head: "NOT OK", Kind: cli.IfAny,
			Text:  func(v *T) string { text, _ := describeOutcomes(of(v).Outcomes); return text },
			Whole: func(v *T) int { _, first := describeOutcomes(of(v).Outcomes); return first },
		},
	}
}

// describeLastFailure says how long ago the last call of the last minute failed; empty if none did. Sidecars report every 5 s.
func (f *figures) describeLastFailure() string {
	switch {
	case f.LastFailure.IsZero():
		return ""
	case f.sinceFailure < 10*time.Second:
		return "now"
	}
	return f.sinceFailure.Round(5*time.Second).String() + " ago"
}

// describeOutcomes says how calls of the last minute ended that were not OK, as "38 UNAVAILABLE (connection failed)". The
// most frequent failure comes first. The text up to the end of its reason has so many characters.
func describeOutcomes(outcomes []callstats.Outcome) (text string, first int) {
	outcomes = slices.Clone(outcomes)
	slices.SortStableFunc(outcomes, func(a, b callstats.Outcome) int {
		rank := map[bool]int{true: -1}
		return cmp.Compare(rank[callstats.IsFailure(a.Status)], rank[callstats.IsFailure(b.Status)])
	})
	var statuses []string
	counts, reasons := map[string]uint64{}, map[string][]callstats.Outcome{}
	for _, o := range outcomes {
		call := callstats.Call{Status: o.Status}
		if o.Minute == 0 || !call.Failed() && o.Status != callstats.StatusCancelled {
			continue
		}
		if counts[o.Status] == 0 {
			statuses = append(statuses, o.Status)
		}
		counts[o.Status] += o.Minute
		if o.Reason != "" {
			reasons[o.Status] = append(reasons[o.Status], o)
		}
	}
	for i, status := range statuses {
		texts := make([]string, len(reasons[status]))
		for j, o := range reasons[status] {
			if texts[j] = o.Reason; o.Minute < counts[status] {
				texts[j] = fmt.Sprintf("%d %s", o.Minute, o.Reason)
			}
		}
		text := fmt.Sprintf("%d %s", counts[status], status)
		switch len(texts) {
		case 0:
		case 1:
			text += " (" + texts[0] + ")"
		default:
			text += " (" + texts[0]
		}
		if i == 0 {
			first = utf8.RuneCountInString(text)
		}
		if len(texts) > 1 {
			text += ", " + strings.Join(texts[1:], ", ") + ")"
		}
		statuses[i] = text
	}
	return strings.Join(statuses, ", "), first
}

// formatRate returns a number with about three digits.
func formatRate(n float64) string {
	switch {
	case n == 0:
		return "0"
	case n < 10:
		return fmt.Sprintf("%.2f", n)
	case n < 100:
		return fmt.Sprintf("%.1f", n)
	}
	return fmt.Sprintf("%.0f", n)
}

// formatShare returns a share in percent, rounded down: 100% means all.
func formatShare(share float64) string {
	percent := math.Floor(share*1e4+1e-6) / 100
	return fmt.Sprintf("%g%%", percent)
}

// formatSeconds returns a duration with about three digits; "-" if there is none.
func formatSeconds(s float64) string {
	if s == 0 {
		return "-"
	}
	if s >= callstats.Bounds[len(callstats.Bounds)-1] {
		return fmt.Sprintf(">%gs", callstats.Bounds[len(callstats.Bounds)-1])
	}
	d := time.Duration(s * float64(time.Second))
	for unit := time.Second; unit >= time.Microsecond; unit /= 10 {
		if d >= unit {
			return d.Round(unit / 100).String()
		}
	}
	return d.String()
}

// side is the caller or the callee of calls, with all names that select it.
type side struct {
	namespace string
	names     []string
}

func callerOf(r *callstats.Row) side {
	return side{r.Caller.Namespace, workloadNames(r.Caller)}
}

// calleeOf returns the workload that was called, and how it was named: the Kubernetes Service, the gRPC service and the
// method. If calls reached no endpoint, the namespace is that of the Kubernetes Service, or else of the caller.
func calleeOf(r *callstats.Row) side {
	namespace, service, _ := strings.Cut(r.Service, "/")
	names := append(workloadNames(r.Callee), r.Callee.Revision, service, r.Method)
	if grpcService := serviceOf(r.Method); grpcService != "" {
		names = append(names, grpcService, grpcService[strings.LastIndexByte(grpcService, '.')+1:], r.Method[len(grpcService)+1:])
	}
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" })
	if r.Callee.Hidden {
		return side{r.Callee.String(), names}
	}
	return side{cmp.Or(r.Callee.Namespace, namespace, r.Caller.Namespace), names}
}

func workloadNames(p callstats.Party) []string {
	if p.Workload == "" {
		return nil
	}
	return []string{p.Workload, agentclient.WithoutKind(p.Workload)}
}

// serviceOf returns pkg.Service of pkg.Service/Method; empty if calls are not gRPC.
func serviceOf(method string) string {
	service, _, ok := strings.Cut(method, "/")
	if !ok {
		return ""
	}
	return service
}

// IsNamed reports whether an argument selects the side: NAME or KIND/NAME in the namespace that is shown, or
// NAMESPACE/NAME.
func (s side) isNamed(arg, shown string) bool {
	rest, ok := strings.CutPrefix(arg, s.namespace+"/")
	return (shown == "" || s.namespace == shown) && agentclient.IsNamed(s.names, arg) || ok && agentclient.IsNamed(s.names, rest)
}

// callSelection selects the rows of reports by the namespace that is shown and by arguments.
type callSelection struct {
	sides     func(*callstats.Row) []side // that are looked at
	namespace string                      // empty: all
	args      []string
}

// apply returns the reports with the selected rows alone. The error says which arguments name nothing.
func (c *callSelection) apply(reports []callstats.Report) ([]callstats.Report, error) {
	selected, known := slices.Clone(reports), []string{}
	found, others := make([]bool, len(c.args)), make([]string, len(c.args))
	for i := range selected {
		selected[i].Rows = slices.DeleteFunc(slices.Clone(reports[i].Rows), func(r callstats.Row) bool {
			isSelected := false
			for _, s := range c.sides(&r) {
				isShown := c.namespace == "" || s.namespace == c.namespace
				isSelected = isSelected || isShown && len(c.args) == 0
				for i, arg := range c.args {
					if s.isNamed(arg, c.namespace) {
						isSelected, found[i] = true, true
					} else if s.isNamed(arg, "") {
						others[i] = s.namespace + "/" + arg
					}
				}
				for _, name := range s.names {
					if isShown {
						known = append(known, name)
					}
					known = append(known, s.namespace+"/"+name)
				}
			}
			return !isSelected
		})
	}
	var missing []string
	for i, arg := range c.args {
		if !found[i] {
			missing = append(missing, fmt.Sprintf("no calls of %s are reported%s%s", arg, inNamespace(c.namespace), didYouMean(arg, others[i], known)))
		}
	}
	if len(missing) > 0 {
		return selected, errors.New(strings.Join(missing, "; "))
	}
	return selected, nil
}

func inNamespace(namespace string) string {
	if namespace == "" {
		return ""
	}
	return " in namespace " + namespace
}

// DescribeMissing says in a line each what reports lack: silent clients by reason, and latencies that were lost.
func DescribeMissing(reports []callstats.Report, namespace string, now time.Time) []string {
	lines := describeSilent(reports, func(client string) bool { return namespace == "" || strings.HasPrefix(client, namespace+"/") })
	lost := 0
	for _, r := range reports {
		if slices.ContainsFunc(r.Gaps, func(g callstats.Gap) bool { return now.Sub(g.To) < time.Minute }) {
			lost++
		}
	}
	if lost > 0 {
		lines = append(lines, fmt.Sprintf("latencies of the last minute have a gap, since the agent of %s was away; the numbers of calls have none", format.Plural(lost, "node")))
	}
	return lines
}

// describeBegin says that numbers are of less than a minute, since agents have not known calls for longer.
func describeBegin(reports []callstats.Report) []string {
	known, begun := 60, 0
	for _, r := range reports {
		if r.MinuteSeconds > 0 && r.MinuteSeconds < 60 {
			known, begun = min(known, r.MinuteSeconds), begun+1
		}
	}
	if begun == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the agent of %s has known calls for %d s only: CALLS/S and SUCCESS are of that time", format.Plural(begun, "node"), known)}
}

// describeSilent returns a line for each reason why clients do not report calls.
func describeSilent(reports []callstats.Report, isShown func(client string) bool) []string {
	var reasons []string
	clients := map[string][]string{}
	for _, r := range reports {
		for _, s := range r.Silent {
			if !isShown(s.Client) {
				continue
			}
			if clients[s.Reason] == nil {
				reasons = append(reasons, s.Reason)
			}
			clients[s.Reason] = append(clients[s.Reason], s.Client)
		}
	}
	for i, reason := range reasons {
		who, verb := clients[reason][0], "does"
		if n := len(clients[reason]) - 1; n > 0 {
			who, verb = who+" and "+format.Plural(n, "other"), "do"
		}
		reasons[i] = fmt.Sprintf("%s %s not report calls: %s", who, verb, reason)
	}
	return reasons
}

// explainIdle says that the calls which are known were earlier than in the last minute.
func explainIdle(namespace string) string {
	return "nothing was called" + inNamespace(namespace) + " in the last minute; fingerpost calls -o wide shows earlier calls"
}

// explainNoCalls says in one line why there are no calls to show. all are the reports with all rows.
func explainNoCalls(ctx context.Context, src *agentclient.Source, all []callstats.Report) string {
	where := inNamespace(src.Namespace)
	hasRows := slices.ContainsFunc(all, func(r callstats.Report) bool { return len(r.Rows) > 0 })
	clients, err := adminapi.Get[[]client](ctx, src, adminapi.Proxies, nil)
	if err != nil {
		return "no calls are reported" + where
	}
	isConnected := slices.ContainsFunc(clients, func(c client) bool {
		return src.Namespace == "" || strings.HasPrefix(c.ID, src.Namespace+"/")
	})
	switch {
	case !isConnected && hasRows:
		return "no calls are reported" + where + "; -A shows all namespaces"
	case !isConnected:
		return "no calls are reported" + where + ", since no sidecar is connected: label the calling workload fingerpost.dev/inject=envoy"
	case len(DescribeMissing(all, src.Namespace, time.Now())) > 0:
		return "no calls are reported" + where + ", for the reasons below"
	}
	return "no calls are reported" + where + " yet, which sidecars do every 5 s; fingerpost proxies says whose calls go past the sidecar"
}

// completeCallNames lets the shell complete arguments with the workloads, services and methods of reported calls.
func completeCallNames(f *agentclient.Flags, sides func(*callstats.Row) []side) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		reports, shown := agentclient.RowsForCompletion[callstats.Report](cmd, f, adminapi.Calls)
		var found []string
		for i := range reports {
			for j := range reports[i].Rows {
				for _, s := range sides(&reports[i].Rows[j]) {
					for _, name := range s.names {
						if shown == "" || shown == s.namespace {
							found = append(found, name)
						}
						if strings.HasPrefix(prefix, s.namespace+"/") {
							found = append(found, s.namespace+"/"+name)
						}
					}
				}
			}
		}
		return agentclient.Choose(found, args, prefix), cobra.ShellCompDirectiveNoFileComp
	}
}
