//go:build integration

package bootstrap_test

import (
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/tools"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// The last host is not ejected. UNAVAILABLE neither ejects a host nor is retried.
func TestEnvoyCallsItsLastHostAndNeverEjectsForStatus(t *testing.T) {
	w := newSidecar(t, resources.Options{})
	var calls sync.Map
	at := w.backend("127.0.0.2", func(_ any, s grpc.ServerStream) error {
		calls.Store(s, true)
		return status.Error(codes.Unavailable, "busy")
	})
	w.pod("a", at, nodecache.Serving, "pkg.Busy")
	w.pod("b", netip.MustParseAddrPort("127.0.0.3:1"), nodecache.Serving, "pkg.Gone")
	conn := w.start("127.0.0.1")
	for range 30 {
		if _, st := call(t, conn, "/pkg.Busy/Do"); st.Message() != "busy" {
			t.Fatal(st)
		}
		if _, st := call(t, conn, "/pkg.Gone/Do"); st.Code() != codes.Unavailable || !strings.Contains(st.Message(), "connection failure") {
			t.Fatal(st)
		}
	}
	n := 0
	calls.Range(func(_, _ any) bool { n++; return true })
	if n != 30 {
		t.Errorf("30 calls reached the server %d times", n)
	}
	for _, line := range strings.Split(w.admin("GET", "/stats?filter=Busy.*ejections_active"), "\n") {
		if line != "" && !strings.HasSuffix(line, ": 0") {
			t.Error(line)
		}
	}
}

// Envoy logs a stack trace for a feature flag that it does not have.
func TestOldestEnvoyLoadsTheBootstrapWithoutErrors(t *testing.T) {
	b, err := bootstrap.Envoy(bootstrap.Options{NodeID: "prod/a-1", ADSSocket: filepath.Join(t.TempDir(), "ads.sock")})
	if err != nil {
		t.Fatal(err)
	}
	if log := rig.StartEnvoy(t, string(b), rig.EnvoyOptions{Tool: tools.Envoy137}).Log(); strings.Contains(log, "[error]") {
		t.Errorf("Envoy logged errors:\n%s", log)
	}
}
