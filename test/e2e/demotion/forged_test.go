//go:build integration

package demotion_test

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	entryv3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds/client"
)

// forge sends reports for the node id, in which the first pod fails all calls to each cluster and the others none.
func forge(t *testing.T, socket, id string, pods []*corev1.Pod, clusters ...string) {
	t.Helper()
	var entries []*entryv3.HTTPAccessLogEntry
	for i := range 20 * len(pods) {
		code := "0"
		if i%len(pods) == 0 {
			code = "14"
		}
		for _, cluster := range clusters {
			entries = append(entries, &entryv3.HTTPAccessLogEntry{
				CommonProperties: &entryv3.AccessLogCommon{
					StartTime: timestamppb.Now(), Duration: durationpb.New(time.Millisecond), UpstreamCluster: cluster,
					UpstreamRemoteAddress: &corev3.Address{Address: &corev3.Address_SocketAddress{
						SocketAddress: &corev3.SocketAddress{Address: pods[i%len(pods)].Status.PodIP},
					}},
				},
				Request: &entryv3.HTTPRequestProperties{
					Path: "/" + cart + "/Say", RequestHeaders: map[string]string{"content-type": "application/grpc"},
				},
				Response: &entryv3.HTTPResponseProperties{
					ResponseCode: wrapperspb.UInt32(200), ResponseTrailers: map[string]string{"grpc-status": code},
				},
			})
		}
	}
	conn := testbed.Dial(t, "unix://"+socket)
	defer conn.Close()
	stream, err := accesslogv3.NewAccessLogServiceClient(conn).StreamAccessLogs(testbed.WithTimeout(t))
	if err == nil {
		err = stream.Send(&accesslogv3.StreamAccessLogsMessage{
			Identifier: &accesslogv3.StreamAccessLogsMessage_Identifier{Node: &corev3.Node{Id: id}},
			LogEntries: &accesslogv3.StreamAccessLogsMessage_HttpLogs{
				HttpLogs: &accesslogv3.StreamAccessLogsMessage_HTTPAccessLogEntries{LogEntry: entries},
			},
		})
	}
	if err == nil {
		_, err = stream.CloseAndRecv()
	}
	if err != nil {
		t.Fatal(err)
	}
}

var forgedClusters = []string{"at/cart.prod/" + cart, "prod/" + cart, "backend/prod/cart/80"}

func TestForgedReportsChangeNothingForAnotherNamespace(t *testing.T) {
	n, _ := newCart(t)
	n.SetRoute("GRPCRoute", "prod", "cart", "cart", "  - backendRefs: [{name: cart, port: 80}]")
	n.Apply()
	victim := testbed.ConnectADS(t, n.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/web-1-a"}})
	clusters := []string{"prod/" + cart, "backend/prod/cart/80", "at/cart.prod:80/" + cart}
	victim.SubscribeAll(clusters...)
	for _, cluster := range clusters {
		victim.WaitUntil(func() error {
			if _, ok := victim.Versions()["eds "+cluster]; !ok {
				return fmt.Errorf("no endpoints for %s in %v", cluster, victim.Versions())
			}
			return nil
		})
	}
	before := victim.Versions()
	harness.Eventually(t, timeout, func() error {
		forge(t, n.ADSSocket, "other/shop-1-b", n.Pods[:3], forgedClusters...)
		if got, want := demotions(t, n.Agent), []string{"other: cart-1-a failing"}; !reflect.DeepEqual(got, want) {
			return fmt.Errorf("demotions are %q, want %q", got, want)
		}
		return nil
	})
	// A new stream gets the current resources, so there is no update to wait for.
	fresh := testbed.ConnectADS(t, n.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/web-1-a"}})
	fresh.SubscribeAll(clusters...)
	fresh.WaitUntil(func() error {
		if got := fresh.Versions(); !reflect.DeepEqual(got, before) {
			return fmt.Errorf("the resources of prod were %v, and are %v", before, got)
		}
		return nil
	})
}

// With --identity, a client cannot speak for another namespace by claiming to be one of its pods.
func TestUnauthenticatedReportsAreIgnoredWithIdentity(t *testing.T) {
	n, _ := newCart(t)
	n.Apply()
	strict := testbed.NewNode(t)
	agent := strict.StartAgent(t, "--source", n.Source(), "--identity").WaitReady()
	rounds := 0
	harness.Eventually(t, timeout, func() error {
		for _, socket := range []string{strict.ADSSocket, n.ADSSocket} {
			forge(t, socket, "prod/web-1-a", n.Pods[:3], forgedClusters[0])
		}
		if len(demotions(t, n.Agent)) > 0 {
			rounds++
		}
		if rounds < 20 {
			return fmt.Errorf("the agent without --identity has demoted a pod for %d rounds", rounds)
		}
		return nil
	})
	if got := demotions(t, agent); got != nil {
		t.Errorf("demotions are %q", got)
	}
}
