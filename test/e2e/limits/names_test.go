//go:build integration

package limits_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// streamsOf returns when each of the agent's streams began.
func streamsOf(a *testbed.Agent) (began []time.Time) {
	for _, c := range a.Proxies() {
		began = append(began, c.Connected)
	}
	return began
}

// checkStreamsLast fails the test if one of the earlier streams has ended.
func checkStreamsLast(t *testing.T, a *testbed.Agent, earlier []time.Time) {
	t.Helper()
	if ended := endedStreams(a, earlier); len(ended) > 0 {
		t.Errorf("the streams from %v have ended", ended)
	}
}

func endedStreams(a *testbed.Agent, earlier []time.Time) []time.Time {
	current := streamsOf(a)
	return slices.DeleteFunc(slices.Clone(earlier), func(began time.Time) bool { return slices.ContainsFunc(current, began.Equal) })
}

// waitReaches waits until a call reaches the server.
func waitReaches(t *testing.T, conn *grpc.ClientConn, server string) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		if got, err := call(t, conn, cart); got != server {
			return fmt.Errorf("the call reached %q, want %s: %w", got, server, err)
		}
		return nil
	})
}

// checkRefused fails the test unless a call fails with the message of the limit requested-names.
func checkRefused(t *testing.T, conn *grpc.ClientConn) {
	t.Helper()
	_, err := call(t, conn, cart)
	if works, unexpected := worksUnless(budget.Requested, codes.ResourceExhausted, err); works || unexpected != nil {
		t.Errorf("a call to %s: %v", conn.Target(), err)
	}
}

// requestNames opens a stream that requests clusters like a sidecar, but has no cost for them. It returns once the stream
// has had a response for all names, which are for the Service cart.
func requestNames(t *testing.T, conn *grpc.ClientConn, id string, requests, namesPerRequest int) *testbed.ADSClient {
	metadata, err := structpb.NewStruct(object{resources.MetaClusters: "on-demand"})
	must(t, err)
	c := testbed.OpenADS(t, conn, client.Options{Delta: true, Node: &corev3.Node{Id: id, Metadata: metadata}})
	for r := range requests {
		names := repeat(namesPerRequest, func(i int) string { return fmt.Sprint("at/cart.prod:80/", cart, r, "x", i) })
		must(t, c.ChangeSubscription(xds.Cluster, names, nil))
	}
	const last = "an-invalid-name"
	c.WaitUntil(func() error {
		must(t, c.ChangeSubscription(xds.Cluster, []string{last}, nil))
		if !slices.ContainsFunc(c.ReceivedOf(xds.Cluster), func(r client.Response) bool { return slices.Contains(r.Removed, last) }) {
			return fmt.Errorf("no response for %s", last)
		}
		return nil
	})
	return c
}

func dialAgent(t *testing.T, n *testbed.Node) *grpc.ClientConn {
	conn, err := client.Dial(n.ADSSocket)
	must(t, err)
	return conn
}

func TestNamesOverTheLimitFailTheirCallsUntilThereIsRoom(t *testing.T) {
	n := newNode(t)
	n.addService("cart", 1, serve(t, "cart"))
	n.addService("ads", 1, serve(t, "ads"))
	n.addService("mail", 1, serve(t, "mail"))
	n.Apply()
	n.StartSidecar(t, "delta", "prod/web")
	old := []*grpc.ClientConn{n.DialAuthority("ads"), n.DialProxyless(t, "prod/batch", "ads:80")}
	for _, conn := range old {
		waitReaches(t, conn, "ads")
	}

	gateway := requestNames(t, dialAgent(t, n.Node), "prod/gateway", 1, 2*documented(budget.Requested))
	viaSidecar, proxyless := n.DialAuthority("mail"), n.DialProxyless(t, "prod/batch", "mail:80")
	checkRefused(t, viaSidecar)
	if _, err := call(t, proxyless, cart); status.Code(err) != codes.Unavailable { // grpc-go does not show the reason
		t.Errorf("a proxyless call: %v", err)
	}
	streams := streamsOf(n.Agent)
	n.Agent.WaitChecksFail(budget.ProblemCode, budget.Requested.Subject)
	if got := n.Agent.Metric("fingerpost_refused_names_total"); got == "0" {
		t.Error("no refusal was counted")
	}

	n.moveService("ads", serve(t, "moved"))
	for _, conn := range old {
		waitReaches(t, conn, "moved")
	}
	checkStreamsLast(t, n.Agent, streams)

	gateway.Stop()
	waitReaches(t, viaSidecar, "mail")
	waitReaches(t, proxyless, "mail")
}

func TestFloodOfNamesEndsNoStreamAndRedirectedCallsNameTheLimit(t *testing.T) {
	useSmallestLimits(t)
	n := testbed.NewRedirectNode(t)
	for i, name := range []string{"cart", "ads", "mail"} {
		pod := n.ServeAt(name+"-1-a", fmt.Sprint("10.99.0.", 10+i), cart)
		pod.Spec.NodeName = "n2" // undiscovered, so that any gRPC service can be requested
		n.AddService(name, []string{fmt.Sprint("10.96.0.", 10+i)}, pod)
	}
	web, other := n.NewCaller("web-1-a", "10.99.1.1"), n.NewCallerIn("other", "web-2-a", "10.99.1.2")
	a := n.StartRedirectingAgent("--collect-scope", "node")
	web.StartSidecar()
	ads := web.Dial("10.96.0.11:80", "ads")
	waitReaches(t, ads, "ads-1-a")
	_, before := testbed.MemoryOf(t, a.Process.Process.Pid)

	const requests, namesPerRequest = 100, 2000
	flood := requestNames(t, testbed.DialUnixFrom(t, web.Network, n.ADSSocket, "agent"), "prod/web-1-a", requests, namesPerRequest)
	streams := streamsOf(a)
	_, after := testbed.MemoryOf(t, a.Process.Process.Pid)
	t.Logf("the agent's peak has grown from %d to %d MiB; %s", before>>10, after>>10, usage(t, a, budget.Clients))
	if (after-before)<<10 > budget.MinMemory/2 {
		t.Error("that is more than half of its memory limit")
	}
	mail := web.Dial("10.96.0.12:80", "mail")
	checkRefused(t, mail)
	waitReaches(t, ads, "ads-1-a")
	other.StartSidecar()
	waitReaches(t, other.Dial("10.96.0.12:80", "mail.prod"), "mail-1-a")
	checkStreamsLast(t, a, streams)

	flood.Stop()
	waitReaches(t, mail, "mail-1-a")
}
