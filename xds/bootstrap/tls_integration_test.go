//go:build integration

package bootstrap_test

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// tlsAgent listens on the agent's port, records who opens an ADS stream, and ends the stream.
type tlsAgent struct {
	stop func()

	mu      sync.Mutex
	streams []string // authorization header of each stream
}

func startTLSAgent(t *testing.T, address string, certificate *tls.Certificate) *tlsAgent {
	t.Helper()
	a := &tlsAgent{}
	l, err := net.Listen("tcp", net.JoinHostPort(address, fmt.Sprint(protocol.AgentPort)))
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(certificate)), grpc.UnknownServiceHandler(func(_ any, st grpc.ServerStream) error {
		md, _ := metadata.FromIncomingContext(st.Context())
		a.mu.Lock()
		defer a.mu.Unlock()
		a.streams = append(a.streams, strings.Join(md.Get("authorization"), ","))
		return status.Error(codes.Unavailable, "connect again")
	}))
	done := make(chan struct{})
	go func() { _ = s.Serve(l); close(done) }()
	a.stop = func() { s.Stop(); <-done }
	t.Cleanup(a.stop)
	return a
}

// waitStream waits for a new stream with the token.
func (a *tlsAgent) waitStream(t *testing.T, token string) {
	t.Helper()
	a.mu.Lock()
	a.streams = nil
	a.mu.Unlock()
	rig.Eventually(t, time.Minute, func() error {
		a.mu.Lock()
		defer a.mu.Unlock()
		if n := len(a.streams); n > 0 && a.streams[n-1] == "Bearer "+token {
			return nil
		}
		return fmt.Errorf("streams %q, want one with %s", a.streams, token)
	})
}

// The kubelet rotates the token and the controller rotates its CA. Envoy outlives both.
func TestEnvoyFollowsTokenAndCA(t *testing.T) {
	const address = "127.0.0.9"
	node := []netip.Addr{netip.MustParseAddr(address)}
	first, second := rig.NewAuthority(t), rig.NewAuthority(t)
	agent := startTLSAgent(t, address, first.Issue(t, node))
	dir := t.TempDir()
	project := func(token string, ca *rig.Authority) {
		files := map[string][]byte{bootstrap.TokenFile: []byte(token)}
		for name, text := range protocol.BundleData(ca.PEM) {
			files[name] = []byte(text)
		}
		rig.ProjectVolume(t, dir, files)
	}
	project("one", first)
	config, err := bootstrap.Envoy(bootstrap.Options{NodeID: "prod/a-1", AgentAddress: address, ADSSocket: dir + "/ads.sock", AdminSocket: dir + "/admin.sock"})
	if err != nil {
		t.Fatal(err)
	}
	e := rig.StartEnvoy(t, string(config), rig.EnvoyOptions{})
	agent.waitStream(t, "one")
	if log := e.Log(); strings.Contains(log, "REST update") || strings.Contains(log, "work-in-progress") {
		t.Errorf("the first poll for the token failed, or an extension is a work in progress:\n%s", log)
	}
	project("two", first)
	agent.waitStream(t, "two")
	agent.stop()
	project("three", second)
	agent = startTLSAgent(t, address, second.Issue(t, node))
	agent.waitStream(t, "three")
}
