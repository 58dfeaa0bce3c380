// Package traffic implements the commands that show call metrics from sidecars: top, calls, tap and ui.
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
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// Commands returns the package's top-level commands.
func Commands(env *cli.Env) []*cobra.Command {
	return []*cobra.Command{newCalls(env), newTap(env), newTop(env), newUI(env)}
}

// getReports returns the call metrics of each queried agent.
func getReports(ctx context.Context, src *agentclient.Source) ([]callstats.Report, error) {
	return adminapi.Get[[]callstats.Report](ctx, src, adminapi.Calls, nil)
}

// figures holds call metrics for the last minute, in the form of -o json.
type figures struct {
	CallsPerSecond float64             `json:"calls_per_second"`
	SuccessRate    *float64            `json:"success_rate"`         // from 0 to 1; nil if unknown
	Encrypted      float64             `json:"encrypted,omitempty"`  // see [callstats.Sum.EncryptedShare]
	CrossZone      *float64            `json:"cross_zone,omitempty"` // see [callstats.Sum.CrossZoneShare]
	P50            float64             `json:"p50_seconds"`
	P95            float64             `json:"p95_seconds"`
	P99            float64             `json:"p99_seconds"`
	Outcomes       []callstats.Outcome `json:"outcomes"`
	LastFailure    time.Time           `json:"last_failure,omitzero"`

	sinceFailure time.Duration // time from LastFailure to the newest report
	// maxSuccess is the share of calls that are not known to have failed. It equals SuccessRate if that is known.
	maxSuccess float64
}

// newFigures computes the figures for s, which is a sum over reports.
func newFigures(s *callstats.Sum, reports []callstats.Report) figures {
	var answered time.Time
	for _, r := range reports {
		answered = slices.MaxFunc([]time.Time{answered, r.At}, time.Time.Compare)
	}
	f := figures{
		LastFailure: s.LastFailure, sinceFailure: answered.Sub(s.LastFailure),
		CallsPerSecond: s.PerSecond, Encrypted: s.EncryptedShare(), Outcomes: s.Outcomes,
		CrossZone: s.CrossZoneShare(),
	}
	f.setSuccess(s.SuccessRate())
	f.setLatency(&s.Latency)
	return f
}

func (f *figures) setSuccess(rate float64, isKnown bool) {
	f.maxSuccess = rate
	if isKnown {
		f.SuccessRate = &rate
	}
}

func (f *figures) setLatency(l *callstats.Latency) {
	f.P50, f.P95, f.P99 = l.Quantile(0.5), l.Quantile(0.95), l.Quantile(0.99)
}

// figureColumns returns the columns for figures. latencies is the kind of the latency columns: Plain or Wide.
func figureColumns[T any](of func(*T) *figures, latencies cli.ColumnKind) []cli.Column[T] {
	optional := cli.IfAny
	if latencies == cli.Wide {
		optional = cli.WideIfAny
	}
	column := func(head string, kind cli.ColumnKind, text func(*figures) string) cli.Column[T] {
		return cli.Column[T]{Head: head, Kind: kind, Text: func(v *T) string { return text(of(v)) }}
	}
	return []cli.Column[T]{
		column("CALLS/S", cli.Plain, func(f *figures) string { return formatRate(f.CallsPerSecond) }),
		column("SUCCESS", cli.Plain, func(f *figures) string {
			if f.CallsPerSecond == 0 || f.SuccessRate == nil {
				return "-"
			}
			return formatShare(*f.SuccessRate)
		}),
		column("TLS", cli.IfAny, func(f *figures) string {
			if f.Encrypted == 0 {
				return ""
			}
			return formatShare(f.Encrypted)
		}),
		column("CROSS-ZONE", optional, func(f *figures) string {
			if f.CrossZone == nil {
				return ""
			}
			return callstats.FormatPercent(*f.CrossZone)
		}),
		column("P50", latencies, func(f *figures) string { return callstats.FormatSeconds(f.P50) }),
		column("P95", latencies, func(f *figures) string { return callstats.FormatSeconds(f.P95) }),
		column("P99", latencies, func(f *figures) string { return callstats.FormatSeconds(f.P99) }),
		{
			Head: "LAST FAILURE", Kind: optional,
			Text:  func(v *T) string { return of(v).describeLastFailure() },
			Whole: func(*T) int { return len("55s ago") },
		},
		{
			Head: "NOT OK", Kind: cli.IfAny, WholeInPipe: true,
			Text:  func(v *T) string { text, _ := describeOutcomes(of(v).Outcomes); return text },
			Whole: func(v *T) int { _, first := describeOutcomes(of(v).Outcomes); return first },
		},
	}
}

