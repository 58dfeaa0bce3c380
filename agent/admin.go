package agent

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/pprof"
	"os"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/reflection"

	"github.com/fingerpost/fingerpost/agent/internal/admin"
	"github.com/fingerpost/fingerpost/agent/internal/parts"
	"github.com/fingerpost/fingerpost/agent/internal/podrelay"
	"github.com/fingerpost/fingerpost/agent/internal/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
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

// Status returns the state of the agent and its parts.
func (a *Agent) Status() Status {
	src, counts, clients := a.source.Status(), a.directory.Counts(), a.explainer.Proxies()
	s := Status{
		Node:     a.config.nodeName(),
		Version:  a.config.Version,
		Source:   Source{Kind: src.Kind, Synced: src.Synced, StaleSeconds: int64(src.StaleSeconds), Error: src.Error, Warning: src.Warning},
		Owners:   map[string]int{},
		Pods:     counts.Pods[nodecache.Serving] + counts.Pods[nodecache.Draining],
		Proxies:  len(clients),
		Parts:    a.parts.All(),
		Failures: a.failures(),
	}
	if s.Failures == nil && health.Reported(nil, s.Parts) != nil {
		// A part is off, but nothing needs it. Without a list, readers would derive a failure as for an older agent.
		s.Failures = []Failure{}
	}
	s.Gate, s.Reason = a.readinessState()
	s.Parts[parts.Sockets], s.Parts["routes"], s.Parts[parts.Calls] = a.handover.State(), src.Routes, a.calls.State()
	s.Parts["peers"], s.Parts["descriptors"], s.Parts["locality"] = a.peering.State(), a.descriptorsState(), a.localityState()
	s.Parts["nodes"], s.Parts["tls"] = a.peering.NodesState(), a.tlsStatus().State()
	s.Parts["authorization"] = src.Policies
	if src.Kind == "kube" {
		s.Parts["scale"] = a.scaleState(src)
		if role := src.PodWatch.Role; role != string(podrelay.RoleAll) {
			s.Source.PodWatch = role
		}
	}
	for k, n := range counts.Owners {
		s.Owners[k.String()] = n
	}
	for _, c := range clients {
		for _, t := range c.Types {
			if t.Nack != nil {
				s.Nacks++
			}
			s.Withheld += len(t.Withheld) + t.Suspects
		}
		if c.State != "" {
			s.Slow++
		}
		if len(c.Warnings) > 0 {
			s.Limited++
		}
	}
	s.Limits, _ = schedule.Settings(a.config.Limits, os.LookupEnv) // newAgent has checked them
	s.countIdle(clients)
	nodes := a.nodes.Summary()
	s.NodesLost, s.NodesNotReadyAnswering = nodes.Lost, nodes.Held
	return s
}

func (a *Agent) tlsStatus() tlsstatus.Sources {
	return tlsstatus.Sources{Store: a.store, Issuer: a.certificates, Strict: a.strict, Redirection: a.redirection, Calls: a.calls, Parts: a.parts}
}

// localityState returns the state of part locality.
func (a *Agent) localityState() string {
	switch requested, placed := a.compiler.Locality(); {
	case !requested:
		return "off: --locality even, and no pod asks for another"
	case !placed:
		return fmt.Sprintf("on: the zone of node %q is not known, so zone means even, and node prefers only pods of the same node", a.config.nodeName())
	}
	return "on"
}

// Up to these numbers each agent can watch the whole cluster; see docs/internals/scale.md.
const (
	maxAgents = 1000
	maxPods   = 50000
)

// scaleState returns the state of part scale: how the agent gets the pods of other nodes.
func (a *Agent) scaleState(src kube.Status) string {
	agents, watch := a.peering.Agents(), src.PodWatch
	size := fmt.Sprintf("%s and %s", format.Plural(agents, "agent"), format.Plural(src.Pods, "pod"))
	switch role := podrelay.Role(watch.Role); {
	case role == podrelay.RoleFallback:
		return fmt.Sprintf("off: fallback: this agent watches all pods itself; %s: %s", podrelay.Advice, cmp.Or(watch.Error, "its relays have just returned"))
	case role != podrelay.RoleAll && watch.Error != "":
		return "on: lean watch, not up to date: " + watch.Error
	case role == podrelay.RoleRelay:
		return fmt.Sprintf("on: %s; relay: this agent watches all pods and relays them to %s", size, format.Plural(watch.Streams, "agent"))
	case role == podrelay.RoleLean && len(watch.Relays) < 2:
		return "on: lean watch: this agent waits for relays"
	case role == podrelay.RoleLean:
		return fmt.Sprintf("on: %s; lean watch: pods of other nodes come from the agents of %s", size, strings.Join(watch.Relays, ", "))
	case a.whyNotLean != nil && (agents > maxAgents || src.Pods > maxPods || a.config.PodWatch == "lean"):
		return fmt.Sprintf("on: %s; each agent watches all pods, which loads the API server; there is no lean watch since %v", size, a.whyNotLean)
	case src.Pods > maxPods:
		return fmt.Sprintf("on: %s; each agent watches all pods, which loads the API server; see --pod-watch lean", size)
	}
	return fmt.Sprintf("on: %s; each agent watches all pods", size)
}
