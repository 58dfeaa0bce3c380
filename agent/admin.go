//go:build linux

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
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/xds/csds"
)

// refreshTimeout limits how long a request waits for the source to refresh.
const refreshTimeout = 2 * time.Second

// handlers maps each admin API endpoint to its handler. The file that defines a response type registers its handler.
var handlers = map[*adminapi.Endpoint]func(*Agent, http.ResponseWriter, *http.Request){}

// handle registers the handler of an endpoint that responds in JSON. All errors get status 404, which released clients
// expect.
func handle[T any](e *adminapi.Endpoint, respond func(*Agent, *http.Request) (T, error)) {
	handlers[e] = func(a *Agent, w http.ResponseWriter, r *http.Request) {
		response, err := respond(a, r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusNotFound)
			return
		}
		admin.WriteJSON(w, http.StatusOK, response)
	}
}

func init() {
	handle(adminapi.Status, func(a *Agent, _ *http.Request) (Status, error) { return a.Status(), nil })
	handle(adminapi.Proxies, func(a *Agent, _ *http.Request) (any, error) {
		return a.explainer.ProxiesWithPorts(a.problems), nil
	})
	handle(adminapi.TLS, (*Agent).viewTLS)
	handle(adminapi.Decisions, func(a *Agent, r *http.Request) (any, error) { return a.decisionLog.Query(r.URL.Query()) })
	handle(adminapi.Nodes, func(a *Agent, r *http.Request) (any, error) {
		if r.FormValue("answering") == "false" {
			return a.nodes.Remarkable(), nil
		}
		return a.nodes.All(), nil
	})
	handlers[adminapi.Live] = func(a *Agent, w http.ResponseWriter, _ *http.Request) {
		if sockets := a.handover.State(); sockets.Reason == health.Error {
			admin.WriteJSON(w, http.StatusServiceUnavailable, map[string]any{"live": false, "reason": sockets.Message})
			return
		}
		admin.WriteJSON(w, http.StatusOK, map[string]bool{"live": true})
	}
	handlers[adminapi.Ready] = func(a *Agent, w http.ResponseWriter, r *http.Request) {
		if err := a.Ready(r.Context()); err != nil {
			admin.WriteJSON(w, http.StatusServiceUnavailable, Readiness{Reason: err.Error()})
			return
		}
		admin.WriteJSON(w, http.StatusOK, Readiness{Ready: true, Reason: a.missingOwners()})
	}
	handlers[adminapi.Metrics] = func(a *Agent, w http.ResponseWriter, r *http.Request) {
		promhttp.HandlerFor(a.registry, promhttp.HandlerOpts{}).ServeHTTP(w, r)
	}
}

// newMux returns a mux with the endpoints that match include.
func (a *Agent) newMux(include func(*adminapi.Endpoint) bool) *http.ServeMux {
	mux := http.NewServeMux()
	for _, e := range adminapi.All() {
		if !include(e) {
			continue
		}
		mux.HandleFunc(e.Method+" "+e.Path, func(w http.ResponseWriter, r *http.Request) {
			if !e.SkipRefresh {
				a.refreshSource(r.Context())
			}
			handlers[e](a, w, r)
		})
	}
	return mux
}

// healthHandler serves the probe and Prometheus endpoints.
func (a *Agent) healthHandler() http.Handler {
	return a.newMux(func(e *adminapi.Endpoint) bool { return e.Public })
}

// adminHandler serves the whole admin API, profiles, and the client status discovery service.
func (a *Agent) adminHandler() http.Handler {
	mux := a.newMux(func(*adminapi.Endpoint) bool { return true })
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

// refreshSource lets the source apply pending changes, such as a file that was written just before the request.
func (a *Agent) refreshSource(ctx context.Context) {
	if s, ok := a.source.(interface{ Refresh(context.Context) }); ok {
		ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
		defer cancel()
		s.Refresh(ctx)
	}
}
