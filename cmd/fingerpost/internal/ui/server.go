// Package ui serves the web page of "fingerpost ui", a map of the calls between workloads.
//
// One process serves the page and its data on a loopback address. The data is fetched with the user's credentials, so
// it has three protections: a token, which the page reads from the URL fragment and sends in a header; a Host header
// check against DNS rebinding; and a Content-Security-Policy that allows only the page's own files.
package ui

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"embed"
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

//go:generate ../../../../tools/pins/dagre/copy.sh assets/dagre.mjs

//go:embed assets/*.html assets/*.css assets/*.mjs assets/*.svg
var assets embed.FS

// policy is the Content-Security-Policy. It allows only the page's own files and forbids creating markup from strings.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// maxOutagePause limits the back-off while nodes cannot be read. Their timeouts are no sign of busy agents.
const maxOutagePause = 20 * time.Second

// Options configures a [Server].
type Options struct {
	// Agents returns a client that calls warn for each node that it cannot read. Follow-up requests pass nil,
	// because the overview already names those nodes.
	Agents func(warn func(string)) adminapi.Client
	// Asked describes the data source, such as "the local agent".
	Asked string
	// Namespace is the initial namespace filter, or empty for all.
	Namespace string
	// Missing, if set, returns notes about gaps in the reports. The page does not list them as problems.
	Missing func([]callstats.Report) []string
	// Pause is the minimum interval between queries to the agents. It defaults to 5s.
	Pause time.Duration
}

// Server serves the page and its data. It is safe for concurrent use.
type Server struct {
	Options
	token   string
	handler http.Handler
	// ticket is exchanged for the token once; see [Server.AddressForBrowser].
	ticket        string
	isTicketSpent atomic.Bool

	// querying is a semaphore of size 1. Its holder may query the agents and access last and next.
	querying chan struct{}
	last     snapshot
	next     time.Time // earliest time of the next query
}

// snapshot is the latest data from the agents.
type snapshot struct {
	reports  []callstats.Report
	failed   []callstats.Call // in the last minute, oldest first
	demoted  []callstats.PodSum
	warnings []string
	at       time.Time
	err      error // error of the latest query; if set, reports are from an earlier one
}

// agentTime returns the time of the newest report, by the agents' clocks.
func (a *snapshot) agentTime() (at time.Time) {
	for _, r := range a.reports {
		if r.At.After(at) {
			at = r.At
		}
	}
	return at
}

// New returns a server with a random token.
func New(opts Options) *Server {
	opts.Pause = cmp.Or(opts.Pause, 5*time.Second)
	s := &Server{Options: opts, token: rand.Text(), ticket: rand.Text(), querying: make(chan struct{}, 1)}
	files, err := fs.Sub(assets, "assets")
	if err != nil {
		panic(err) // the name is a constant
	}
	mux := http.NewServeMux()
	mux.Handle("/", http.FileServerFS(files))
	mux.HandleFunc("/open/{ticket}", s.exchangeTicket)
	mux.Handle("/data/calls", s.data(s.serveCalls))
	mux.Handle("/data/edge", s.data(s.serveEdge))
	mux.Handle("/data/explain", s.data(s.serveExplanation))
	s.handler = mux
	return s
}

// Address returns the page's URL, including the token, for a listener address.
func (s *Server) Address(l net.Addr) string {
	return fmt.Sprintf("http://%s/#token=%s", l, s.token)
}

// AddressForBrowser returns a URL that leads to the page only once. Other users of the machine can read a browser's command
// line for as long as it runs, so that must not have the token.
func (s *Server) AddressForBrowser(l net.Addr) string {
	return fmt.Sprintf("http://%s/open/%s", l, s.ticket)
}

func (s *Server) exchangeTicket(w http.ResponseWriter, r *http.Request) {
	isValid := subtle.ConstantTimeCompare([]byte(r.PathValue("ticket")), []byte(s.ticket)) == 1
	if !isValid || s.isTicketSpent.Swap(true) {
		http.Error(w, "this link works only once: open the URL that fingerpost ui printed", http.StatusUnauthorized)
		return
	}
	http.Redirect(w, r, "/#token="+s.token, http.StatusSeeOther)
}

