package authzreport

import (
	"testing"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestRowIsPermittedOnlyIfAllPortsThatItMayHaveUsedAre(t *testing.T) {
	server := serverPorts{grpc: []uint16{1, 2}, other: []uint16{3}, ofService: map[string][]uint16{"a.A": {1}}}
	anyone := []authz.Source{{ServiceAccount: &authz.Reference{Namespace: authz.Any, Name: authz.Any}}}
	for _, c := range []struct {
		row   authz.Row
		ports []int32
		want  bool
	}{
		{authz.Row{Method: "a.A/M"}, []int32{1}, true},
		{authz.Row{Method: "a.A/M"}, []int32{2, 3}, false},
		{authz.Row{Method: "b.Unlisted/M"}, []int32{1}, false},
		{authz.Row{Method: "b.Unlisted/M"}, []int32{1, 2}, true},
		{authz.Row{Method: callstats.MethodHTTP}, []int32{3}, false},
		{authz.Row{Method: callstats.MethodHTTP}, nil, true},
		{authz.Row{Port: 1}, nil, true},
		{authz.Row{Port: 3}, nil, false},
		{authz.Row{Port: 3}, []int32{3}, true},
	} {
		p := authz.New("shop", "p", authz.ModeShadow, authz.Target{Kind: authz.KindNamespace})
		p.Spec.Rules = []authz.Rule{{Name: "r", Sources: anyone, Ports: c.ports}}
		if server.evaluate(&c.row, authz.Rules{p}); c.row.Permitted != c.want {
			t.Errorf("with ports %v: %+v", c.ports, c.row)
		}
	}
}
