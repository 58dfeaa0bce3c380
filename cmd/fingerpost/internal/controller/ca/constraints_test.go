//go:build integration

package ca

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/controller/client"
)

func TestNameConstraints(t *testing.T) {
	type constraints = x509.Certificate
	dns := func(names ...string) func(*constraints) {
		return func(c *constraints) { c.PermittedDNSDomains = names }
	}
	uri := func(host string) func(*constraints) {
		return func(c *constraints) { c.PermittedURIDomains = []string{host} }
	}
	_, all, _ := net.ParseCIDR("0.0.0.0/0")
	_, unused, _ := net.ParseCIDR("2001:db8::/32")
	for name, test := range map[string]struct {
		edit               func(*constraints)
		ca, signing, envoy string // parts of the errors of Sync, SignPod and CheckEnvoySupport
	}{
		"documented DNS names": {edit: dns("svc", "fingerpost-controller", "fingerpost")},
		"documented URI":       {edit: uri("cluster.local")},
		"URI subdomains":       {edit: uri(".local")},
		"URI of the parent":    {edit: uri("local"), signing: "do not permit the host cluster.local"},
		"no client name":       {edit: dns("svc"), ca: `"controller.fingerpost" is not permitted`},
		"other client name":    {edit: dns("svc", "fingerpost")},
		"no server name":       {edit: dns("fingerpost-controller", "fingerpost"), ca: `.svc" is not permitted`},
		"permitted IP range":   {edit: func(c *constraints) { c.PermittedIPRanges = []*net.IPNet{all} }},
		"excluded IP range":    {edit: func(c *constraints) { c.ExcludedIPRanges = []*net.IPNet{unused} }},
		"IP range without the URI": {
			edit: func(c *constraints) {
				c.PermittedIPRanges, c.PermittedURIDomains = []*net.IPNet{all}, []string{"local"}
			},
			signing: "do not permit the host cluster.local",
			envoy:   "pods in restricted namespaces cannot start",
		},
	} {
		t.Run(name, func(t *testing.T) {
			expect := func(err error, want string) {
				t.Helper()
				if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
					t.Fatalf("got %v, want %q", err, want)
				}
			}
			w := newWorld(t)
			w.setSecret(newCA(t, "constrained", w.now, year, test.edit))
			controller := w.controller()
			if expect(controller.Sync(t.Context()), test.ca); test.ca == "" {
				_, err := controller.SignPod(newRequest(t, newKey(t)), web)
				expect(err, test.signing)
				expect(controller.CheckEnvoySupport(), test.envoy)
				own, _, err := controller.Own()
				expect(err, "")
				if !client.IsController(&tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{own.Leaf}}}) {
					t.Errorf("agents do not recognize the controller by %q", own.Leaf.DNSNames)
				}
			}
		})
	}
}

func TestCertificateForSidecarsNamesOnlyPermittedAddresses(t *testing.T) {
	sign := func(excluded ...string) ([]byte, error) {
		w := newWorld(t)
		w.setSecret(newCA(t, "own", w.now, year, func(c *x509.Certificate) {
			for _, text := range excluded {
				_, network, _ := net.ParseCIDR(text)
				c.ExcludedIPRanges = append(c.ExcludedIPRanges, network)
			}
		}))
		controller := w.controller()
		if err := controller.Sync(t.Context()); err != nil {
			t.Fatal(err)
		}
		node := Names{Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fd00::1")}}
		signed, err := controller.Sign(newRequest(t, newKey(t)), node)
		if err != nil {
			return nil, err
		}
		return signed.ForSidecars, nil
	}
	// Released sidecars accept only an IP address.
	if der, err := sign(); der != nil || err != nil {
		t.Errorf("a CA without constraints issued a second certificate of %d bytes; error: %v", len(der), err)
	}
	if _, err := sign("10.0.0.0/8"); err == nil {
		t.Error("an excluded node got a certificate")
	}
	der, err := sign("172.16.0.0/12")
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	const want = "[] [] [fingerpost://cluster.local/node/10.0.0.1 fingerpost://cluster.local/node/fd00::1]"
	if got := fmt.Sprint(leaf.IPAddresses, leaf.DNSNames, leaf.URIs); got != want {
		t.Errorf("names %s, want %s", got, want)
	}
	if !slices.Equal(leaf.ExtKeyUsage, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}) {
		t.Errorf("usages %v, want only server authentication", leaf.ExtKeyUsage)
	}
}
