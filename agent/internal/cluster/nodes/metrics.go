package nodes

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	descNodes = prometheus.NewDesc("fingerpost_nodes",
		"Number of nodes by heartbeat state: answers (reachable), silent (missing heartbeats), lost (unreachable) or "+
			"unknown. Every agent reports the same value, so do not sum across agents.",
		[]string{"state"}, nil)
	descHeld = prometheus.NewDesc("fingerpost_nodes_not_ready_answering",
		"Number of nodes that are NotReady in Kubernetes but reachable from other nodes. "+
			"Every agent reports the same value.",
		nil, nil)
	descUncovered = prometheus.NewDesc("fingerpost_node_without_agent",
		"Set to 1 for each other node that has an agent pod or a pod with mTLS, but no ready agent. "+
			"Only three agents export it.",
		[]string{"agent_node"}, nil)
)

// reporters is the number of agents that export descUncovered. With all of them, each rollout would create a series for
// every pair of nodes.
const reporters = 3

// Describe implements [prometheus.Collector].
func (n *Nodes) Describe(ch chan<- *prometheus.Desc) {
	ch <- descNodes
	ch <- descHeld
	ch <- descUncovered
}

// Collect implements [prometheus.Collector].
func (n *Nodes) Collect(ch chan<- prometheus.Metric) {
	s := n.Summary()
	for state, count := range s.ByState {
		ch <- prometheus.MustNewConstMetric(descNodes, prometheus.GaugeValue, float64(count), state)
	}
	ch <- prometheus.MustNewConstMetric(descHeld, prometheus.GaugeValue, float64(len(s.Held)))
	if covered, uncovered := n.AgentCoverage(); slices.Contains(covered[:min(len(covered), reporters)], n.Local) {
		for _, node := range uncovered {
			ch <- prometheus.MustNewConstMetric(descUncovered, prometheus.GaugeValue, 1, node)
		}
	}
}
