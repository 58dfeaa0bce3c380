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
				if r.Type != xds.Route || r.Scope != scope || slices.Contains(served, r.Name) {
					continue
				}
				served = append(served, r.Name)
				if usesCEL := bytes.Contains(r.Body.GetValue(), []byte("%CEL(")); usesCEL != (without == "") {
					t.Errorf("without %q: route table %s uses CEL: %t", without, r.Name, usesCEL)
				}
			}
		}
		if want := []string{resources.RouteName, c.RedirectTable(), c.RedirectTableOf(4)}; !slices.Equal(served, want) {
			t.Errorf("without %q: route tables %q, want %q", without, served, want)
		}
	}
}
