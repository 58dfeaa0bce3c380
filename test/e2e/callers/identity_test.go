//go:build integration

package callers_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/client"
)

// ConnectADSFrom connects an xDS client from a network. The client sends the node.id.
func ConnectADSFrom(s *testbed.Node, t *testing.T, from *harness.Network, id string) *testbed.ADSClient {
	t.Helper()
	return testbed.OpenADS(t, testbed.DialUnixFrom(t, from, s.ADSSocket, "localhost"), client.Options{Delta: true, Node: &corev3.Node{Id: id}})
}

// A client in a pod's network namespace is authenticated as that pod. It gets that pod's view on both the ADS socket
// and unknown.sock, regardless of its node.id.
func TestClientIsAuthenticatedByItsNetworkNamespace(t *testing.T) {
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	s.Network = harness.NewNetwork(t)
	_, web := s.AddWiredPod(w, "prod", "web-1-a", "10.77.0.2", "shop.Web")
	s.AddWiredPod(w, "test", "other-1-a", "10.77.0.3", "test.Only")
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	if state := a.Status().Parts["identity"]; state != "on" {
		t.Fatalf("identity is %s", state)
	}
	honest := ConnectADSFrom(s, t, web, "prod/web-1-a")
	honest.MustSubscribe(xds.Cluster)
	honest.WaitCluster("prod/shop.Web")
	if p, err := a.IdentityOf("prod/web-1-a"); err != nil || p.Pod != "prod/web-1-a" || p.Identity != (ads.Identity{Pod: "prod/web-1-a", Method: "netns"}) {
		t.Errorf("%+v, %v", p, err)
	}
	liar := ConnectADSFrom(s, t, web, "test/other-1-a")
	liar.MustSubscribe(xds.Cluster)
	liar.WaitCluster("prod/shop.Web")
	if names := liar.ResourceNames(xds.Cluster); slices.Contains(names, "test/test.Only") {
		t.Errorf("clusters of another namespace: %q", names)
	}
	if p, err := a.IdentityOf("test/other-1-a"); err != nil || p.Pod != "prod/web-1-a" || p.Identity.Pod != "prod/web-1-a" || p.Identity.Reason == "" {
		t.Errorf("%+v, %v", p, err)
	}
	if _, text, err := a.Get("/metrics"); err != nil || !strings.Contains(text, "\nfingerpost_ads_identity_mismatches_total 1\n") ||
		!strings.Contains(text, `fingerpost_ads_callers_total{method="netns"} 2`) || !strings.Contains(text, `fingerpost_bpf_available{part="identity",reason=""} 1`) {
		t.Errorf("metrics: %v in %s", err, text)
	}
	if out := a.Run("explain", "call", "-o", "wide", "--from", "prod/web-1-a", "/shop.Web/Do"); !strings.Contains(out, "prod/web-1-a, authenticated by netns") {
		t.Errorf("explain call: %s", out)
	}
	if out := a.Run("explain", "call", "-o", "wide", "--from", "test/other-1-a", "/test.Only/Do"); !strings.Contains(out, "no client with this ID is connected") {
		t.Errorf("explain call from the pod that only node.id names: %s", out)
	}
	// The fingerpost-node header has no more effect than node.id.
	conn := testbed.DialUnixFrom(t, web, filepath.Join(filepath.Dir(s.ADSSocket), "unknown.sock"), "127.0.0.1:15001")
	t.Cleanup(func() { conn.Close() })
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), "fingerpost-node", "test/other-1-a"), testbed.Timeout)
	defer cancel()
	list := &reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_ListServices{}}
	stream, err := reflectionv1.NewServerReflectionClient(conn).ServerReflectionInfo(ctx)
	if err == nil {
		err = stream.Send(list)
	}
	if err != nil {
		t.Fatal(err)
	}
	if resp, err := stream.Recv(); err != nil || !strings.Contains(resp.String(), "shop.Web") || strings.Contains(resp.String(), "test.Only") {
		t.Errorf("unknown.sock: %v, %v", resp, err)
	}
}

