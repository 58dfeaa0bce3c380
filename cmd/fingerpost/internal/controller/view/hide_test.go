//go:build integration

package view

import (
	"encoding/json"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/xds/ads"
)

func TestClientRowNamesNoResourceOfAnotherNamespace(t *testing.T) {
	own := []string{
		"shop/shop.v1.Cart", "at/cart:7070/shop.v1.Cart", "at/cart.shop:7070", "at/cart.shop.svc.cluster.local:7070/a.B",
		"to/127.0.0.9/shop.v1.Cart", "backend/shop/cart/7070", "egress",
	}
	others := []string{"billing/bank.v1.Pay", "at/pay.billing:80/bank.v1.Pay", "at/10.96.0.9:80/a.B", "backend/billing/pay/80", "pay.billing:80"}
	var p agent.ProxyView
	var withheld []ads.Withheld
	for _, name := range append(others, own...) {
		p.Upstreams = append(p.Upstreams, ads.InitialCluster{Cluster: name})
		withheld = append(withheld, ads.Withheld{Name: name, Error: "Error adding cluster(s) " + name + ": no"})
	}
	p.Warnings = []string{"pods of billing/pay are not ready", "10.0.0.9 does not answer", "it asked for too much"}
	p.Types = map[string]ads.TypeStatus{"cds": {Withheld: withheld, Nack: &ads.Nack{Error: "Error adding cluster(s) shop/a.B, billing/bank.v1.Pay: no"}}}
	p.Unmarked = []agent.UnmarkedPortView{{Namespace: "billing"}, {Namespace: "shop"}}

	hideOtherNamespaces(&p, "shop")
	if len(p.Unmarked) != 1 || p.Unmarked[0].Namespace != "shop" {
		t.Errorf("the unmarked ports %v are left", p.Unmarked)
	}
	if len(p.Upstreams) != len(own) || len(p.Types["cds"].Withheld) != len(own) {
		t.Errorf("%v and %v are left, want %v", p.Upstreams, p.Types["cds"].Withheld, own)
	}
	if p.Warnings[2] != "it asked for too much" || p.Types["cds"].Withheld[0].Error == hidden {
		t.Errorf("texts of the namespace are hidden: %q, %v", p.Warnings, p.Types["cds"].Withheld)
	}
	text, err := json.Marshal(p)
	if err != nil {
		t.Fatal(err)
	}
	for _, foreign := range []string{"billing", "bank", "10."} {
		if strings.Contains(string(text), foreign) {
			t.Errorf("%q is shown: %s", foreign, text)
		}
	}
}

func TestNamespaceUsersGetNoUnknownFieldsOfAClient(t *testing.T) {
	got, err := redactProxy([]byte(`{"agent":"n1","id":"shop/web-1-a","future":"billing/pay"}`), "shop")
	if err != nil || strings.Contains(string(got), "billing") || !strings.HasPrefix(string(got), `{"agent":"n1","id":"shop/web-1-a"`) {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestObjectWithoutItsTypeIsTheRowOfTheAgent(t *testing.T) {
	const row = `{"namespace":"shop","name":"ReplicaSet/web-1","pods":["shop/a"],"empty":{},"n":1e3}`
	object, err := adminapi.Override([]byte(row), newHeader("Owner", &metav1.ObjectMeta{Namespace: "shop", Name: "web-1"}))
	if err != nil {
		t.Fatal(err)
	}
	var typed struct {
		Kind     string
		Metadata struct{ Name string }
	}
	if err := json.Unmarshal(object, &typed); err != nil || typed.Kind != "Owner" || typed.Metadata.Name != "web-1" {
		t.Errorf("%v: %s", err, object)
	}
	if got, err := withoutHeader(object); err != nil || string(got) != row {
		t.Errorf("%s, %v; want %s", got, err, row)
	}
}
