package inspect

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Real clusters have 40-character names and IPv6 addresses.
const (
	longName    = "recommendation-engine-feature-aggregator"
	longService = "acme.recommendation.v1.FeatureAggregator"
	longNode    = "gke-production-europe-west4-pool-3-a1b2c"
	longAddress = "[fd00:10:244:1234:5678:9abc:def0:1234]:50051"
)

// printRow prints a list with one row. from is the reporting node, or empty for the local agent.
func printRow[T any](t *testing.T, l *list[T], namespace, from string, value T) string {
	t.Helper()
	raw, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	r := row[T]{Agent: from, Value: value, raw: raw}
	r.namespace, r.names = l.key(&r.Value)
	var out strings.Builder
	var columns cli.Columns[row[T]]
	rows := []row[T]{r}
	if err := columns.Print(&out, l.visibleColumns(&agentclient.Source{Namespace: namespace}, rows), rows, false); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestTLSStatusIsSortedByPod(t *testing.T) {
	rows := []tlsRow{
		{Agent: "n1", names: []string{"web"}, Value: mtls.PodStatus{Pod: "shop/web"}},
		{Agent: "n2", names: []string{"cart"}, Value: mtls.PodStatus{Pod: "shop/cart"}},
	}
	var out strings.Builder
	var cmd cobra.Command
	cmd.SetOut(&out)
	r := listRun[mtls.PodStatus]{list: tlsList}
	err := r.printTable(&cmd, &agentclient.Source{Namespace: "shop"}, &cli.Columns[tlsRow]{}, rows)
	if _, rest, _ := strings.Cut(out.String(), "cart"); err != nil || !strings.Contains(rest, "web") {
		t.Errorf("want cart before web: %v\n%s", err, &out)
	}
}

func TestProxiesNamesEachUnmarkedPortOnce(t *testing.T) {
	marking := callstats.Marking{AppProtocol: "grpc"}
	client := agent.ProxyView{}
	client.ID = "shop/web"
	for _, port := range []uint16{8080, 9090} {
		client.Unmarked = append(client.Unmarked, agent.UnmarkedPortView{
			Namespace: "shop", Object: "service/cart", Port: port, Command: marking.Command("shop/cart", port),
		})
	}
	withHTTP2 := callstats.UnbalancedPort{Service: "shop/cart", Port: 8080, Reason: callstats.UnbalancedTLS, Marking: marking}
	client.Problems = []agent.Problem{withHTTP2.Problem()}
	notes := strings.Join(proxiesList.notes([]proxyRow{{Value: client}}), "\n")
	for _, port := range client.Unmarked {
		if strings.Count(notes, fmt.Sprint("port ", port.Port)) != 1 || strings.Count(notes, port.Command) != 1 {
			t.Errorf("want port %d and its command once:\n%s", port.Port, notes)
		}
	}
}

func TestListsFit120Columns(t *testing.T) {
	revision := longName + "-7d9c5f8b6d"
	owners := []string{"ReplicaSet/" + revision, "ReplicaSet/" + longName + "-5f6b8c9d7f"}
	var service agent.ServiceRow
	service.Name, service.Namespace, service.OwnerNames, service.ClaimantNames = longService, "machine-learning", owners, owners
	contact := time.Now()
	var client agent.ProxyView
	client.ID, client.Connected, client.Calls.State = "machine-learning/"+revision+"-x2x4z", contact, agent.CallsRedirected
	wired := false
	for _, namespace := range []string{"", "machine-learning"} {
		for _, from := range []string{"", longNode} {
			for name, text := range map[string]string{
				"services": printRow(t, servicesList, namespace, from, service),
				"owners": printRow(t, ownersList, namespace, from, agent.OwnerView{
					Namespace: "machine-learning", Name: owners[0], Workload: "ReplicaSet/" + longName, Knowledge: "collecting",
					Services: []string{longService, longService + "Admin"}, Added: []string{longService}, Reason: "port 50051: refused: no process listens; next try in 3s",
				}),
				"proxies": printRow(t, proxiesList, namespace, from, client),
				"paths": printRow(t, pathsList, namespace, from, agent.PathView{
					Address: longAddress, Pod: client.ID, Node: longNode, Class: "local", Wired: &wired,
					Observed: &agent.ObservedView{OK: 1234567, Refused: 12, TimedOut: 34, RTTLastUS: 1234},
				}),
				"peers": printRow(t, peersList, "", from, agent.PeerView{
					Node: longNode, Zone: "europe-west4-a", Address: longAddress, State: "connected", LastContact: &contact, LastError: "dial tcp " + longAddress + ": connect: connection refused",
				}),
				"status": printRow(t, statusList, "", "", agent.Status{Node: longNode, Version: "v1.2.3-0.20261223010203-abcdef012345", Gate: "closed", Reason: "the API server does not answer"}),
			} {
				for line := range strings.Lines(text) {
					if n := utf8.RuneCountInString(strings.TrimSuffix(line, "\n")); n > cli.MaxWidth {
						t.Errorf("%s (namespace %q, agent %q) has %d columns:\n%s", name, namespace, from, n, text)
						break
					}
				}
				if strings.Contains(text, "uid") {
					t.Errorf("%s shows a UID:\n%s", name, text)
				}
			}
		}
	}
}

func TestArgumentsSelectRowsByNameOrNamespaceAndName(t *testing.T) {
	var all []row[agent.OwnerView]
	for _, id := range []string{"shop/cart-7d9", "shop/web-5f6", "bank/cart-1a2"} {
		namespace, name, _ := strings.Cut(id, "/")
		r := row[agent.OwnerView]{Value: agent.OwnerView{Namespace: namespace, Name: "ReplicaSet/" + name, Workload: "ReplicaSet/" + name[:strings.IndexByte(name, '-')]}}
		r.namespace, r.names = ownersList.key(&r.Value)
		all = append(all, r)
	}
	for _, test := range []struct {
		namespace string
		args      string
		found     string
		missing   string
	}{
		{"", "", "[cart-7d9 web-5f6 cart-1a2]", ""},
		{"shop", "", "[cart-7d9 web-5f6]", ""},
		{"shop", "cart", "[cart-7d9]", ""},
		{"", "cart", "[cart-7d9 cart-1a2]", ""},
		{"shop", "bank/cart", "[cart-1a2]", ""},
		{"shop", "Deployment/web cart-7d9", "[cart-7d9 web-5f6]", ""},
		{"shop", "cart crat", "[cart-7d9]", "revision crat not found in namespace shop; did you mean cart?"},
		{"bank", "web", "[]", "revision web not found in namespace bank; did you mean shop/web?"},
		{"bank", "shop/wbe", "[]", "revision shop/wbe not found; did you mean shop/web?"},
	} {
		rows, err := ownersList.selectRows(all, test.namespace, strings.Fields(test.args))
		found := []string{}
		for _, r := range rows {
			found = append(found, agentclient.WithoutKind(r.Value.Name))
		}
		missing := ""
		if err != nil {
			missing = err.Error()
		}
		if fmt.Sprint(found) != test.found || missing != test.missing {
			t.Errorf("%q in namespace %q: %v, %q; want %s, %q", test.args, test.namespace, found, missing, test.found, test.missing)
		}
	}
}

// Scripts parse the local agent's tables: a client's ID is the first column, and endpoints are listed by address.
func TestTablesOfTheAgentOfThisNodeStayAsTheyWere(t *testing.T) {
	client := agent.ProxyView{}
	client.ID = "shop/web-1-a"
	if got := printRow(t, proxiesList, "", "", client); !strings.HasPrefix(got, "ID ") || !strings.Contains(got, "\nshop/web-1-a ") {
		t.Errorf("proxies prints\n%s", got)
	}
	var service agent.ServiceRow
	service.Namespace, service.Name = "shop", "shop.v1.Cart"
	service.Endpoints = []resources.EndpointView{{Address: "10.0.0.1:50051", State: "serving"}, {Address: "10.0.0.2:50051", State: "draining"}}
	if got := printRow(t, servicesList, "", "", service); !strings.Contains(got, "\nshop       shop.v1.Cart  10.0.0.1:50051, 10.0.0.2:50051 (draining)") {
		t.Errorf("services prints\n%s", got)
	}
}
