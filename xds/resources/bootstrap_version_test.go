package resources_test

import (
	"slices"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestClientNamesItsNamespace(t *testing.T) {
	meta := func(kv ...string) *structpb.Struct {
		s := &structpb.Struct{Fields: map[string]*structpb.Value{}}
		for i := 0; i < len(kv); i += 2 {
			s.Fields[kv[i]] = structpb.NewStringValue(kv[i+1])
		}
		return s
	}
	for _, id := range []string{"", "a", "/a", "prod/", "prod/a/b", "Prod/a", "pr\"od/a", "prod/a b", "sidecar~10.0.0.1~a.prod~x"} {
		if _, err := resources.Scopes(&corev3.Node{Id: id}); err == nil {
			t.Errorf("node id %q is taken", id)
		}
	}
	for _, c := range []struct {
		meta     *structpb.Struct
		scopes   int
		warnings int
	}{
		{nil, 7, 0},
		{meta(resources.MetaBootstrapVersion, "1"), 5, 0},
		{meta(resources.MetaBootstrapVersion, "2"), 7, 0},
		{meta(resources.MetaIPv6, "true"), 8, 0},
		{meta(resources.MetaClusters, "all", resources.MetaUnknown, "not looked at"), 7, 0},
		{meta(resources.MetaIPv6, "true", resources.MetaBootstrapVersion, "1"), 6, 0},
	} {
		got, err := resources.ParseClient(&corev3.Node{Id: "prod/a-1", Metadata: c.meta})
		if err != nil || got.Namespace != "prod" || got.Pod != "a-1" || got.Shape != map[bool]int{true: 1, false: 2}[c.scopes < 7] {
			t.Errorf("%v: %+v, %v", c.meta, got, err)
		}
		scopes := got.Scopes()
		if got.Shape == 2 {
			if scopes[0] != xds.TableScope("prod", "all") || scopes[1] != xds.AuthorityScope("prod") {
				t.Errorf("%v: %v", c.meta, scopes)
			}
			scopes, c.scopes = scopes[2:], c.scopes-2
		}
		if len(scopes) != c.scopes || len(got.Warnings) != c.warnings || scopes[0] != xds.NamespaceScope("prod") || scopes[1] != xds.BackendScope("prod") || scopes[2] != xds.ProxylessScope("prod") || scopes[3] != xds.APIScope("prod") || scopes[4] != xds.Shared {
			t.Errorf("%v: %v, %v", c.meta, scopes, got.Warnings)
		}
	}
}

// A version 3 client sees its own listeners first, then everything that a version 2 client sees. So does a client with
// an unknown version, as after a rollback.
func TestClientOfVersionThreeHasListenersOfItsOwn(t *testing.T) {
	client := func(shape string, on ...string) resources.Client {
		fields := map[string]*structpb.Value{resources.MetaBootstrapVersion: structpb.NewStringValue(shape)}
		for _, key := range on {
			fields[key] = structpb.NewStringValue("true")
		}
		if len(on) > 0 {
			fields[resources.MetaClusters] = structpb.NewStringValue("on-demand")
		}
		c, err := resources.ParseClient(&corev3.Node{Id: "prod/a-1", Metadata: &structpb.Struct{Fields: fields}})
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	for _, c := range []struct {
		shape    string
		on, want []string
		warnings int
	}{
		{"3", nil, []string{"listeners/3", "table/all/3/prod"}, 0},
		{"3", []string{resources.MetaIPv6, resources.MetaRedirect}, []string{"listeners/3/on-demand", "table/on-demand/3/prod", "listeners/3/on-demand/ipv6", "listeners/3/capture", "table/redirected/prod"}, 0},
		{"4", nil, []string{"listeners/4", "table/all/3/prod"}, 0},
		{"7", nil, []string{"listeners/6", "table/all/3/prod"}, 1},
		{"0", nil, []string{"listeners/6", "table/all/3/prod"}, 1},
		{"x", nil, []string{"listeners/6", "table/all/3/prod"}, 1},
	} {
		now, before := client(c.shape, c.on...), client("2", c.on...)
		var own []string
		for _, s := range now.Scopes() {
			if !slices.Contains(before.Scopes(), s) {
				own = append(own, string(s))
			}
		}
		if !slices.Equal(own, c.want) || now.Scopes()[0] != xds.Scope(c.want[0]) || len(now.Warnings) != c.warnings || now.ClusterMode() != before.ClusterMode() {
			t.Errorf("%s: own scopes %q, want %q; warnings %q", c.shape, own, c.want, now.Warnings)
		}
	}
}

func TestNamespaceHasItsTableWithoutOwners(t *testing.T) {
	w := newWorld(t)
	a, err := w.c.AddNamespace("empty", resources.AllClustersV1)
	if err != nil || len(a.Set) != 1 || a.Set[0].Scope != xds.NamespaceScope("empty") || a.Set[0].Name != resources.RouteName {
		t.Fatalf("%+v, %v", a, err)
	}
	b, _ := w.c.AddNamespace("empty", resources.AllClustersV1)
	other, _ := w.c.AddNamespace("other", resources.AllClustersV1)
	if a.Set[0] != b.Set[0] || a.Set[0].Version == other.Set[0].Version {
		t.Error("a namespace's table is not its own")
	}
	if _, err := w.c.AddNamespace(`x" .. os.exit() .. "`, resources.AllClustersV1); err == nil {
		t.Error("a namespace that is code is taken")
	}
}
