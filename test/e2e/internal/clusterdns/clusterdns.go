// Package clusterdns stands in for a cluster's DNS server.
package clusterdns

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/fingerpost/fingerpost/test/harness"
)

// Serve starts a DNS server at an address of a node. lookUp returns the addresses of a fully qualified name, or nil. The
// result is the path of a resolv.conf like that of the namespace's pods.
func Serve(t *testing.T, node *harness.Network, addr, namespace string, lookUp func(name string) []string) (resolvConf string) {
	t.Helper()
	node.Claim(t, addr)
	var conn net.PacketConn
	err := node.Do(func() (err error) {
		conn, err = new(net.ListenConfig).ListenPacket(t.Context(), "udp4", addr+":53")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for b := make([]byte, 1500); ; {
			k, from, err := conn.ReadFrom(b)
			if err != nil {
				return
			}
			answer, err := resolve(b[:k], lookUp)
			if err == nil {
				_, err = conn.WriteTo(answer, from)
			}
			if err != nil {
				t.Errorf("a query of %s: %v", from, err)
			}
		}
	}()
	t.Cleanup(func() { conn.Close(); <-done })
	resolvConf = filepath.Join(t.TempDir(), "resolv.conf")
	text := "nameserver " + addr + "\nsearch " + namespace + ".svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
	if err := os.WriteFile(resolvConf, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return resolvConf
}

func resolve(query []byte, lookUp func(string) []string) ([]byte, error) {
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil || len(m.Questions) != 1 {
		return nil, fmt.Errorf("%d questions: %w", len(m.Questions), err)
	}
	q := m.Questions[0]
	m = dnsmessage.Message{Header: dnsmessage.Header{ID: m.ID, Response: true, Authoritative: true, RecursionDesired: m.RecursionDesired}, Questions: m.Questions}
	addrs := lookUp(strings.ToLower(q.Name.String()))
	if addrs == nil {
		m.RCode = dnsmessage.RCodeNameError
	}
	for _, text := range addrs {
		h := dnsmessage.ResourceHeader{Name: q.Name, Type: q.Type, Class: q.Class, TTL: 5}
		switch addr := netip.MustParseAddr(text); {
		case q.Type == dnsmessage.TypeA && addr.Is4():
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: h, Body: &dnsmessage.AResource{A: addr.As4()}})
		case q.Type == dnsmessage.TypeAAAA && addr.Is6():
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: h, Body: &dnsmessage.AAAAResource{AAAA: addr.As16()}})
		}
	}
	return m.Pack()
}
