//go:build integration

package restarts_test

import (
	"fmt"
	"strings"
	"testing"

	adminv3 "github.com/envoyproxy/go-control-plane/envoy/admin/v3"
	statusv3 "github.com/envoyproxy/go-control-plane/envoy/service/status/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// waitClientStatus waits until the Client Status Discovery Service has exactly one client, with
// this node.id, which has accepted the cluster.
func waitClientStatus(t *testing.T, conn *grpc.ClientConn, id, cluster string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		resp, err := statusv3.NewClientStatusDiscoveryServiceClient(conn).FetchClientStatus(testbed.WithTimeout(t), &statusv3.ClientStatusRequest{})
		if err != nil {
			return err
		}
		if len(resp.GetConfig()) != 1 || resp.GetConfig()[0].GetNode().GetId() != id {
			return fmt.Errorf("clients %v, want %s", resp, id)
		}
		for _, c := range resp.GetConfig()[0].GetGenericXdsConfigs() {
			if c.GetTypeUrl() == xds.Cluster.URL() && c.GetName() == cluster && c.GetClientStatus() == adminv3.ClientResourceStatus_ACKED {
				return nil
			}
		}
		return fmt.Errorf("%s has not accepted %s: %v", id, cluster, resp)
	})
}

func TestClientStatusMovesToTheSuccessor(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	w.Write()
	a := s.StartInstance(t, "--source", w.Source()).WaitReady()
	f := StartPersistentClient(s, t, "prod/delta", true, client.Memory{}, "prod/shop.Web")
	f.WaitEndpoints()
	shared, own := testbed.Dial(t, "unix:"+s.AdminSocket), testbed.Dial(t, "unix:"+a.AdminSocket)
	for _, conn := range []*grpc.ClientConn{shared, own} {
		waitClientStatus(t, conn, "prod/delta", "prod/shop.Web")
		r, err := reflectionv1.NewServerReflectionClient(conn).ServerReflectionInfo(testbed.WithTimeout(t))
		if err == nil {
			err = r.Send(&reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_ListServices{}})
		}
		if err != nil {
			t.Fatal(err)
		}
		if resp, err := r.Recv(); err != nil || !strings.Contains(resp.String(), "envoy.service.status.v3.ClientStatusDiscoveryService") {
			t.Errorf("reflection answers %v, %v", resp, err)
		}
	}
	// Pods reach the ADS socket, so the service is not available there.
	pods := testbed.Dial(t, "unix:"+s.ADSSocket)
	if _, err := statusv3.NewClientStatusDiscoveryServiceClient(pods).FetchClientStatus(testbed.WithTimeout(t), &statusv3.ClientStatusRequest{}); status.Code(err) != codes.Unimplemented {
		t.Errorf("at the ADS socket: %v, want UNIMPLEMENTED", err)
	}

	// An open status stream does not delay the hand-over. The predecessor ends it.
	g, err := statusv3.NewClientStatusDiscoveryServiceClient(shared).StreamClientStatus(t.Context())
	if err == nil {
		err = g.Send(&statusv3.ClientStatusRequest{})
	}
	if err == nil {
		_, err = g.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}
	b := s.StartInstance(t, "--source", w.Source()).WaitReady()
	b.WaitTakeover("on")
	b.WaitAccepted("prod/delta", "cds")
	if _, err := g.Recv(); status.Code(err) != codes.Unavailable {
		t.Errorf("a stream at the predecessor: %v, want UNAVAILABLE", err)
	}
	waitClientStatus(t, shared, "prod/delta", "prod/shop.Web")
	resp, err := statusv3.NewClientStatusDiscoveryServiceClient(own).FetchClientStatus(testbed.WithTimeout(t), &statusv3.ClientStatusRequest{})
	if err != nil || len(resp.GetConfig()) != 0 {
		t.Errorf("the predecessor has clients %v, %v", resp, err)
	}
	a.Stop()
}
