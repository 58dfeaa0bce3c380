//go:build integration

package proxyless_test

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// runGrpcurl runs grpcurl against the sidecar and returns its output.
func runGrpcurl(s *testbed.Node, t *testing.T, flags []string, verb ...string) (string, error) {
	t.Helper()
	args := slices.Concat([]string{"-plaintext"}, flags, []string{fmt.Sprintf("127.0.0.1:%d", s.EgressPort)}, verb)
	out, err := exec.CommandContext(testbed.WithTimeout(t), harness.Tool(t, "grpcurl"), args...).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// Reflection through a sidecar lists the services of the caller's namespace.
func TestGrpcurlShowsTheCallersView(t *testing.T) {
	w := testbed.NewManifest(t)
	w.Serve("cart-1-a", []string{"shop.v1.Cart", "shop.v1.Stock"})
	far, _ := w.Serve("bank-1-a", []string{"bank.v1.Ledger"})
	far.Namespace = "bank"
	w.Write()
	for id, want := range map[string]struct {
		list      string
		describes string
		lacks     string
	}{
		"prod/web":    {"shop.v1.Cart\nshop.v1.Stock", "shop.v1.Cart", "bank.v1.Ledger"},
		"bank/teller": {"bank.v1.Ledger", "bank.v1.Ledger", "shop.v1.Cart"},
	} {
		testbed.ForEachClusterMode(t, func(t *testing.T, api string) {
			s := testbed.NewNode(t)
			s.StartAgent(t, "--source", w.Source()).WaitReady()
			s.StartSidecar(t, api, id)
			must := func(verb ...string) string {
				t.Helper()
				out, err := runGrpcurl(s, t, nil, verb...)
				if err != nil {
					t.Fatalf("grpcurl %s: %v\n%s", verb, err, out)
				}
				return out
			}
			if got := must("list"); got != want.list {
				t.Errorf("grpcurl list for %s prints\n%s\nwant\n%s", id, got, want.list)
			}
			name := want.describes
			if got, methods := must("list", name), name+".Chat\n"+name+".Say\n"+name+".Watch"; got != methods {
				t.Errorf("the methods of %s are\n%s", name, got)
			}
			if got := must("describe", name); !strings.Contains(got, name+" is a service") || !strings.Contains(got, "rpc Say ( .google.protobuf.StringValue ) returns ( .google.protobuf.StringValue )") {
				t.Errorf("%s is described as\n%s", name, got)
			}
			if got := must("describe"); !strings.Contains(got, name+" is a service") || strings.Contains(got, want.lacks) {
				t.Errorf("grpcurl describe prints\n%s", got)
			}
			for _, verb := range []string{"list", "describe"} {
				if got, err := runGrpcurl(s, t, nil, verb, want.lacks); err == nil {
					t.Errorf("%s %s of another namespace: %s", verb, want.lacks, got)
				}
			}
			// grpcurl can call a service that it lists.
			if got, err := runGrpcurl(s, t, []string{"-d", `"hello"`}, name+"/Say"); err != nil || !strings.Contains(got, "hello") {
				t.Errorf("the call is answered by %s, %v", got, err)
			}
		})
	}
}
