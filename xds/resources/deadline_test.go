package resources_test

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// An Envoy rejects a whole route table that uses a formatter that it was built without.
func TestOnlyEnvoysWithCELGetRouteTablesThatUseIt(t *testing.T) {
	for _, without := range []string{"", "envoy.formatter.cel"} {
		node := envoyNode(40, without)
		node.Metadata.Fields[resources.MetaBootstrapVersion] = structpb.NewStringValue("3")
		node.Metadata.Fields[resources.MetaRedirect] = structpb.NewStringValue("true")
		client, err := resources.ParseClient(node)
		if err != nil {
			t.Fatal(err)
		}
		c := newWorld(t).c
		if _, err := c.RedirectListeners(0x5d9); err != nil {
			t.Fatal(err)
		}
		update, err := c.AddNamespace("prod", client.ClusterMode())
		if err != nil {
			t.Fatal(err)
		}
		var served []string
		for _, scope := range client.Scopes() {
			for _, r := range update.Set {
				if r.Type != xds.Route || r.Scope != scope || r.Name == c.RedirectTableOf(4) || slices.Contains(served, r.Name) {
					continue
				}
				served = append(served, r.Name)
				if usesCEL := bytes.Contains(r.Body.GetValue(), []byte("%CEL(")); usesCEL != (without == "") {
					t.Errorf("without %q: route table %s uses CEL: %t", without, r.Name, usesCEL)
				}
			}
		}
		if want := []string{resources.RouteName, c.RedirectTable()}; !slices.Equal(served, want) {
			t.Errorf("without %q: route tables %q, want %q", without, served, want)
		}
	}
}

// The listeners of version 4 use the formatter themselves.
func TestEnvoyWithoutCELGetsRedirectListenersOfVersionThree(t *testing.T) {
	node := envoyNode(40, "envoy.formatter.cel")
	node.Metadata.Fields[resources.MetaBootstrapVersion] = structpb.NewStringValue("4")
	node.Metadata.Fields[resources.MetaRedirect] = structpb.NewStringValue("true")
	client, err := resources.ParseClient(node)
	if err != nil {
		t.Fatal(err)
	}
	listeners, err := newWorld(t).c.RedirectListeners(0x5d9)
	if err != nil {
		t.Fatal(err)
	}
	listeners = slices.DeleteFunc(listeners, func(r *xds.Resource) bool { return !slices.Contains(client.Scopes(), r.Scope) })
	if len(listeners) != 1 || bytes.Contains(listeners[0].Body.GetValue(), []byte("%CEL(")) {
		t.Errorf("got %d listeners, want one without CEL", len(listeners))
	}
}
