//go:build integration

package mtls_test

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

const (
	cartService  = mtlsfixture.CartService
	stockService = "shop.v1.Stock"
	clientCert   = "x-forwarded-client-cert"
	// plaintext is the caller that a server sees without TLS.
	plaintext = ""
)

// echoCaller makes a server echo the header that identifies its caller.
var echoCaller = grpc.UnaryInterceptor(func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if err := grpc.SetHeader(ctx, metadata.MD{"caller": metadata.ValueFromIncomingContext(ctx, clientCert)}); err != nil {
		return nil, err
	}
	return handle(ctx, request)
})

// startServer starts a ready pod, with a sidecar unless TLS is disabled.
func startServer(n *testbed.TLSNode, id, mode, service string) *testbed.TLSPod {
	n.T.Helper()
	p := n.NewPod(id, mode)
	if mode != mtls.Disabled {
		p.StartSidecar()
	}
	return p.Serve(service, echoCaller)
}

// callAs makes a call, and returns the responding pod and the caller's service account as seen by that pod.
func callAs(t *testing.T, conn *grpc.ClientConn, service string) (pod, account string, err error) {
	var header metadata.MD
	pod, err = testbed.Call(t, conn, service, grpc.Header(&header))
	_, uri, _ := strings.Cut(strings.Join(header["caller"], ","), ";URI=")
	caller, _ := mtls.ParseIdentity(uri, nil)
	return pod, caller.ServiceAccount, err
}

// waitSeenAs waits until exactly the given pods respond, each seeing the given service account as its caller.
func waitSeenAs(t *testing.T, conn *grpc.ClientConn, service string, want map[string]string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		got := map[string]string{}
		for range 20 * len(want) {
			pod, account, err := callAs(t, conn, service)
			if err != nil {
				return err
			}
			got[pod] = account
		}
		if !maps.Equal(got, want) {
			return fmt.Errorf("pods see the callers %q, want %q", got, want)
		}
		return nil
	})
}

// callEncrypted is testbed.CallConstantly for calls that must not be plaintext.
func callEncrypted(t *testing.T, conn *grpc.ClientConn, service string) (answered func() int64, stop func()) {
	return testbed.RepeatCall(t, func(n int64) error {
		if pod, account, err := callAs(t, conn, service); err != nil || account == plaintext {
			return fmt.Errorf("call %d: pod %q saw the caller %q: %v", n, pod, account, err)
		}
		return nil
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// waitOutput waits until the output of a command matches the regular expressions.
func waitOutput(n *testbed.TLSNode, command string, patterns ...string) {
	n.T.Helper()
	rig.Eventually(n.T, testbed.Timeout, func() error {
		out, errs, _ := testbed.RunCommand(n.T, append(strings.Fields(command), "--admin-socket", n.AdminSocket)...)
		for _, pattern := range patterns {
			if !regexp.MustCompile(pattern).MatchString(out + errs) {
				return fmt.Errorf("fingerpost %s does not say %q:\n%s%s", command, pattern, out, errs)
			}
		}
		return nil
	})
}
