package nodes

import (
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestFewAgentsExportTheNodesWithoutAnAgent(t *testing.T) {
	for local, want := range map[string][]string{"c": {"typo"}, "d": nil} {
		n := &Nodes{
			Directory:     nodecache.New(nodecache.Options{}),
			Local:         local,
			AgentCoverage: func() (_, _ []string) { return []string{"a", "b", "c", "d"}, []string{"typo"} },
		}
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(n)
		families, err := registry.Gather()
		var got []string
		for _, f := range families {
			if f.GetName() == "fingerpost_node_without_agent" {
				got = append(got, f.GetMetric()[0].GetLabel()[0].GetValue())
			}
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s exports %q, %v; want %q", local, got, err, want)
		}
		if rows := n.Remarkable(); len(rows) != 1 || !rows[0].LacksAgent {
			t.Errorf("%s serves %+v, want a node that lacks an agent", local, rows)
		}
	}
}
