package agent

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
)

var (
	descOwners    = prometheus.NewDesc("fingerpost_owners", "Owners that have pods, by what is known of them.", []string{"knowledge"}, nil)
	descPods      = prometheus.NewDesc("fingerpost_pods", "Pods in the directory, by state.", []string{"state"}, nil)
	descStale     = prometheus.NewDesc("fingerpost_source_stale_seconds", "For how long the source has been cut off or broken; 0 while it is well.", nil, nil)
	descSynced    = prometheus.NewDesc("fingerpost_source_synced", "1 once the source's first list was handled.", nil, nil)
	descPodWatch  = prometheus.NewDesc("fingerpost_pod_watch_info", "1, with how the agent gets the pods of other nodes: all, relay, lean or fallback.", []string{"role"}, nil)
	descGateway   = prometheus.NewDesc("fingerpost_gateway_objects", "Objects of the Gateway API that the source holds, by kind.", []string{"kind"}, nil)
	descUnread    = prometheus.NewDesc("fingerpost_gateway_objects_unreadable", "Those of them that cannot be read and are left out.", []string{"kind"}, nil)
	descRequested = prometheus.NewDesc("fingerpost_on_demand_clusters", "Clusters that clients have asked for by the name of a Service or a pod, by whether something serves them.", []string{"found"}, nil)
	descLearned   = prometheus.NewDesc("fingerpost_learned_upstreams", "Clusters that workloads were seen to call, and which the sidecars of their later pods get from the start.", nil, nil)
	descWaiting   = prometheus.NewDesc("fingerpost_waiting_calls", "Calls that wait for the first ready pod of a workload.", nil, nil)
	descFiles     = prometheus.NewDesc("fingerpost_descriptors_bytes", "Bytes of descriptor files that are kept, equal ones once.", nil, nil)
	descOmitted   = prometheus.NewDesc("fingerpost_descriptors_omitted_ports", "Ports whose descriptor files are not kept, by the budget that they pass; peer: the agent that asked did not send them.", []string{"budget"}, nil)
	descFailed    = prometheus.NewDesc("fingerpost_feature_failed", "1 if a feature (identity, redirect, strict) is enabled on this node but does not work, else 0.", []string{"feature"}, nil)
	descBuild     = prometheus.NewDesc("fingerpost_build_info", "1, with the version of the agent.", []string{"version"}, nil)
)

// gauges collects what the agent's parts hold at the time of a scrape.
type gauges struct{ a *Agent }

func (*gauges) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descOwners, descPods, descStale, descSynced, descPodWatch, descGateway, descUnread, descRequested, descLearned, descWaiting, descFiles, descOmitted, descFailed, descBuild} {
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
	for _, f := range g.a.failures() {
		failed[f.Feature] = 1
	}
	for _, feature := range health.Features {
		gauge(descFailed, failed[feature], string(feature))
	}
	gauge(descBuild, 1, g.a.config.Version)
}
