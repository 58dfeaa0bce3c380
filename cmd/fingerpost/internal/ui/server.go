// Package ui serves the page of fingerpost ui: a map of workloads and of the calls between them.
//
// The page and its data are served by one process on a loopback address. Whoever can read the data can see what the
// user can see, so it has three guards: a token, which is in the fragment of the printed address and which the page
// sends in a header; the check of the Host header, which keeps out pages whose name was made to resolve to this
// machine; and a Content-Security-Policy that permits the page's own files alone.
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
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

//go:generate ../../../../tools/dagre/copy.sh assets/dagre.mjs

//go:embed assets/*.html assets/*.css assets/*.mjs assets/*.svg
var assets embed.FS

// policy permits the page's own files, and no markup made of text.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// Options are what a [Server] needs.
type Options struct {
	// Agents returns a client that calls warn for each agent that does not respond.
	Agents func(warn func(string)) adminapi.Client
	// Asked says who answers, as "the agent of this node".
	Asked string
	// Namespace is shown at first; empty: all.
	Namespace string
	// Missing says in a line each what reports lack; nil: nothing.
	Missing func([]callstats.Report) []string
	// Pause is the shortest time between two questions to the agents; 0: 5 s.
	Pause time.Duration
}

// Server is the handler of the page and of its data. It is safe for concurrent use.
type Server struct {
	Options
	token   string
	handler http.Handler

	// asking has room for the one request that asks the agents, and that may use last and next.
	asking chan struct{}
	last   answer
	next   time.Time // the agents are not asked before
}

// answer is what the agents said last.
type answer struct {
	reports  []callstats.Report
	failed   []callstats.Call // of the last minute, the oldest first
	warnings []string
	at       time.Time
	err      error // of the last question. The reports are then older
}

// agentTime returns when the agents answered, by their clocks.
func (a *answer) agentTime() (at time.Time) {
	for _, r := range a.reports {
		if r.At.After(at) {
			at = r.At
		}
	}
	return at
}

// New returns a server with a token of its own.
func New(opts Options) *Server {
	opts.Pause = cmp.Or(opts.Pause, 5*time.Second)
	s := &Server{Options: opts, token: rand.Text(), asking: make(chan struct{}, 1)}
	files, err := fs.Sub(assets, "assets")
	if err != nil {
		panic(err) // the name is a constant
	}
	mux := http.NewServeMux()
	mux.Handle("/", http.FileServerFS(files))
	mux.Handle("/data/calls", s.data(s.serveCalls))
	mux.Handle("/data/edge", s.data(s.serveEdge))
	mux.Handle("/data/explain", s.data(s.serveExplanation))
	s.handler = mux
	return s
}

// Address returns the address of the page behind a listener. It has the token.
func (s *Server) Address(l net.Addr) string {
	return fmt.Sprintf("http://%s/#token=%s", l, s.token)
}

// ServeHTTP answers GET requests to a loopback address.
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
		http.Error(w, "only GET is answered", http.StatusMethodNotAllowed)
	default:
		s.handler.ServeHTTP(w, r)
	}
}

// isLoopback reports whether a Host header names this machine. The port may differ, as behind ssh -L.
func isLoopback(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return slices.Contains([]string{"127.0.0.1", "localhost", "::1", "[::1]"}, strings.ToLower(host))
}

// data returns the handler of a path whose answer is JSON. It refuses requests without the token.
func (s *Server) data(get func(*http.Request) (any, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if subtle.ConstantTimeCompare([]byte(token), []byte(s.token)) != 1 {
			http.Error(w, "the token is missing or wrong: open the address that fingerpost ui printed", http.StatusUnauthorized)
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

// Refresh asks the agents unless they were asked a moment ago. It returns the error of the last question.
func (s *Server) Refresh(ctx context.Context) error {
	_, _, err := s.refresh(ctx)
	return err
}

// refresh returns the last answer, and how long it holds.
func (s *Server) refresh(ctx context.Context) (answer, time.Duration, error) {
	select {
	case s.asking <- struct{}{}:
	case <-ctx.Done():
		return answer{}, 0, ctx.Err()
	}
	defer func() { <-s.asking }()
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
			warnings = append(warnings, "messages of failed calls are missing: "+missing.Error())
		}
	}
	if ctx.Err() != nil { // the page was closed
		return s.last, 0, ctx.Err()
	}
	s.last.err, s.last.warnings = err, warnings
	if err == nil {
		s.last.reports, s.last.failed, s.last.at = reports, failed, time.Now()
	}
	// Agents spend a small part of their time on this page, however slow their answers are.
	pause := max(s.Pause, 5*time.Since(start))
	s.next = time.Now().Add(pause)
	return s.last, pause, err
}

// failingNodes returns the nodes whose sidecars report failures of the last minute, and whether there are any failures.
// A node's own agent names no node.
func failingNodes(reports []callstats.Report) (nodes []string, isFailing bool) {
	for _, r := range reports {
		if !slices.ContainsFunc(r.Rows, func(row callstats.Row) bool {
			return slices.ContainsFunc(row.Outcomes, func(o callstats.Outcome) bool { return o.Minute > 0 && callstats.IsFailure(o.Status) })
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
