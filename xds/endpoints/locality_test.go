package endpoints_test

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// spreadEndpoints returns serving endpoints whose pods are named by their distance from the node n1 in zone z1.
func spreadEndpoints() []endpoints.Endpoint {
	var es []endpoints.Endpoint
	for _, at := range [][3]string{{"node", "n1", "z1"}, {"zone", "n2", "z1"}, {"region", "n3", "z2"}, {"far", "n4", "z9"}} {
		es = append(es, endpoints.Endpoint{
			Pod:   &nodecache.Pod{Name: at[0], Common: &nodecache.Common{}},
			State: nodecache.Serving, Node: at[1], Zone: at[2],
		})
	}
	return es
}

func formatPriorities(ps []endpoints.Priority) string {
	var out []string
	for _, p := range ps {
		var names []string
		for _, e := range p.Endpoints {
			names = append(names, e.Pod.Name)
		}
		if p.Lost {
			names = append(names, "(lost)")
		}
		out = append(out, strings.Join(names, " "))
	}
	return strings.Join(out, " > ")
}

func TestPrioritiesFollowPolicyHintsAndNodeState(t *testing.T) {
	const even, byZone, byNode = "node zone region far", "node zone > region > far", "node > zone > region > far"
	type list = []endpoints.Endpoint
	annotate := func(es list, l nodecache.Locality) {
		for _, e := range es {
			e.Pod.Locality = l
		}
	}
	hint := func(es list, nodes bool) {
		for i, e := range es {
			if es[i].Hints = (&nodecache.TopologyHints{Zones: []string{e.Zone}}); nodes {
				es[i].Hints.Nodes = []string{e.Node}
			}
		}
	}
	for _, tc := range []struct {
		name   string
		flag   nodecache.Locality
		noZone bool
		change func(es list)
		want   string
	}{
		{name: "even", flag: nodecache.LocalityEven, want: even},
		{name: "zone", flag: nodecache.LocalityZone, want: byZone},
		{name: "node", flag: nodecache.LocalityNode, want: byNode},
		{name: "zone, with the caller's zone unknown", flag: nodecache.LocalityZone, noZone: true, want: even},
		{
			name: "node, with the caller's zone unknown",
			flag: nodecache.LocalityNode, noZone: true, want: "node > zone region far",
		},
		{
			name: "annotation overrides the flag", flag: nodecache.LocalityEven,
			change: func(es list) { annotate(es, nodecache.LocalityNode) },
			want:   byNode,
		},
		{
			name: "of different policies the weakest applies", flag: nodecache.LocalityZone,
			change: func(es list) { annotate(es[:3], nodecache.LocalityNode) },
			want:   byZone,
		},
		{
			name: "draining pod keeps its priority and has no say", flag: nodecache.LocalityNode,
			change: func(es list) { es[0].State, es[0].Pod.Locality = nodecache.Draining, nodecache.LocalityEven },
			want:   byNode,
		},
		{
			name: "zone hints",
			flag: nodecache.LocalityEven, change: func(es list) { hint(es, false) }, want: "node zone > region far",
		},
		{
			name: "node hints",
			flag: nodecache.LocalityEven, change: func(es list) { hint(es, true) }, want: "node > zone > region far",
		},
		{
			name: "hints override the endpoint's own zone", flag: nodecache.LocalityZone,
			change: func(es list) { hint(es, false); es[3].Hints.Zones = []string{"z1"} },
			want:   "node zone far > region",
		},
		{
			name: "an endpoint lacks hints",
			flag: nodecache.LocalityEven, change: func(es list) { hint(es[:3], false) }, want: even,
		},
		{
			name: "no hint names the caller's zone", flag: nodecache.LocalityEven,
			change: func(es list) { hint(es, false); es[0].Hints, es[1].Hints = es[2].Hints, es[2].Hints },
			want:   even,
		},
		{
			name: "annotation overrides hints", flag: nodecache.LocalityZone,
			change: func(es list) { hint(es, true); annotate(es, nodecache.LocalityEven) },
			want:   even,
		},
		{
			name: "lost nodes come last", flag: nodecache.LocalityZone,
			change: func(es list) { es[1].NodeLost = true },
			want:   "node > region > far > zone (lost)",
		},
		{
			name: "pod on a lost node has no say", flag: nodecache.LocalityZone,
			change: func(es list) { es[3].NodeLost, es[3].Pod.Locality = true, nodecache.LocalityEven },
			want:   "node zone > region > far (lost)",
		},
		{
			name: "all nodes are lost", flag: nodecache.LocalityZone,
			change: func(es list) {
				for i := range es {
					es[i].NodeLost = true
				}
			},
			want: byZone,
		},
		{
			name: "ClusterIP fallback comes after lost nodes", flag: nodecache.LocalityEven,
			change: func(es list) { es[0].NodeLost, es[3].LastResort = true, true },
			want:   "zone region > node (lost) > far",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			l := endpoints.Locality{Default: tc.flag, Node: "n1"}
			if !tc.noZone {
				l.Location = nodecache.NodeLocation{Zone: "z1", Region: "r1", Near: []string{"z1", "z2"}}
			}
			es := spreadEndpoints()
			if tc.change != nil {
				tc.change(es)
			}
			if got := formatPriorities(l.Priorities(es)); got != tc.want {
				t.Errorf("priorities %q, want %q", got, tc.want)
			}
		})
	}
}

func TestPrioritiesNameWhatTheirEndpointsShare(t *testing.T) {
	l := endpoints.Locality{
		Default: nodecache.LocalityNode, Node: "n1",
		Location: nodecache.NodeLocation{Zone: "z1", Region: "r1", Near: []string{"z1", "z2"}},
	}
	var got []string
	for _, p := range l.Priorities(spreadEndpoints()) {
		got = append(got, p.Region+"/"+p.Zone+"/"+p.Node)
	}
	if got, want := strings.Join(got, " "), "r1/z1/n1 r1/z1/ r1// //"; got != want {
		t.Errorf("localities %q, want %q", got, want)
	}
	if ps := l.Priorities(nil); len(ps) != 0 {
		t.Errorf("no endpoints have the priorities %v", ps)
	}
}
