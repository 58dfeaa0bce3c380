package ui

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// The answers of this file have their types in assets/types.d.ts as well.

// overview is what the page shows of all calls.
type overview struct {
	Asked     string  `json:"asked"`
	Namespace string  `json:"namespace"` // shown at first
	Age       float64 `json:"age"`       // seconds since the agents answered
	Pause     float64 `json:"pause"`     // seconds after which the agents are asked again
	Error     string  `json:"error"`     // of the last question
	// Notes say what is missing in the data, and why.
	Notes []string `json:"notes"`
	Edges []edge   `json:"edges"`
}

// edge has the calls from one workload to another.
type edge struct {
	From    node     `json:"from"`
	To      node     `json:"to"`
	Methods []string `json:"methods"`
	sum
	Last *failure `json:"last,omitempty"` // nil: none in the last minute
}

// failure is the last failed call of an edge.
type failure struct {
	Ago    float64 `json:"ago"` // seconds before the agents answered
	Status string  `json:"status"`
	Reason string  `json:"reason"` // why the sidecar answered, or else the server's message
	isText bool    // status and reason are those of a single call
}

// node is a workload, or what was dialled if the calls reached no endpoint.
type node struct {
	ID        string `json:"id"`
	Namespace string `json:"namespace"`
	Kind      string `json:"kind"` // as Deployment
	Name      string `json:"name"`
	Unreached bool   `json:"unreached,omitempty"`
}

// sum is a [callstats.Sum] for the page. Calls, Failed and the times in seconds are those of the last minute.
type sum struct {
	Calls       uint64  `json:"calls"`
	PerMinute   float64 `json:"per_minute"` // differs from Calls if not all of the minute is known
	Failed      uint64  `json:"failed"`
	Total       uint64  `json:"total"`
	TotalFailed uint64  `json:"total_failed"`
	P50         float64 `json:"p50"`
	P95         float64 `json:"p95"`
	P99         float64 `json:"p99"`
	// Failures are the outcomes of calls that failed in the last minute, the most frequent first.
	Failures []callstats.Outcome `json:"failures"`
}

func newSum(s *callstats.Sum) sum {
	failures := []callstats.Outcome{}
	for _, o := range s.Outcomes {
		if callstats.IsFailure(o.Status) && o.Minute > 0 {
			failures = append(failures, o)
		}
	}
	return sum{s.Minute, 60 * s.PerSecond, s.Failed, s.Total, s.TotalFailed, s.Latency.Quantile(0.5), s.Latency.Quantile(0.95), s.Latency.Quantile(0.99), failures}
}

// ends are the IDs of the nodes of an edge.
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

// target returns the workload that calls reached. For calls that reached none it is what was dialled.
func target(caller, callee callstats.Party, service, method string) node {
	if callee.Workload != "" || callee.Hidden {
		return nodeOf(callee)
	}
	if namespace, name, ok := strings.Cut(service, "/"); ok {
		return node{ID: namespace + "/Service/" + name, Namespace: namespace, Kind: "Service", Name: name, Unreached: true}
	}
	name, _, _ := strings.Cut(method, "/")
	if strings.Contains(name, " ") { // the HTTP method and path of a single call
		name = callstats.MethodHTTP
	}
	return node{ID: caller.Namespace + "/gRPC/" + name, Namespace: caller.Namespace, Kind: "gRPC service", Name: name, Unreached: true}
}

func (s *Server) serveCalls(r *http.Request) (any, error) {
	last, pause, err := s.refresh(r.Context())
	o := overview{Asked: s.Asked, Namespace: s.Namespace, Pause: pause.Seconds(), Notes: append([]string{}, last.warnings...), Edges: edges(&last)}
	if s.Missing != nil {
		o.Notes = append(o.Notes, s.Missing(last.reports)...)
	}
	if err != nil {
		o.Error = err.Error()
	}
	if !last.at.IsZero() {
		o.Age = time.Since(last.at).Seconds()
	}
	return o, nil
}