// describeLastFailure returns the age of the latest failure, or "" if no call failed in the last minute. The age is
// rounded to the sidecars' reporting interval of 5s.
func (f *figures) describeLastFailure() string {
	switch {
	case f.LastFailure.IsZero():
		return ""
	case f.sinceFailure < 10*time.Second:
		return "now"
	}
	return f.sinceFailure.Round(5*time.Second).String() + " ago"
}

// describeOutcomes summarizes the last minute's non-OK calls, such as "38 UNAVAILABLE (connection failed)", most
// frequent failure first. first is the number of characters up to the end of that failure's reason.
func describeOutcomes(outcomes []callstats.Outcome) (text string, first int) {
	outcomes = slices.Clone(outcomes)
	slices.SortStableFunc(outcomes, func(a, b callstats.Outcome) int {
		rank := map[bool]int{true: -1}
		return cmp.Compare(rank[a.IsFailure()], rank[b.IsFailure()])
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
		if o.Why().Code != "" {
			reasons[o.Status] = append(reasons[o.Status], o)
		}
	}
	for i, status := range statuses {
		texts := make([]string, len(reasons[status]))
		for j, o := range reasons[status] {
			if texts[j] = o.Why().String(); o.Minute < counts[status] {
				texts[j] = fmt.Sprintf("%d %s", o.Minute, o.Why())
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

// formatRate formats a rate with about three significant digits.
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

// formatShare formats a fraction as a percentage. It rounds down, so that 100% always means all calls.
func formatShare(share float64) string {
	percent := math.Floor(share*1e4+1e-6) / 100
	return fmt.Sprintf("%g%%", percent)
}

// describeSuccess returns a phrase such as "99.5% success".
func describeSuccess(s *callstats.Sum) string {
	rate, isKnown := s.SuccessRate()
	if !isKnown {
		return "success rate unknown"
	}
	return formatShare(rate) + " success"
}

// side is the caller or callee of a row, with all the names that select it.
type side struct {
	namespace string
	names     []string
}

func callerOf(r *callstats.Row) side {
	return side{r.Caller.Namespace, workloadNames(r.Caller)}
}

// calleeOf returns the called workload, which the Kubernetes Service, gRPC service and method also select.
func calleeOf(r *callstats.Row) side {
	_, service, _ := strings.Cut(r.Service, "/")
	names := append(workloadNames(r.Callee), r.Callee.Revision, service)
	names = append(names, methodNames(r.Method)...)
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" })
	return side{r.CalleeNamespace(), names}
}

func workloadNames(p callstats.Party) []string {
	if p.Workload == "" {
		return nil
	}
	return []string{p.Workload, agentclient.WithoutKind(p.Workload)}
}

// methodNames returns the names that select a method and its gRPC service.
func methodNames(method string) []string {
	service := serviceOf(method)
	if service == "" {
		return []string{method}
	}
	return append([]string{method, method[len(service)+1:]}, serviceNames(service)...)
}

// serviceNames returns the name of a gRPC service with and without its package.
func serviceNames(service string) []string {
	return []string{service, service[strings.LastIndexByte(service, '.')+1:]}
}

// serviceOf returns the pkg.Service part of pkg.Service/Method, or "" for non-gRPC requests.
func serviceOf(method string) string {
	service, _, ok := strings.Cut(method, "/")
	if !ok {
		return ""
	}
	return service
}

// isNamed reports whether arg selects the side. arg is NAMESPACE/NAME, or NAME or KIND/NAME in the shown namespace.
func (s side) isNamed(arg, shown string) bool {
	rest, ok := strings.CutPrefix(arg, s.namespace+"/")
	return (shown == "" || s.namespace == shown) && agentclient.IsNamed(s.names, arg) || ok && agentclient.IsNamed(s.names, rest)
}

// selectRows returns copies of the reports with only the rows of which one of the sides matches.
func selectRows(reports []callstats.Report, m *matcher, sides func(*callstats.Row) []side) []callstats.Report {
	return keepRows(reports, func(r *callstats.Row) bool { return m.matches(sides(r)...) })
}

// keepRows returns copies of the reports with only the rows that satisfy keep.
func keepRows(reports []callstats.Report, keep func(*callstats.Row) bool) []callstats.Report {
	selected := slices.Clone(reports)
	for i := range selected {
		selected[i].Rows = slices.DeleteFunc(slices.Clone(reports[i].Rows), func(r callstats.Row) bool { return !keep(&r) })
		selected[i].Proxyless = slices.DeleteFunc(slices.Clone(reports[i].Proxyless), func(r callstats.ProxylessRow) bool {
			return !keep(r.Ends())
		})
	}
	return selected
}

// matcher selects sides by namespace and by command-line arguments, and remembers which arguments matched.
type matcher struct {
	namespace string // empty: all
	args      []string
	found     []bool   // by argument
	others    []string // by argument: a match in another namespace
	known     []string // candidates for spelling suggestions
}

func newMatcher(namespace string, args []string) *matcher {
	return &matcher{namespace: namespace, args: args, found: make([]bool, len(args)), others: make([]string, len(args))}
}

// matches reports whether any of the sides is selected.
func (m *matcher) matches(sides ...side) bool {
	isSelected := false
	for _, s := range sides {
		isShown := m.namespace == "" || s.namespace == m.namespace
		isSelected = isSelected || isShown && len(m.args) == 0
		for i, arg := range m.args {
			if s.isNamed(arg, m.namespace) {
				isSelected, m.found[i] = true, true
			} else if s.isNamed(arg, "") {
				m.others[i] = s.namespace + "/" + arg
			}
		}
		for _, name := range s.names {
			if isShown {
				m.known = append(m.known, name)
			}
			m.known = append(m.known, s.namespace+"/"+name)
		}
	}
	return isSelected
}

// missing returns an error that lists the arguments that matched nothing, or nil. Each entry starts with problem.
func (m *matcher) missing(problem string) error {
	var missing []string
	for i, arg := range m.args {
		if !m.found[i] {
			missing = append(missing, fmt.Sprintf("%s for %s%s%s",
				problem, arg, inNamespace(m.namespace), didYouMean(arg, m.others[i], m.known)))
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return errors.New(strings.Join(missing, "; "))
}

func inNamespace(namespace string) string {
	if namespace == "" {
		return ""
	}
	return " in namespace " + namespace
}

// DescribeMissing returns one note per gap in the reports: clients that do not report, and lost latency samples.
func DescribeMissing(reports []callstats.Report, namespace string, now time.Time) []string {
	isShown := func(client string) bool { return namespace == "" || strings.HasPrefix(client, namespace+"/") }
	lines, counts := describeSilent(reports, isShown), "; call counts are complete"
	var undercounted, untimed []callstats.Silent
	for _, r := range reports {
		undercounted = append(undercounted, r.Undercounted...)
		untimed = append(untimed, r.Untimed...)
	}
	if who, why := summarizeSidecars(undercounted, isShown); who != "" {
		lines, counts = append(lines, fmt.Sprintf("call counts of %s may be too low: %s", who, why)), ""
	}
	if who, why := summarizeSidecars(untimed, isShown); who != "" {
		lines = append(lines, fmt.Sprintf("some calls of %s have no latency: %s", who, why))
	}
	lost := 0
	for _, r := range reports {
		if slices.ContainsFunc(r.Gaps, func(g callstats.Gap) bool { return now.Sub(g.To) < time.Minute }) {
			lost++
		}
	}
	if lost > 0 {
		lines = append(lines, fmt.Sprintf("latencies for the last minute are incomplete because the agent was down "+
			"on %s%s", format.Plural(lost, "node"), counts))
	}
	return lines
}

// summarizeSidecars names the sidecars that are shown, and returns the first one's reason. Both are "" if there are none.
func summarizeSidecars(sidecars []callstats.Silent, isShown func(client string) bool) (who, why string) {
	shown := slices.DeleteFunc(sidecars, func(s callstats.Silent) bool { return !isShown(s.Client) })
	if len(shown) == 0 {
		return "", ""
	}
	who = shown[0].Client
	if len(shown) > 1 {
		who += " and " + format.Plural(len(shown)-1, "other")
	}
	return who, shown[0].Reason
}

// describeStatusInBody returns a note about the workloads whose success rate is unknown, or nil.
func describeStatusInBody(reports []callstats.Report, namespace string) []string {
	isUnseen := func(o callstats.Outcome) bool { return o.Minute > 0 && o.Verdict() == callstats.VerdictUnseen }
	var callees []callstats.Party
	for _, report := range reports {
		for _, r := range report.Rows {
			if slices.ContainsFunc(r.Outcomes, isUnseen) {
				callees = append(callees, callstats.Party{Namespace: r.Callee.Namespace, Workload: r.Callee.Workload, Hidden: r.Callee.Hidden})
			}
		}
	}
	if len(callees) == 0 {
		return nil
	}
	return []string{"SUCCESS is unknown for gRPC-Web calls and Connect streams, whose status is in the response body: calls to " +
		listParties(callstats.SortParties(callees), namespace)}
}

// describeWindow returns a note if some agents have less than a minute of data.
func describeWindow(reports []callstats.Report) []string {
	known, begun := 60, 0
	for _, r := range reports {
		if r.MinuteSeconds > 0 && r.MinuteSeconds < 60 {
			known, begun = min(known, r.MinuteSeconds), begun+1
		}
	}
	if begun == 0 {
		return nil
	}
	return []string{fmt.Sprintf("CALLS/S and SUCCESS for %s cover only the last %ds; rates of newer callers are still rising",
		format.Plural(begun, "node"), known)}
}

// describeSilent returns one note per reason why clients do not report calls.
func describeSilent(reports []callstats.Report, isShown func(client string) bool) []string {
	var reasons []string
	clients := map[string][]string{}
	for _, r := range reports {
		for _, s := range r.Silent {
			if !isShown(s.Client) {
				continue
			}
			if s.Proxyless {
				s.Reason = ""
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
		if reason == "" {
			reasons[i] = fmt.Sprintf("%s %s not report methods, statuses or latencies: proxyless clients report only counts", who, verb)
		}
	}
	return reasons
}

// explainPartial returns the message for missing calls if some agents did not respond.
func explainPartial(src *agentclient.Source) string {
	return "calls" + inNamespace(src.Namespace) + " are unknown, because some agents did not respond; run fingerpost check"
}

// explainIdle returns the message for calls that are all older than a minute.
func explainIdle(src *agentclient.Source) string {
	if src.IsPartial() {
		return explainPartial(src)
	}
	return "no calls" + inNamespace(src.Namespace) + " in the last minute; use fingerpost calls -o wide to show earlier calls"
}

// describeNoCalls returns the start of the error for a name that no call matches.
func describeNoCalls(src *agentclient.Source) string {
	if src.IsPartial() {
		return "some agents did not respond, and the others have no calls"
	}
	return "no calls reported"
}

// explainNoCalls returns a one-line explanation of why there are no calls to show. all holds the unfiltered reports.
func explainNoCalls(ctx context.Context, src *agentclient.Source, all []callstats.Report) string {
	if src.IsPartial() {
		return explainPartial(src)
	}
	where := inNamespace(src.Namespace)
	hasRows := slices.ContainsFunc(all, func(r callstats.Report) bool { return len(r.Rows) > 0 })
	clients, err := adminapi.Get[[]client](ctx, src, adminapi.Proxies, nil)
	if err != nil {
		return "no calls reported" + where
	}
	clients = slices.DeleteFunc(clients, func(c client) bool {
		return src.Namespace != "" && !strings.HasPrefix(c.ID, src.Namespace+"/")
	})
	problems := selectProblems(all, src.Namespace, nil)
	hasNotes := len(problems) > 0 || len(DescribeMissing(all, src.Namespace, time.Now())) > 0
	isBypassed := slices.ContainsFunc(problems, func(p diagnosis.Problem) bool { return p.Is(diagnosis.SidecarBypassed) })
	switch {
	case isBypassed, len(clients) > 0 && hasNotes:
		return "no calls reported" + where + "; see the notes below"
	case len(clients) == 0 && hasRows:
		return "no calls reported" + where + "; use -A to show all namespaces"
	case len(clients) == 0:
		return "no calls reported" + where + " because no sidecar is connected; " +
			"label the calling workload fingerpost.dev/inject=envoy, or check its sidecar if it has one"
	case slices.ContainsFunc(clients, client.isUsed):
		return "no calls reported" + where + " yet (sidecars report every 5s, and a stream counts when it ends)"
	}
	return "no calls reported" + where + " yet (sidecars report every 5s); " +
		"use fingerpost proxies to check whether calls bypass the sidecar"
}

// completeCallNames returns a shell completion function for the workloads, services and methods of reported calls.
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
