package xds_test

import (
	"testing"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/fingerpost/fingerpost/xds"
)

func TestMayKeep(t *testing.T) {
	listener := func(content string) *xds.Resource {
		r, err := xds.NewResource(xds.ID{Type: xds.Listener, Name: "L"}, &listenerv3.Listener{Name: "L", StatPrefix: content})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	ours := listener("ours")
	theirs := listener("theirs")
	rule := xds.KeepRule{Settings: "a"}
	otherRule := xds.KeepRule{Settings: "b"}
	usedRoute := xds.KeepRule{Settings: "a", Route: "used"}
	unusedRoute := xds.KeepRule{Settings: "a", Route: "unused"}
	for _, c := range []struct {
		name            string
		published, held *xds.Resource
		want            bool
	}{
		{"no rule", ours, theirs, false},
		{"no rule, but the held version has settings", ours, theirs.KeptWhile(rule), false},
		{"same version", ours.KeptWhile(rule), ours.KeptWhile(rule), false},
		{"other content", ours.KeptWhile(rule), theirs.KeptWhile(rule), true},
		{"other content, empty settings", ours.KeptWhile(xds.KeepRule{}), theirs.KeptWhile(xds.KeepRule{}), true},
		{"other settings", ours.KeptWhile(rule), ours.KeptWhile(otherRule), false},
		{"other content and settings", ours.KeptWhile(rule), theirs.KeptWhile(otherRule), false},
		{"equal settings need no route table", ours.KeptWhile(unusedRoute), theirs.KeptWhile(rule), true},
		{"a route table does not excuse other settings", ours.KeptWhile(usedRoute), theirs.KeptWhile(otherRule), false},
		{"no settings, same content", ours.KeptWhile(usedRoute), ours, false},
		{"no settings, no route table", ours.KeptWhile(rule), theirs, true},
		{"no settings, subscribed route table", ours.KeptWhile(usedRoute), theirs, true},
		{"no settings, other route table", ours.KeptWhile(unusedRoute), theirs, false},
	} {
		got := c.published.MayKeep(c.held.Version, func(name string) bool { return name == "used" })
		if got != c.want {
			t.Errorf("%s: %s may keep %s: %t, want %t", c.name, c.published.Version, c.held.Version, got, c.want)
		}
	}
}