// ServeHTTP implements [http.Handler]. It accepts only GET requests with a loopback Host header.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	switch {
	case !isLoopback(r.Host):
		http.Error(w, "this page is only served at 127.0.0.1 and localhost", http.StatusMisdirectedRequest)
	case r.Method != http.MethodGet:
		h.Set("Allow", http.MethodGet)
		http.Error(w, "method not allowed: only GET is supported", http.StatusMethodNotAllowed)
	default:
		s.handler.ServeHTTP(w, r)
	}
}

// isLoopback reports whether a Host header names the loopback interface. It ignores the port, which differs behind ssh
// -L.
func isLoopback(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return slices.Contains([]string{"127.0.0.1", "localhost", "::1", "[::1]"}, strings.ToLower(host))
}

// data returns a JSON handler that rejects requests without the token.
func (s *Server) data(get func(*http.Request) (any, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if subtle.ConstantTimeCompare([]byte(token), []byte(s.token)) != 1 {
			http.Error(w, "missing or invalid token: open the URL that fingerpost ui printed", http.StatusUnauthorized)
			return
		}
		v, err := get(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(v) // fails if the page was closed
	})
}

// Refresh queries the agents unless the cached data is still fresh. It returns the error of the latest query.
func (s *Server) Refresh(ctx context.Context) error {
	_, _, err := s.refresh(ctx)
	return err
}

// refresh returns the latest snapshot and how long it stays fresh.
func (s *Server) refresh(ctx context.Context) (snapshot, time.Duration, error) {
	select {
	case s.querying <- struct{}{}:
	case <-ctx.Done():
		return snapshot{}, 0, ctx.Err()
	}
	defer func() { <-s.querying }()
	start := time.Now()
	if start.Before(s.next) {
		return s.last, time.Until(s.next), s.last.err
	}
	var warnings []string
	agents := s.Agents(func(text string) { warnings = append(warnings, text) })
	reports, err := adminapi.Get[[]callstats.Report](ctx, agents, adminapi.Calls, nil)
	var failed []callstats.Call
	if nodes, isFailing := failingNodes(reports); isFailing {
		var missing error
		if failed, missing = s.recentFailures(ctx, callstats.RecentQuery{Since: time.Minute}, nodes); missing != nil {
			warnings = append(warnings, "failed to fetch the messages of failed calls: "+missing.Error())
		}
	}
	var demoted []callstats.PodSum
	if err == nil {
		demoted = adminapi.GetDemoted(ctx, s.Agents(nil))
	}
	if ctx.Err() != nil { // the page was closed
		return s.last, 0, ctx.Err()
	}
	s.last.err, s.last.warnings = err, warnings
	if err == nil {
		s.last.reports, s.last.failed, s.last.demoted, s.last.at = reports, failed, demoted, time.Now()
	}
	// Back off if responses are slow, so that the page takes only a small share of the agents' time.
	pause := max(s.Pause, 5*time.Since(start))
	if len(warnings) > 0 {
		pause = min(pause, max(s.Pause, maxOutagePause))
	}
	s.next = time.Now().Add(pause)
	return s.last, pause, err
}

// failingNodes returns the nodes whose sidecars reported failures in the last minute, and whether there were any.
// Reports from the local agent name no node.
func failingNodes(reports []callstats.Report) (nodes []string, isFailing bool) {
	for _, r := range reports {
		if !slices.ContainsFunc(r.Rows, func(row callstats.Row) bool {
			return slices.ContainsFunc(row.Outcomes, func(o callstats.Outcome) bool { return o.Minute > 0 && o.IsFailure() })
		}) {
			continue
		}
		isFailing = true
		if r.Agent != "" {
			nodes = append(nodes, r.Agent)
		}
	}
	return nodes, isFailing
}
