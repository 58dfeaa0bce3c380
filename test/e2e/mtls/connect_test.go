//go:build integration

package mtls_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// requestTunnel asks a pod's sidecar for an HTTP/2 CONNECT tunnel as the workload, until the sidecar responds with the
// HTTP status. Unlike a sidecar, it also asks for tunnels that the pod does not offer.
func requestTunnel(n *testbed.TLSNode, workload string, to *testbed.TLSPod, port uint16, want int) (tunnel net.Conn) {
	t := n.T
	t.Helper()
	id := mtls.Identity{Namespace: n.API.NS, ServiceAccount: workload, Workload: workload}
	certificates := mtlsfixture.SignCertificate(t, mtlsfixture.ClusterCA(n), time.Hour, id.WorkloadName(), id.URI())
	transport := &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{
		InsecureSkipVerify: true, Certificates: certificates, ServerName: mtls.ServerName(string(to.Pod.UID), port),
	}}
	address := fmt.Sprint(to.IP, ":", mtls.Port)
	rig.Eventually(t, testbed.Timeout, func() error {
		conn, err := transport.NewClientConn(t.Context(), "https", address)
		if err != nil {
			return err
		}
		near, far := net.Pipe()
		request := &http.Request{
			Method: http.MethodConnect,
			URL:    &url.URL{Scheme: "https", Host: address},
			Header: http.Header{"Content-Type": {"application/grpc"}},
			Body:   far,
		}
		response, err := conn.RoundTrip(request.WithContext(t.Context()))
		if err == nil && response.StatusCode != want {
			err = fmt.Errorf("got %d, want %d", response.StatusCode, want)
		}
		if err != nil {
			near.Close()
			conn.Close()
			return fmt.Errorf("%s to port %d of %s: %w", workload, port, to.ID, err)
		}
		tunnel = connectTunnel{near, conn}
		go func() {
			defer far.Close()
			defer response.Body.Close()
			_, _ = io.Copy(far, response.Body)
		}()
		return nil
	})
	t.Cleanup(func() { tunnel.Close() })
	return tunnel
}

// connectTunnel is the only stream of an HTTP/2 connection.
type connectTunnel struct {
	net.Conn
	carrier *http.ClientConn
}

func (c connectTunnel) Close() error {
	c.Conn.Close()
	return c.carrier.Close()
}

// waitTunnel waits until a workload's request for a tunnel gets the HTTP status.
func waitTunnel(n *testbed.TLSNode, workload string, to *testbed.TLSPod, port uint16, want int) {
	n.T.Helper()
	requestTunnel(n, workload, to, port, want).Close()
}

// dialByConnect returns a channel to a pod's gRPC port, through one CONNECT tunnel.
func dialByConnect(n *testbed.TLSNode, workload string, to *testbed.TLSPod) *grpc.ClientConn {
	n.T.Helper()
	tunnel := requestTunnel(n, workload, to, grpcPort, http.StatusOK)
	dial := func(context.Context, string) (net.Conn, error) { return tunnel, nil }
	return testbed.Dial(n.T, "passthrough:///"+to.IP, grpc.WithContextDialer(dial))
}

// Agents of v0.7.0 can make their sidecars open such tunnels.
func TestServerSeesTheCallerOfAConnectTunnel(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	cart := n.NewPod("cart-1-a", mtls.Strict).StartSidecar().Serve(cartService, echoCaller)
	for _, workload := range []string{"web", "ads"} {
		waitSeenAs(t, dialByConnect(n, workload, cart), cartService, map[string]string{"cart-1-a": workload})
	}
}