// edges returns the calls of all reports, sorted by caller and callee.
func edges(last *answer) []edge {
	reports, now := last.reports, last.agentTime()
	byEnds := map[ends]*edge{}
	for i := range reports {
		for j := range reports[i].Rows {
			r := &reports[i].Rows[j]
			e := byEnds[endsOf(r)]
			if e == nil {
				e = &edge{From: callerOf(r), To: calleeOf(r)}
				byEnds[endsOf(r)] = e
			}
			if !slices.Contains(e.Methods, r.Method) {
				e.Methods = append(e.Methods, r.Method)
			}
		}
	}
	for k, s := range callstats.Group(reports, endsOf) {
		e := byEnds[k]
		e.sum = newSum(s)
		if len(e.Failures) > 0 {
			e.Last = &failure{Ago: max(0, now.Sub(s.LastFailure).Seconds()), Status: e.Failures[0].Status, Reason: e.Failures[0].Reason}
		}
	}
	for _, c := range slices.Backward(last.failed) {
		if e := byEnds[endsOfCall(&c)]; e != nil && e.Last != nil && callstats.IsFailure(c.Status) {
			e.Last.add(&c, e.Failures[0].Status, now)
		}
	}
	all := make([]edge, 0, len(byEnds))
	for _, e := range byEnds {
		slices.Sort(e.Methods)
		all = append(all, *e)
	}
	slices.SortFunc(all, func(a, b edge) int { return cmp.Or(cmp.Compare(a.From.ID, b.From.ID), cmp.Compare(a.To.ID, b.To.ID)) })
	return all
}

// add adds a single call; the newest is added first. The text becomes that of the newest call with the most frequent
// status, so that it does not change all the time.
func (f *failure) add(c *callstats.Call, frequent string, now time.Time) {
	f.Ago = min(f.Ago, max(0, now.Sub(c.End()).Seconds()))
	if !f.isText && c.Status == frequent {
		f.Status, f.Reason, f.isText = c.Status, cmp.Or(c.Reason, c.Message), true
	}
}

// recentFailures returns failed calls that sidecars of some nodes reported, the oldest first.
func (s *Server) recentFailures(ctx context.Context, q callstats.RecentQuery, nodes []string) ([]callstats.Call, error) {
	q.Failed = true
	query := q.Values()
	if len(nodes) > 0 {
		query["node"] = nodes
	}
	return adminapi.Get[[]callstats.Call](ctx, s.Agents(ignoreWarning), adminapi.RecentCalls, query)
}

// ignoreWarning is for follow-up requests: the overview already names the agents that do not respond.
func ignoreWarning(string) {}

// details is what the page shows of one edge.
type details struct {
	Methods []method `json:"methods"`
	// Calls are the last ones that failed, the newest first.
	Calls []failedCall `json:"calls"`
	// Error says why the single calls are not known.
	Error string `json:"error"`
}

type failedCall struct {
	callstats.Call
	Cause string `json:"cause"` // one line; empty: not known
}

type method struct {
	Method string `json:"method"`
	sum
}

// recentCalls is the number of single calls that are shown of an edge.
const recentCalls = 20

// serveEdge answers for the edge whose ends the query names.
func (s *Server) serveEdge(r *http.Request) (any, error) {
	last, _, _ := s.refresh(r.Context()) // the overview shows the error
	wanted := ends{r.FormValue("from"), r.FormValue("to")}
	var rows []callstats.Row
	var nodes []string
	for _, report := range last.reports {
		before := len(rows)
		for _, row := range report.Rows {
			if endsOf(&row) == wanted {
				rows = append(rows, row)
			}
		}
		if len(rows) > before && report.Agent != "" {
			nodes = append(nodes, report.Agent)
		}
	}
	d := details{Methods: []method{}, Calls: []failedCall{}}
	for name, s := range callstats.Group([]callstats.Report{{Rows: rows}}, func(r *callstats.Row) string { return r.Method }) {
		d.Methods = append(d.Methods, method{name, newSum(s)})
	}
	slices.SortFunc(d.Methods, func(a, b method) int { return cmp.Compare(a.Method, b.Method) })
	if len(rows) == 0 {
		return d, nil
	}
	var recent callstats.RecentQuery
	if callee, caller := rows[0].Callee, rows[0].Caller; callee.Workload != "" {
		recent.Workload = callee.String()
	} else if caller.Workload != "" {
		recent.Workload = caller.String()
	}
	calls, err := s.recentFailures(r.Context(), recent, nodes)
	if err != nil {
		d.Error = err.Error()
	}
	for _, c := range slices.Backward(calls) {
		if len(d.Calls) < recentCalls && endsOfCall(&c) == wanted {
			d.Calls = append(d.Calls, failedCall{c, c.Cause()})
		}
	}
	return d, nil
}

// serveExplanation answers what explain call says of a single call.
func (s *Server) serveExplanation(r *http.Request) (any, error) {
	query := url.Values{"from": {r.FormValue("from")}, "authority": {r.FormValue("authority")}}
	method, path, isHTTP := strings.Cut(r.FormValue("method"), " ")
	if isHTTP {
		query.Set("method", method)
		query.Set("path", path)
	} else {
		query.Set("path", "/"+method)
	}
	return adminapi.Get[agent.Explanation](r.Context(), s.Agents(ignoreWarning), adminapi.ExplainCall, query)
}
