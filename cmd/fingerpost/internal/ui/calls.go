package ui

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// Keep the response types in this file in sync with assets/types.d.ts.

// overview is the response with all edges.
type overview struct {
	Asked     string  `json:"asked"`
	Namespace string  `json:"namespace"` // initial namespace filter
	Age       float64 `json:"age"`       // seconds since the agents responded
	Pause     float64 `json:"pause"`     // seconds until the next query to the agents
	Error     string  `json:"error"`     // error of the latest query
	// Missing explains gaps in the data. Notes has the details of all Warnings, followed by Missing.
	Missing  []string       `json:"missing"`
	Notes    []string       `json:"notes"`
	Warnings []problemGroup `json:"warnings"`
	Edges    []edge         `json:"edges"`
	Demoted  []demotion     `json:"demoted"`
}

// edge holds the calls and connections from one workload to another.
type edge struct {
	From    node     `json:"from"`
	To      node     `json:"to"`
	Methods []string `json:"methods"`
	sum
	Last *failure `json:"last,omitempty"` // nil if no call failed in the last minute

	Connections []connections           `json:"connections,omitempty"`
	Proxyless   callstats.ProxylessRate `json:"proxyless,omitzero"`
	// Headless is a headless Service whose connections no sidecar parses, or empty.
	Headless string `json:"headless,omitempty"`
}

// failure describes an edge's latest failed call.
type failure struct {
	Ago    float64 `json:"ago"` // seconds before the agents responded
	Status string  `json:"status"`
	Reason string  `json:"reason"` // the sidecar's reason, or else the server's message
	isText bool    // Status and Reason come from an individual call
}

// node is a workload, or the dialed service if the calls reached no endpoint.
type node struct {
	ID        string `json:"id"`
	Namespace string `json:"namespace"`
	Kind      string `json:"kind"` // such as Deployment
	Name      string `json:"name"`
	Unreached bool   `json:"unreached,omitempty"`
}

// sum is the page's view of a [callstats.Sum]. Calls, Failed and the latencies (in seconds) cover the last minute.
type sum struct {
	Calls       uint64  `json:"calls"`
	PerMinute   float64 `json:"per_minute"` // differs from Calls if there is less than a minute of data
	Failed      uint64  `json:"failed"`
	Canceled    uint64  `json:"canceled,omitempty"` // see [callstats.VerdictCanceled]
	Unseen      uint64  `json:"unseen,omitempty"`   // see [callstats.VerdictUnseen]
	Total       uint64  `json:"total"`
	TotalFailed uint64  `json:"total_failed"`
	P50         float64 `json:"p50"`
	P95         float64 `json:"p95"`
	P99         float64 `json:"p99"`
	// Failures lists the outcomes of the last minute's failed calls, most frequent first.
	Failures  []outcome `json:"failures"`
	IsFailing bool      `json:"failing"` // see [callstats.AreFailing]
}

type outcome struct {
	callstats.Outcome
	ReasonText string `json:"reason_text"`
}

func newSum(s *callstats.Sum) sum {
	failures := []outcome{}
	for _, o := range s.Outcomes {
		if o.IsFailure() && o.Minute > 0 {
			failures = append(failures, outcome{o, o.Why().String()})
		}
	}
	return sum{
		Calls: s.Minute, PerMinute: 60 * s.PerSecond, Failed: s.Failed, Total: s.Total, TotalFailed: s.TotalFailed,
		P50: s.Latency.Quantile(0.5), P95: s.Latency.Quantile(0.95), P99: s.Latency.Quantile(0.99),
		Canceled: s.Canceled, Unseen: s.Unseen, Failures: failures, IsFailing: s.IsFailing(),
	}
}

// ends holds the IDs of an edge's nodes.
type ends struct{ from, to string }

func endsOf(r *callstats.Row) ends { return ends{callerOf(r).ID, calleeOf(r).ID} }

func endsOfCall(c *callstats.Call) ends {
	return ends{nodeOf(c.Caller).ID, target(c.Caller, c.Callee, c.Service, c.Method).ID}
}

func nodeOf(p callstats.Party) node {
	kind, name, ok := strings.Cut(p.Workload, "/")
	if !ok {
		kind, name = "", cmp.Or(p.Workload, p.String())
	}
	return node{ID: p.String(), Namespace: p.Namespace, Kind: kind, Name: name}
}

