//go:build linux

package agent

import (
	"cmp"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
)

var (
	descOwners    = prometheus.NewDesc("fingerpost_owners", "Number of revisions with pods, by discovery state.", []string{"knowledge"}, nil)
	descPods      = prometheus.NewDesc("fingerpost_pods", "Number of pods in the directory, by state.", []string{"state"}, nil)
	descStale     = prometheus.NewDesc("fingerpost_source_stale_seconds", "Time since the source was disconnected or failed; 0 while it is healthy.", nil, nil)
	descSynced    = prometheus.NewDesc("fingerpost_source_synced", "1 once the initial list from the source has been processed, else 0.", nil, nil)
	descPodWatch  = prometheus.NewDesc("fingerpost_pod_watch_info", "Always 1. The label shows how the agent watches pods on other nodes: all, relay, lean or fallback.", []string{"role"}, nil)
	descGateway   = prometheus.NewDesc("fingerpost_gateway_objects", "Number of cached Gateway API objects, by kind.", []string{"kind"}, nil)
	descUnread    = prometheus.NewDesc("fingerpost_gateway_objects_unreadable", "Number of Gateway API objects that are ignored because they cannot be parsed, by kind.", []string{"kind"}, nil)
	descRequested = prometheus.NewDesc("fingerpost_on_demand_clusters", "Number of on-demand clusters that clients requested by Service or pod name, by whether a backend was found.", []string{"found"}, nil)
	descLearned   = prometheus.NewDesc("fingerpost_learned_upstreams", "Number of learned dependencies: clusters that a workload has called and that are preloaded in its new sidecars.", nil, nil)
	descWaiting   = prometheus.NewDesc("fingerpost_waiting_calls", "Number of calls waiting for a workload's first ready pod.", nil, nil)
	descFiles     = prometheus.NewDesc("fingerpost_descriptors_bytes", "Size of cached protobuf descriptors, after deduplication.", nil, nil)
	descOmitted   = prometheus.NewDesc("fingerpost_descriptors_omitted_ports", "Number of ports whose descriptors are not cached, by the budget that they exceed. The value peer means that the discovering agent did not send them.", []string{"budget"}, nil)
	descFailed    = prometheus.NewDesc("fingerpost_feature_failed", "1 if a feature (identity, redirect, strict, authorization) is enabled on this node but does not work, else 0.", []string{"feature"}, nil)
	descRejected  = prometheus.NewDesc("fingerpost_strict_rejected_callers", "Number of callers whose plaintext connections strict mode keeps dropping, counted once per local pod and port.", nil, nil)
	descBuild     = prometheus.NewDesc("fingerpost_build_info", "Always 1. The label shows the agent's version.", []string{"version"}, nil)
)

// gauges reads the components' state at scrape time.
type gauges struct{ a *Agent }

func (*gauges) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descOwners, descPods, descStale, descSynced, descPodWatch, descGateway, descUnread, descRequested, descLearned, descWaiting, descFiles, descOmitted, descFailed, descRejected, descBuild} {
		ch <- d
	}
}

func (g *gauges) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	counts, src := g.a.directory.Counts(), g.a.source.Status()
	for k := nodecache.Unknown; k <= nodecache.Failed; k++ {
		gauge(descOwners, float64(counts.Owners[k]), k.String())
	}
	for _, s := range []nodecache.PodState{nodecache.Serving, nodecache.Draining} {
		gauge(descPods, float64(counts.Pods[s]), s.String())
	}
	gauge(descStale, src.StaleSeconds)
	synced := 0.0
	if src.Synced {
		synced = 1
	}
	gauge(descSynced, synced)
	gauge(descPodWatch, 1, cmp.Or(src.PodWatch.Role, "all"))
	objects, unread := g.a.store.Routes().Counts()
	for kind, n := range objects {
		gauge(descGateway, float64(n), kind)
		gauge(descUnread, float64(unread[kind]), kind)
	}
	served, unserved := g.a.compiler.CountRequestedClusters()
	gauge(descRequested, float64(served), "true")
	gauge(descRequested, float64(unserved), "false")
	_, learned := g.a.dependencies.Len()
	gauge(descLearned, float64(learned))
	gauge(descWaiting, float64(g.a.waits.Len()))
	files := g.a.directory.DescriptorUsage()
	gauge(descFiles, float64(files.Bytes))
	for _, budget := range omissions {
		gauge(descOmitted, float64(files.Omitted[budget]), string(budget))
	}
	failed := map[health.Feature]float64{}
	for _, f := range g.a.features.Failures(g.a.server.Clients()) {
		if f.Reason != kernel.ReasonBypassed { // any pod can cause it, so it has its own metric and a milder alert
			failed[f.Feature] = 1
		}
	}
	for _, feature := range slices.Concat(health.Features, []health.Feature{health.Authorization}) {
		gauge(descFailed, failed[feature], string(feature))
	}
	gauge(descRejected, float64(g.a.tlsStatus().CountRejected()))
	gauge(descBuild, 1, g.a.config.Version)
}
