//go:build linux

package admin

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/reflection"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/balance/zones"
	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/nodes"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/handover"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/internal/peering"
	"github.com/fingerpost/fingerpost/agent/internal/problems/outages"
	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/csds"
)

// refreshTimeout limits how long a request waits for the source to refresh.
const refreshTimeout = 2 * time.Second

// API serves the endpoints of package adminapi from the agent's components. All fields are required.
type API struct {
	Node string

	Source    kube.Source
	Stages    *syncstate.Stages
	Store     *kube.Store
	Directory *nodecache.Directory
	Collector *collect.Collector
	Peering   *peering.Peering
	Nodes     *nodes.Nodes
	Server    *ads.Server
	Handover  *handover.Handover

	Calls    *calls.Receiver
	History  *callhistory.History
	Balancer *balance.Balancer
	Zones    *zones.Meter
	Paths    *kernel.Paths
	Bypasses *kernel.BypassMonitor
	TLS      tlsstatus.Sources

	Explainer *explain.Explainer
	Decisions *journal.Journal
	Watcher   *report.Watcher
	Outages   *outages.Monitor
	Metrics   prometheus.Gatherer

	// These depend on the agent as a whole.
	Status    func() any
	Readiness func(context.Context) Readiness
	Wait      func(service string) explain.Waited
	Problems  func([]explain.Proxy) []diagnosis.Problem
}

// handlers returns the handler of each endpoint.
func (a *API) handlers() map[*adminapi.Endpoint]http.HandlerFunc {
	handlers := map[*adminapi.Endpoint]http.HandlerFunc{
		adminapi.Live:    a.serveLive,
		adminapi.Ready:   a.serveReady,
		adminapi.Metrics: promhttp.HandlerFor(a.Metrics, promhttp.HandlerOpts{}).ServeHTTP,

		adminapi.Status:     asJSON(func(*http.Request) (any, error) { return a.Status(), nil }),
		adminapi.Proxies:    asJSON(func(*http.Request) (any, error) { return a.Explainer.ProxiesWithPorts(a.Problems), nil }),
		adminapi.Wait:       asJSON(func(r *http.Request) (any, error) { return a.Wait(r.FormValue("service")), nil }),
		adminapi.Decisions:  asJSON(func(r *http.Request) (any, error) { return a.Decisions.Query(r.URL.Query()) }),
		adminapi.Owners:     asJSON(a.viewOwners),
		adminapi.Recollect:  asJSON(a.serveRecollect),
		adminapi.Services:   asJSON(a.viewServices),
		adminapi.Namespaces: asJSON(a.viewNamespaces),
		adminapi.Nodes:      asJSON(a.viewNodes),
		adminapi.Peers:      asJSON(a.viewPeers),
		adminapi.Paths:      asJSON(a.viewPaths),
		adminapi.TLS:        asJSON(a.viewTLS),

		adminapi.Calls:         asJSON(a.viewCalls),
		adminapi.CallHistory:   asJSON(func(r *http.Request) (any, error) { return a.History.All(r.FormValue("only")), nil }),
		adminapi.RecentCalls:   asJSON(a.recentCalls),
		adminapi.UnusedMethods: asJSON(a.viewUnused),
		adminapi.InboundCalls:  asJSON(a.inboundCalls),
		adminapi.Pools:         asJSON(a.viewPools),
	}
	for _, e := range adminapi.ExplainResource.Endpoints() {
		handlers[e] = asJSON(func(r *http.Request) (any, error) {
			return a.Explainer.Answer(r.Context(), e.Object, r.URL.Query())
		})
	}
	return handlers
}

// asJSON returns a handler that responds in JSON. All errors get status 404, as the admin API documents.
func asJSON[T any](respond func(*http.Request) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		response, err := respond(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusNotFound)
			return
		}
		writeJSON(w, http.StatusOK, response)
	}
}

// writeJSON writes v as a JSON response.
func writeJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // fails only if the client has disconnected
}

func (a *API) serveLive(w http.ResponseWriter, _ *http.Request) {
	if sockets := a.Handover.State(); sockets.Reason == health.Error {
		writeJSON(w, http.StatusServiceUnavailable, map[string]any{"live": false, "reason": sockets.Message})
		return
	}
	writeJSON(w, http.StatusOK, map[string]bool{"live": true})
}

func (a *API) serveReady(w http.ResponseWriter, r *http.Request) {
	readiness, code := a.Readiness(r.Context()), http.StatusOK
	if !readiness.Ready {
		code = http.StatusServiceUnavailable
	}
	writeJSON(w, code, readiness)
}

// newMux returns a mux with the endpoints that match include.
func (a *API) newMux(include func(*adminapi.Endpoint) bool) *http.ServeMux {
	mux, handlers := http.NewServeMux(), a.handlers()
	for _, e := range adminapi.All() {
		if !include(e) {
			continue
		}
		mux.HandleFunc(e.Method+" "+e.Path, func(w http.ResponseWriter, r *http.Request) {
			if !e.SkipRefresh {
				a.refreshSource(r.Context())
			}
			handlers[e](w, r)
		})
	}
	return mux
}

// PublicHandler serves the probe and Prometheus endpoints.
func (a *API) PublicHandler() http.Handler {
	return a.newMux(func(e *adminapi.Endpoint) bool { return e.Public })
}

// Handler serves the whole admin API, profiles, and the client status discovery service.
func (a *API) Handler() http.Handler {
	mux := a.newMux(func(*adminapi.Endpoint) bool { return true })
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	g := grpc.NewServer()
	csds.Register(g, a.Server)
	reflection.Register(g)
	for service := range g.GetServiceInfo() {
		mux.Handle("POST /"+service+"/", g)
	}
	return mux
}

// refreshSource lets the source apply pending changes, such as a file that was written just before the request.
func (a *API) refreshSource(ctx context.Context) {
	if s, ok := a.Source.(interface{ Refresh(context.Context) }); ok {
		ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
		defer cancel()
		s.Refresh(ctx)
	}
}