func callerOf(r *callstats.Row) node { return nodeOf(r.Caller) }

func calleeOf(r *callstats.Row) node { return target(r.Caller, r.Callee, r.Service, r.Method) }

// target returns the workload that the calls reached, or the dialed service if they reached no endpoint.
func target(caller, callee callstats.Party, service, method string) node {
	if callee.Workload != "" || callee.Hidden {
		return nodeOf(callee)
	}
	if namespace, name, ok := strings.Cut(service, "/"); ok {
		return node{ID: namespace + "/Service/" + name, Namespace: namespace, Kind: "Service", Name: name, Unreached: true}
	}
	name, _, _ := strings.Cut(method, "/")
	if strings.Contains(name, " ") { // "METHOD PATH" of an individual HTTP request
		name = callstats.MethodHTTP
	}
	return node{ID: caller.Namespace + "/gRPC/" + name, Namespace: caller.Namespace, Kind: "gRPC service", Name: name, Unreached: true}
}

func (s *Server) serveCalls(r *http.Request) (any, error) {
	last, pause, err := s.refresh(r.Context())
	o := overview{Asked: s.Asked, Namespace: s.Namespace, Pause: pause.Seconds(), Missing: []string{}, Notes: []string{}, Edges: edges(&last)}
	o.Demoted, o.Warnings = demotions(last.demoted), problemsWithoutEdge(&last)
	if s.Missing != nil {
		o.Missing = append(o.Missing, s.Missing(last.reports)...)
	}
	for _, w := range o.Warnings {
		o.Notes = append(o.Notes, w.Details...)
	}
	o.Notes = append(o.Notes, o.Missing...)
	if err != nil {
		o.Error = err.Error()
	}
	if !last.at.IsZero() {
		o.Age = time.Since(last.at).Seconds()
	}
	return o, nil
}

// edges aggregates all reports into edges, sorted by caller and callee. It omits the idle edges of workloads without
// pods, whose totals the agents keep.
func edges(last *snapshot) []edge {
	reports, now := last.reports, last.agentTime()
	byEnds, isGone := map[ends]*edge{}, map[ends]bool{}
	for i := range reports {
		for j := range reports[i].Rows {
			r := &reports[i].Rows[j]
			e := byEnds[endsOf(r)]
			if e == nil {
				e = &edge{From: callerOf(r), To: calleeOf(r)}
				byEnds[endsOf(r)] = e
			}
			if r.CallerGone || r.CalleeGone {
				isGone[endsOf(r)] = true
			}
			if !slices.Contains(e.Methods, r.Method) {
				e.Methods = append(e.Methods, r.Method)
			}
		}
	}
	for k, s := range callstats.Group(reports, endsOf) {
		if isGone[k] && s.Minute == 0 {
			delete(byEnds, k)
			continue
		}
		e := byEnds[k]
		e.sum = newSum(s)
		if len(e.Failures) > 0 {
			e.Last = &failure{Ago: max(0, now.Sub(s.LastFailure).Seconds()), Status: e.Failures[0].Status, Reason: e.Failures[0].ReasonText}
		}
	}
	for _, c := range slices.Backward(last.failed) {
		if e := byEnds[endsOfCall(&c)]; e != nil && e.Last != nil && c.IsFailure() {
			e.Last.add(&c, e.Failures[0], now)
		}
	}
	addConnections(byEnds, reports)
	addProxyless(byEnds, reports)
	addHeadless(byEnds, reports)
	all := make([]edge, 0, len(byEnds))
	for _, e := range byEnds {
		slices.Sort(e.Methods)
		all = append(all, *e)
	}
	slices.SortFunc(all, func(a, b edge) int { return cmp.Or(cmp.Compare(a.From.ID, b.From.ID), cmp.Compare(a.To.ID, b.To.ID)) })
	return all
}

// add merges an individual call into f. Calls must be added newest first. The text comes from the newest call with the
// most frequent status or rejection, which keeps it stable between refreshes.
func (f *failure) add(c *callstats.Call, frequent outcome, now time.Time) {
	f.Ago = min(f.Ago, max(0, now.Sub(c.End()).Seconds()))
	if !f.isText && callstats.QualifiedStatus(c.Status, c.Why()) == callstats.QualifiedStatus(frequent.Status, frequent.Why()) {
		f.Status, f.Reason, f.isText = c.Status, cmp.Or(c.Why().String(), c.Message), true
	}
}

