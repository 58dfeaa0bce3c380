package bootstrap_test

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// withoutEndpoints is a stream that loses its EDS responses.
type withoutEndpoints struct{ grpc.ServerStream }

func (s withoutEndpoints) SendMsg(m any) error {
	if m.(interface{ GetTypeUrl() string }).GetTypeUrl() == xds.Endpoint.URL() {
		return nil
	}
	return s.ServerStream.SendMsg(m)
}

// Envoy pauses CDS while a cluster warms, and the clusters of redirected calls have no timeout for that.
func TestWarmingEndsIfTheNextAgentLacksTheEndpoints(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "ads.sock")
	serve := func(opts ...grpc.ServerOption) (*ads.Server, func()) {
		l, err := net.Listen("unix", socket)
		if err != nil {
			t.Fatal(err)
		}
		s := ads.New(ads.Options{})
		s.SetReady()
		g := ads.NewGRPCServer(s, opts...)
		go func() { _ = g.Serve(l) }()
		t.Cleanup(g.Stop)
		return s, g.Stop
	}
	publish := func(s *ads.Server, text string) {
		var c clusterv3.Cluster
		if err := protojson.Unmarshal([]byte(text), &c); err != nil {
			t.Fatal(err)
		}
		r, err := xds.NewResource(xds.ID{Type: xds.Cluster, Name: c.GetName()}, &c)
		if err != nil {
			t.Fatal(err)
		}
		s.Publish(xds.Update{Set: []*xds.Resource{r}})
	}
	first, stop := serve(grpc.StreamInterceptor(func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, h grpc.StreamHandler) error {
		return h(srv, withoutEndpoints{s})
	}))
	conf, err := bootstrap.Envoy(bootstrap.Options{NodeID: "prod/web", ADSSocket: socket, Redirect: true})
	if err != nil {
		t.Fatal(err)
	}
	e := rig.StartEnvoy(t, string(conf), rig.EnvoyOptions{})
	e.WaitReady(t, time.Minute)
	waitCluster := func(state, name string) {
		t.Helper()
		e.WaitFor(t, time.Minute, func() error {
			if dump := e.Admin(t, "/config_dump?resource=dynamic_"+state+"_clusters"); !strings.Contains(dump, name) {
				return fmt.Errorf("cluster %s is not %s: %s", name, state, dump)
			}
			return nil
		})
	}
	publish(first, `{"name": "deleted", "type": "EDS",
		"eds_cluster_config": {"eds_config": {"ads": {}, "initial_fetch_timeout": "0s"}}}`)
	waitCluster("warming", "deleted")
	stop()
	next, _ := serve()
	publish(next, `{"name": "later"}`)
	waitCluster("active", "later")
}
