package kernel

import (
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// oneSidecar is the only sidecar of a node.
type oneSidecar struct{ resources.SidecarTLS }

func (s *oneSidecar) TLSSidecar(uid string) (resources.SidecarTLS, bool) {
	return s.SidecarTLS, uid == s.Pod.UID
}

func (*oneSidecar) ExtendTunnelLog(string) {}

const (
	ownSocket    = "192.0.2.1:15008"
	callerSocket = "192.0.2.9:40000"
)

// newSidecar returns a sidecar with the gRPC port 50051, the TCP port 5432, and a policy without rules.
func newSidecar(tls nodecache.TLSMode, mode string) *oneSidecar {
	pod := &nodecache.Pod{UID: "cart", Addr: netip.MustParseAddrPort(ownSocket).Addr(), Common: &nodecache.Common{}}
	pod.TLS = tls
	return &oneSidecar{resources.SidecarTLS{
		Pod:         pod,
		Rules:       authz.Rules{authz.New("shop", "cart", mode)},
		TunnelPorts: []resources.TunnelPort{{Port: 5432}, {Port: 50051, GRPC: true}},
	}}
}

func tunnelEntry(local, remote string, port uint16) *accesslog.HTTPAccessLogEntry {
	address := func(text string) *corev3.Address {
		a, _ := netip.ParseAddrPort(text)
		return &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
			Address:       a.Addr().String(),
			PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: uint32(a.Port())},
		}}}
	}
	return &accesslog.HTTPAccessLogEntry{CommonProperties: &accesslog.AccessLogCommon{
		DownstreamLocalAddress:        address(local),
		DownstreamDirectRemoteAddress: address(remote),
		TlsProperties:                 &accesslog.TLSProperties{TlsSniHostname: mtls.ServerName("cart", port)},
	}}
}

func TestOnlyDeniedTunnelsOfTheReportingPodAreReset(t *testing.T) {
	strict := newSidecar(nodecache.TLSStrict, authz.ModeEnforce)
	permissive := newSidecar(nodecache.TLSProtected, authz.ModeEnforce)
	shadow := newSidecar(nodecache.TLSStrict, authz.ModeShadow)
	shadow.Pod.IdentityPorts = []uint16{8080}
	for name, c := range map[string]struct {
		sidecar *oneSidecar
		entry   *accesslog.HTTPAccessLogEntry
		want    bool
	}{
		"denied":                    {strict, tunnelEntry(ownSocket, callerSocket, 5432), true},
		"shadow mode":               {shadow, tunnelEntry(ownSocket, callerSocket, 5432), false},
		"identity port":             {shadow, tunnelEntry(ownSocket, callerSocket, 8080), true},
		"permissive, TCP port":      {permissive, tunnelEntry(ownSocket, callerSocket, 5432), true},
		"permissive, gRPC port":     {permissive, tunnelEntry(ownSocket, callerSocket, 50051), true},
		"former port, not denied":   {shadow, tunnelEntry(ownSocket, callerSocket, 6379), false},
		"former port, denied":       {strict, tunnelEntry(ownSocket, callerSocket, 6379), true},
		"another pod's socket":      {strict, tunnelEntry("192.0.2.2:15008", callerSocket, 5432), false},
		"the application's socket":  {strict, tunnelEntry("192.0.2.1:5432", callerSocket, 5432), false},
		"addresses of two families": {strict, tunnelEntry(ownSocket, "[2001:db8::1]:40000", 5432), false},
		"no caller address":         {strict, tunnelEntry(ownSocket, "", 5432), false},
		"empty entry":               {strict, nil, false},
	} {
		r := NewTunnelResetter(slog.New(slog.DiscardHandler), c.sidecar)
		r.Report("other", []*accesslog.HTTPAccessLogEntry{tunnelEntry(ownSocket, callerSocket, 6379)})
		r.Report("cart", []*accesslog.HTTPAccessLogEntry{c.entry})
		if got := len(r.nextRound()) > 0; got != c.want {
			t.Errorf("%s: reset = %v, want %v", name, got, c.want)
		}
	}
}

func TestResetsAreLimitedPerPod(t *testing.T) {
	r := NewTunnelResetter(slog.New(slog.DiscardHandler), newSidecar(nodecache.TLSStrict, authz.ModeEnforce))
	for port := range uint16(2 * maxDenied) {
		caller := netip.AddrPortFrom(netip.MustParseAddrPort(callerSocket).Addr(), port)
		r.Report("cart", []*accesslog.HTTPAccessLogEntry{tunnelEntry(ownSocket, caller.String(), 5432)})
	}
	total := 0
	for len(r.reported) > 0 {
		<-r.reported
		for _, connections := range r.nextRound() {
			if total += len(connections); len(connections) > resetsPerRound {
				t.Fatalf("a round has %d connections of one pod", len(connections))
			}
		}
	}
	if total != maxDenied {
		t.Errorf("%d connections are reset, want %d", total, maxDenied)
	}
}

func TestTunnelThatStaysOpenIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewTunnelResetter(slog.New(slog.DiscardHandler), newSidecar(nodecache.TLSStrict, authz.ModeEnforce))
		for round, want := range []int{0, 0, 1, 1} {
			r.Report("cart", []*accesslog.HTTPAccessLogEntry{tunnelEntry(ownSocket, callerSocket, 5432)})
			time.Sleep(callstats.TunnelLogInterval)
			if r.nextRound(); len(r.failures()) != want {
				t.Fatalf("after report %d the failures are %v, want %d", round+1, r.failures(), want)
			}
		}
		time.Sleep(forgetAfter)
		if r.nextRound(); len(r.failures())+len(r.pods) > 0 {
			t.Errorf("a closed tunnel is remembered: %v", r.failures())
		}
	})
}
