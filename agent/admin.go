package agent

import (
	"context"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/reflection"

	"github.com/fingerpost/fingerpost/agent/internal/admin"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds/csds"
)

// refreshTimeout bounds how long an answer waits for the source.
const refreshTimeout = 2 * time.Second

// healthHandler answers probes and Prometheus.
func (a *Agent) healthHandler() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /live", func(w http.ResponseWriter, _ *http.Request) {
		admin.WriteJSON(w, http.StatusOK, map[string]bool{"live": true})
	})
	mux.HandleFunc("GET /ready", func(w http.ResponseWriter, r *http.Request) {
		if err := a.Ready(r.Context()); err != nil {
			admin.WriteJSON(w, http.StatusServiceUnavailable, Readiness{Reason: err.Error()})
			return
		}
		admin.WriteJSON(w, http.StatusOK, Readiness{Ready: true, Reason: a.missingOwners()})
	})
	mux.Handle("GET /metrics", promhttp.HandlerFor(a.registry, promhttp.HandlerOpts{}))
	return mux
}

// adminHandler answers the command line and tools for xDS, and what healthHandler answers.
func (a *Agent) adminHandler() http.Handler {
	mux := a.healthHandler()
	get := func(path string, answer func(*http.Request) (any, error)) {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
			if path != "/status" { // probes ask for that as well
				a.refreshSource(r.Context())
			}
			v, err := answer(r)
			if err != nil {
				http.Error(w, err.Error(), http.StatusNotFound)
				return
			}
			admin.WriteJSON(w, http.StatusOK, v)
		})
	}
	get("/status", func(*http.Request) (any, error) { return a.Status(), nil })
	// The value only of a query is the one namespace whose rows are wanted.
	get("/owners", func(r *http.Request) (any, error) { return a.viewOwners(r.FormValue("only")), nil })
	get("/services", func(r *http.Request) (any, error) { return a.viewServices(r.FormValue("only")), nil })
	get("/peers", func(*http.Request) (any, error) { return a.viewPeers(), nil })
	get("/nodes", func(r *http.Request) (any, error) {
		if r.FormValue("answering") == "false" {
			return a.nodes.Remarkable(), nil
		}
		return a.nodes.All(), nil
	})
	get("/paths", func(*http.Request) (any, error) { return a.viewPaths(), nil })
	get("/tls", func(*http.Request) (any, error) { return a.tlsStatus().Pods(), nil })
	get("/proxies", func(*http.Request) (any, error) { return a.explainer.Proxies(), nil })
	for _, kind := range []string{"pod", "service", "workload", "call"} {
		get("/explain/"+kind, func(r *http.Request) (any, error) { return a.explainer.Answer(r.Context(), kind, r.URL.Query()) })
	}
	get("/calls/history", func(r *http.Request) (any, error) { return a.history.All(r.FormValue("only")), nil })
	get("/calls/unused", func(r *http.Request) (any, error) { return a.viewUnused(r) })
	get("/wait", func(r *http.Request) (any, error) { return a.wait(r.FormValue("service")), nil })
	get("/decisions", func(r *http.Request) (any, error) { return a.decisionLog.Query(r.URL.Query()) })
	get("/calls", func(*http.Request) (any, error) { return []callstats.Report{a.calls.Report()}, nil })
	get("/calls/recent", a.recentCalls)
	get(authz.ReportPath, a.inboundCalls)
	mux.HandleFunc("POST /recollect", a.serveRecollect)
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	g := grpc.NewServer()
	csds.Register(g, a.server)
	reflection.Register(g)
	for service := range g.GetServiceInfo() {
		mux.Handle("POST /"+service+"/", g)
	}
	return mux
}

// refreshSource lets the source apply what has changed by now, such as a file that was
// written just before the request.
func (a *Agent) refreshSource(ctx context.Context) {
	if s, ok := a.source.(interface{ Refresh(context.Context) }); ok {
		ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
		defer cancel()
		s.Refresh(ctx)
	}
}
