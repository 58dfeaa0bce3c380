package transport

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
)

// agent is a pool that serves Fetch. A certificate belongs to the node in its common name, unless that is distrusted.
type agent struct {
	*Pool
	address    netip.AddrPort
	distrusted sync.Map

	mu       sync.Mutex
	callers  []string
	rejected []string
}

func startAgent(t *testing.T, node string) *agent {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: node}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	a := &agent{address: listener.Addr().(*net.TCPAddr).AddrPort()}
	a.Pool = &Pool{
		Certificate: func() *tls.Certificate { return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private} },
		NodeOf: func(c *x509.Certificate) (string, error) {
			if _, ok := a.distrusted.Load(c.Subject.CommonName); ok {
				return "", errors.New("unknown key")
			}
			return c.Subject.CommonName, nil
		},
	}
	note := func(list *[]string, text string) {
		a.mu.Lock()
		defer a.mu.Unlock()
		*list = append(*list, text)
	}
	server := Server{
		Fetch: func(_ context.Context, from string, _ *peerv1.FetchRequest) (*peerv1.FetchResponse, error) {
			note(&a.callers, from)
			return &peerv1.FetchResponse{}, nil
		},
		Rejected: func(reason string) { note(&a.rejected, reason) },
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := a.Serve(t.Context(), listener, server); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(serving.Wait)
	return a
}

func (a *agent) seen() (callers, rejected []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.callers), slices.Clone(a.rejected)
}

func TestClientVerifiesTheNodeThatItCalls(t *testing.T) {
	client, server := startAgent(t, "n1"), startAgent(t, "n2")
	if _, err := client.Fetch(t.Context(), "n3", server.address, &peerv1.FetchRequest{}); !errors.Is(err, ErrUnknownKey) {
		t.Errorf("n2 at the address of n3: %v", err)
	}
	if _, err := client.Fetch(t.Context(), "n2", server.address, &peerv1.FetchRequest{}); err != nil {
		t.Error(err)
	}
	if callers, _ := server.seen(); !slices.Equal(callers, []string{"n1"}) {
		t.Errorf("callers %q", callers)
	}
}

func TestRemovedKeyIsRejectedOnAnOpenConnection(t *testing.T) {
	client, server := startAgent(t, "n1"), startAgent(t, "n2")
	fetch := func() error {
		_, err := client.Fetch(t.Context(), "n2", server.address, &peerv1.FetchRequest{})
		return err
	}
	if err := fetch(); err != nil {
		t.Fatal(err)
	}
	server.distrusted.Store("n1", true)
	if err := fetch(); status.Code(err) != codes.PermissionDenied {
		t.Errorf("open connection: %v", err)
	}
	client.Reconnect("n2")
	if err := fetch(); status.Code(err) != codes.Unavailable {
		t.Errorf("new connection: %v", err)
	}
	if callers, rejected := server.seen(); len(callers) != 1 || len(rejected) < 2 || rejected[0] != UnknownKey {
		t.Errorf("callers %q, rejected %q", callers, rejected)
	}
}

func TestAuthenticatedConnectionsDoNotCountTowardsTheLimit(t *testing.T) {
	server := startAgent(t, "n0")
	for range maxUnauthenticatedPerAddress + 1 {
		if _, err := startAgent(t, "n1").Fetch(t.Context(), "n0", server.address, &peerv1.FetchRequest{}); err != nil {
			t.Fatal(err)
		}
	}
}

func TestUnauthenticatedConnectionsAreLimitedPerAddressAndInTotal(t *testing.T) {
	l := &limitedListener{addresses: map[netip.Addr]int{}}
	address := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}) }
	const fit = maxUnauthenticated / maxUnauthenticatedPerAddress
	for i := range fit + 1 {
		for n := range maxUnauthenticatedPerAddress + 1 {
			if got, want := l.add(address(i)), i < fit && n < maxUnauthenticatedPerAddress; got != want {
				t.Fatalf("connection %d of address %d: accepted %t", n, i, got)
			}
		}
	}
	if l.remove(address(0)); !l.add(address(fit)) {
		t.Error("a closed connection still counts")
	}
}