// recentFailures returns the failed calls reported on the given nodes, oldest first.
func (s *Server) recentFailures(ctx context.Context, q callstats.RecentQuery, nodes []string) ([]callstats.Call, error) {
	q.Failed = true
	query := q.Values()
	if len(nodes) > 0 {
		query["node"] = nodes
	}
	return adminapi.Get[[]callstats.Call](ctx, s.Agents(nil), adminapi.RecentCalls, query)
}

// details is the response for one edge.
type details struct {
	Methods []method   `json:"methods"`
	Pods    []podShare `json:"pods,omitempty"`
	// Calls lists the most recent failed calls, newest first.
	Calls []failedCall `json:"calls"`
	// Error is set if Calls could not be fetched.
	Error string `json:"error"`
}

type failedCall struct {
	callstats.Call
	ReasonText string `json:"reason_text"`
	Cause      string `json:"cause"` // one line; empty if unknown
}

type method struct {
	Method string `json:"method"`
	sum
}

// recentCalls is the maximum number of individual calls shown for an edge.
const recentCalls = 20

// serveEdge returns the details of the edge given by the from and to parameters.
func (s *Server) serveEdge(r *http.Request) (any, error) {
	last, _, _ := s.refresh(r.Context()) // the overview shows the error
	wanted := ends{r.FormValue("from"), r.FormValue("to")}
	var rows []callstats.Row
	var selected []callstats.Report
	var nodes []string
	for _, report := range last.reports {
		before := len(rows)
		for _, row := range report.Rows {
			if endsOf(&row) == wanted {
				rows = append(rows, row)
			}
		}
		selected = append(selected, callstats.Report{MinuteSeconds: report.MinuteSeconds, Rows: rows[before:]})
		for _, row := range report.Proxyless {
			if endsOf(row.Ends()) == wanted {
				rows = append(rows, *row.Ends())
			}
		}
		if len(rows) > before && report.Agent != "" {
			nodes = append(nodes, report.Agent)
		}
	}
	d := details{Methods: []method{}, Calls: []failedCall{}}
	for name, s := range callstats.Group(selected, func(r *callstats.Row) string { return r.Method }) {
		d.Methods = append(d.Methods, method{name, newSum(s)})
	}
	slices.SortFunc(d.Methods, func(a, b method) int { return cmp.Compare(a.Method, b.Method) })
	if len(rows) == 0 {
		return d, nil
	}
	pools, _ := adminapi.Get[[]callstats.Pool](r.Context(), s.Agents(nil), adminapi.Pools, nil) // the other details need no pools
	d.Pods = podShares(pools, rows, nodes)
	var recent callstats.RecentQuery
	if callee, caller := rows[0].Callee, rows[0].Caller; callee.Workload != "" {
		recent.Workload = callee.Stored().String()
	} else if caller.Workload != "" {
		recent.Workload = caller.Stored().String()
	}
	calls, err := s.recentFailures(r.Context(), recent, nodes)
	if err != nil {
		d.Error = err.Error()
	}
	for _, c := range slices.Backward(calls) {
		if len(d.Calls) < recentCalls && endsOfCall(&c) == wanted {
			d.Calls = append(d.Calls, failedCall{c, c.Why().String(), c.Cause()})
		}
	}
	return d, nil
}

// serveExplanation returns the result of "explain call" for an individual call.
func (s *Server) serveExplanation(r *http.Request) (any, error) {
	query := adminapi.QueryForCall(r.FormValue("from"), r.FormValue("authority"), r.FormValue("method"))
	return adminapi.Get[agent.Explanation](r.Context(), s.Agents(nil), adminapi.ExplainCall, query)
}

// addProxyless adds the calls of proxyless clients to their edges, which it creates if necessary.
func addProxyless(byEnds map[ends]*edge, reports []callstats.Report) {
	for i := range reports {
		for _, r := range reports[i].Proxyless {
			row := r.Ends()
			if row.Callee == (callstats.Party{}) && row.Service == "" {
				continue
			}
			k := endsOf(row)
			if byEnds[k] == nil {
				byEnds[k] = &edge{From: callerOf(row), To: calleeOf(row), Methods: []string{}, sum: newSum(&callstats.Sum{})}
				byEnds[k].To.Unreached = false // clients report only the calls that they sent
			}
			byEnds[k].Proxyless.Add(r.ProxylessRate)
		}
	}
}