// A sidecar may connect before the agent knows the address of its pod. It is authenticated when
// the address is known.
func TestClientIsAuthenticatedOnceItsPodIsKnown(t *testing.T) {
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	s.Network = harness.NewNetwork(t)
	s.AddWiredPod(w, "prod", "web-1-a", "10.77.1.2", "shop.Web")
	a := s.StartAgent(t, "--require-identity", "--source", w.Write().Source()).WaitReady()
	late, network := s.AddWiredPod(w, "prod", "late-1-a", "10.77.1.3", "shop.Late")
	late.Status.Conditions[0].Status = corev1.ConditionFalse // a sidecar starts before its pod is Ready
	c := ConnectADSFrom(s, t, network, "prod/late-1-a")
	c.MustSubscribe(xds.Cluster)
	w.Write()
	c.WaitCluster("prod/shop.Web")
	if p, err := a.IdentityOf("prod/late-1-a"); err != nil || p.Identity.Method != "netns" {
		t.Errorf("%+v, %v", p, err)
	}
}

// The chart sets --identity, which implies --require-identity.
func TestRequireIdentityRefusesUnauthenticatedClients(t *testing.T) {
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	s.Network = harness.NewNetwork(t)
	_, web := s.AddWiredPod(w, "prod", "web-1-a", "10.77.2.2", "shop.Web")
	a := s.StartAgent(t, "--identity", "--source", w.Write().Source()).WaitReady()
	strayNetwork := harness.NewNetwork(t)
	strayNetwork.Claim(t, "10.77.2.2")
	c := ConnectADSFrom(s, t, strayNetwork, "prod/web-1-a")
	c.MustSubscribe(xds.Cluster)
	if err := c.WaitEnd(); status.Code(err) != codes.Unauthenticated || !strings.Contains(err.Error(), "does not lead to the caller's network namespace") {
		t.Errorf("%v, want UNAUTHENTICATED", err)
	}
	a.WaitChecksFail("rejects clients whose pod it cannot authenticate")
	// In the network of the host, only root may act for a pod.
	for _, dir := range []string{filepath.Dir(testbed.Program), filepath.Dir(filepath.Dir(s.ADSSocket))} {
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for user, want := range map[uint32]string{0: "prod/shop.Web", 65534: "--require-identity=false"} {
		cmd := exec.Command(testbed.Program, "diagnostics", "xds", "get", "--type", "clusters", "--node-id", "prod/web-1-a", "--ads-socket", s.ADSSocket)
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: user, Gid: user}}
		var out testbed.Output
		cmd.Stdout, cmd.Stderr = &out, &out
		err := errors.Join(s.Network.Start(cmd), cmd.Wait())
		if (err == nil) != (user == 0) || !strings.Contains(out.String(), want) {
			t.Errorf("xds get as user %d: %v, %s", user, err, &out)
		}
	}
	c = ConnectADSFrom(s, t, web, "prod/web-1-a")
	c.MustSubscribe(xds.Cluster)
	c.WaitCluster("prod/shop.Web")
	conn := testbed.DialUnixFrom(t, strayNetwork, filepath.Join(filepath.Dir(s.ADSSocket), "unknown.sock"), "127.0.0.1:15001")
	t.Cleanup(func() { conn.Close() })
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), "fingerpost-node", "prod/web-1-a"), testbed.Timeout)
	defer cancel()
	if err := conn.Invoke(ctx, "/shop.Web/Do", &reflectionv1.ServerReflectionRequest{}, &reflectionv1.ServerReflectionRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("unknown.sock: %v, want UNAUTHENTICATED", err)
	}
	rig.Until(t, testbed.Timeout, "only the authenticated client is connected", func() bool { return len(a.Proxies()) == 1 })
}

// Without CAP_NET_ADMIN the agent serves clients by node.id, and its status names the missing
// capability.
func TestAgentWithoutCapNetAdminIdentifiesClientsByNodeID(t *testing.T) {
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	s.Network = harness.NewNetwork(t)
	_, web := s.AddWiredPod(w, "prod", "web-1-a", "10.77.3.2", "shop.Web")
	cmd := exec.Command(testbed.Program, s.AgentArgs("--source", w.Write().Source())...)
	// Root in a user namespace has no capability over a network outside of it.
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: 0, Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: 0, Size: 1}},
	}
	a := s.StartAgentCommand(t, cmd).WaitReady()
	if state := a.Status().Parts["identity"]; !strings.Contains(state, "netns is off: CAP_NET_ADMIN is missing") {
		t.Errorf("identity is %s", state)
	}
	c := ConnectADSFrom(s, t, web, "prod/web-1-a")
	c.MustSubscribe(xds.Cluster)
	c.WaitCluster("prod/shop.Web")
	if p, err := a.IdentityOf("prod/web-1-a"); err != nil || p.Identity.Method != "none" || !strings.Contains(p.Identity.Reason, "CAP_NET_ADMIN is missing") {
		t.Errorf("%+v, %v", p, err)
	}
}
