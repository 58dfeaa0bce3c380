package mtls_test

import (
	"crypto/x509"
	"testing"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

func TestIdentityIsReadFromTheNamesOfACertificate(t *testing.T) {
	cart := mtls.Identity{Namespace: "shop", ServiceAccount: "account", Workload: "cart.v2", UID: "0f3a"}
	account := mtls.Identity{Namespace: "shop", ServiceAccount: "account"}
	const uri = "spiffe://cluster.local/ns/shop/sa/account"
	for _, tc := range []struct {
		name, uri string
		dnsNames  []string
		want      mtls.Identity // zero if the certificate is not a pod's
	}{
		{"issued names", cart.URI().String(), []string{cart.PodName(), cart.WorkloadName()}, cart},
		{"released spelling", uri, []string{"cart.v2.shop.workload.fingerpost", "*.0f3a.pod.fingerpost"}, cart},
		{"workload of another namespace", uri, []string{"cart.bank.workload.fingerpost"}, account},
		{"unrelated names", uri, []string{"cart.shop.svc"}, account},
		{"other trust domain", "spiffe://example.com/ns/shop/sa/account", []string{cart.WorkloadName()}, mtls.Identity{}},
		{"no service account", "spiffe://cluster.local/ns/shop", nil, mtls.Identity{}},
	} {
		if got, ok := mtls.ParseIdentity(tc.uri, tc.dnsNames); got != tc.want || ok != (tc.want != mtls.Identity{}) {
			t.Errorf("%s: got %+v, %t; want %+v", tc.name, got, ok, tc.want)
		}
	}
}

func TestServerNameHasAFixedWidthPortAndMatchesOnlyItsPod(t *testing.T) {
	certificate := &x509.Certificate{DNSNames: []string{mtls.Identity{UID: "0f3a"}.PodName()}}
	for port, want := range map[uint16]string{80: "00080", 65535: "65535"} {
		name := mtls.ServerName("0f3a", port)
		if err := certificate.VerifyHostname(name); err != nil || name[:mtls.PortDigits] != want {
			t.Errorf("server name %s: %v", name, err)
		}
	}
	if certificate.VerifyHostname(mtls.ServerName("0f3b", 80)) == nil {
		t.Error("the certificate matches the server name of another pod")
	}
}

func TestJobsOfACronJobShareOneWorkloadName(t *testing.T) {
	for _, tc := range []struct{ kind, name, want string }{
		{"Job", "nightly-report-29970720", "nightly-report"},
		{"Job", "migrate-20270131", "migrate-20270131"}, // a date
		{"Job", "migrate-299707200", "migrate-299707200"},
		{"Job", "migrate", "migrate"},
		{"StatefulSet", "shard-29970720", "shard-29970720"},
	} {
		if got := mtls.WorkloadOf(tc.kind, tc.name); got != tc.want {
			t.Errorf("%s %s: got %s, want %s", tc.kind, tc.name, got, tc.want)
		}
	}
}
