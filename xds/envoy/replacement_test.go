//go:build integration

package envoy

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/internal/priorities"
)

// dynamicBootstrap takes the API type, a listener and the ADS socket.
const dynamicBootstrap = `{
  "node": {"id": "prod/web", "cluster": "web"},
  "cluster_manager": {"enable_deferred_cluster_creation": true},
  "dynamic_resources": {
    "cds_config": {"ads": {}, "initial_fetch_timeout": "0s"},
    "ads_config": {"api_type": %q, "grpc_services": [{"envoy_grpc": {
      "cluster_name": "ads",
      "retry_policy": {"retry_back_off": {"base_interval": "0.02s"}}
    }}]}
  },
  "static_resources": {"listeners": [%s], "clusters": [%s, {
    "name": "ads",
    "http2_protocol_options": {},
    "load_assignment": {
      "cluster_name": "ads",
      "endpoints": [{"lb_endpoints": [{"endpoint": {"address": {"pipe": {"path": %q}}}}]}]
    }
  }]}
}`

func cartUpdate(t *testing.T, c *clusterv3.Cluster, localities ...*endpointv3.LocalityLbEndpoints) (u xds.Update) {
	cla := &endpointv3.ClusterLoadAssignment{ClusterName: "cart", Endpoints: localities}
	for kind, m := range map[xds.Type]proto.Message{xds.Cluster: c, xds.Endpoint: cla} {
		r, err := xds.NewResource(xds.ID{Type: kind, Name: "cart"}, m)
		check(t, err)
		u.Set = append(u.Set, r)
	}
	return u
}

// anySecrets returns secrets that let an mTLS cluster finish warming.
func anySecrets(t *testing.T) (secrets []*xds.Resource) {
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	der, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	check(t, err)
	key := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
	for name, m := range map[string]proto.Message{CertificateSecret: Certificate(chain, key), TrustSecret: Trust(chain)} {
		r, err := xds.NewResource(xds.ID{Type: xds.Secret, Name: name}, m)
		check(t, err)
		secrets = append(secrets, r)
	}
	return secrets
}

// withoutEndpoints is a stream that loses its EDS responses.
type withoutEndpoints struct{ grpc.ServerStream }

func (s withoutEndpoints) SendMsg(m any) error {
	if m.(interface{ GetTypeUrl() string }).GetTypeUrl() == xds.Endpoint.URL() {
		return nil
	}
	return s.ServerStream.SendMsg(m)
}

// interruptUpdate runs an agent that exits between a cluster and its endpoints.
func interruptUpdate(t *testing.T, e *rig.Envoy, socket string, u xds.Update) {
	_, stop := serveADS(t, socket, u, grpc.StreamInterceptor(
		func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
			return handle(srv, withoutEndpoints{s})
		}))
	defer stop()
	e.WaitFor(t, time.Minute, func() error {
		if n, _ := e.Stat("cluster_manager.warming_clusters"); n != 1 {
			return fmt.Errorf("%d clusters are warming, want 1", n)
		}
		return nil
	})
}

func serveADS(t *testing.T, socket string, u xds.Update, opts ...grpc.ServerOption) (s *ads.Server, stop func()) {
	l, err := net.Listen("unix", socket)
	check(t, err)
	s = ads.New(ads.Options{})
	s.Publish(xds.Update{Set: anySecrets(t)})
	s.Publish(u)
	s.SetReady()
	g := ads.NewGRPCServer(s, opts...)
	go func() { _ = g.Serve(l) }()
	t.Cleanup(g.Stop)
	return s, g.Stop
}

// The third attempt of a call waits in a priority that the next cluster lacks, and the fourth reuses that priority.
func TestRetrySurvivesTheReplacementOfItsCluster(t *testing.T) {
	const delta, sotw, last = "DELTA_GRPC", "GRPC", priorities.Max - 1
	ref, client := clustername.Ref{Name: "cart", GRPC: "shop.Cart"}, endpoints.Client{TLS: endpoints.Permissive}
	with := func(p nodecache.Policy) *clusterv3.Cluster {
		return Cluster(&endpoints.Plan{Ref: ref, Settings: endpoints.Settings{Policy: &p}}, client)
	}
	port := servingPod(t, func(http.ResponseWriter, *http.Request) {})
	server := endpoints.At(netip.MustParseAddrPort(fmt.Sprint("127.0.0.1:", port)))
	named := server
	named.Host = "localhost"
	dns := endpoints.Planner{}.Plan(&endpoints.Cluster{Ref: ref, Endpoints: []endpoints.Endpoint{named}}, client)
	dir := t.TempDir()
	for name, c := range map[string]struct {
		next           *clusterv3.Cluster
		api            string
		priority       uint32
		restart, empty bool
		interrupt      bool
	}{
		"least request":    {next: with(nodecache.Policy{}), api: delta, priority: last},
		"round robin":      {next: with(nodecache.Policy{RoundRobin: true}), api: delta, priority: 1},
		"hash":             {next: with(nodecache.Policy{HashKey: "user"}), api: delta, priority: last},
		"SotW":             {next: with(nodecache.Policy{SlowStart: time.Minute}), api: sotw, priority: 4},
		"restart":          {next: with(nodecache.Policy{}), api: delta, priority: 1, restart: true, empty: true},
		"SotW restart":     {next: with(nodecache.Policy{}), api: sotw, priority: last, restart: true},
		"interrupted":      {next: with(nodecache.Policy{}), api: delta, priority: last, restart: true, interrupt: true},
		"SotW interrupted": {next: with(nodecache.Policy{}), api: sotw, priority: last, restart: true, interrupt: true},
		"DNS":              {next: Cluster(&dns, client), api: delta, priority: last},
		"refusing":         {next: refusingCluster(ref, server, client), api: delta, priority: last},
		"placeholder": {
			next: UnreadyCluster("cart", "prod/web", filepath.Join(dir, "none"), Unready{Fallback: server}, client),
			api:  delta, priority: last,
		},
	} {
		t.Run(name, func(t *testing.T) {
			held, release := make(chan struct{}, 8), make(chan struct{})
			far := podsAt("far", 1, servingPod(t, func(w http.ResponseWriter, r *http.Request) {
				held <- struct{}{}
				select {
				case <-release:
				case <-r.Context().Done():
				}
				w.Header().Set(RetryHeader, "1")
				w.WriteHeader(http.StatusServiceUnavailable)
			}))
			far.Priority = c.priority
			near, socket := podsAt("", 1, refusingPod(t, &atomic.Int64{})), filepath.Join(dir, "ads")
			agent, stop := serveADS(t, socket, cartUpdate(t, with(nodecache.Policy{ConnectTimeout: time.Minute}), near, far))
			l, call := cartListener(t)
			config := fmt.Sprintf(dynamicBootstrap, c.api, protojson.Format(l), protojson.Format(loaderCluster(t)), socket)
			e := rig.StartEnvoy(t, config, rig.EnvoyOptions{})
			e.WaitReady(t, time.Minute)
			ended := make(chan error, 1)
			go func() { ended <- call("/") }()
			select {
			case <-held:
			case err := <-ended:
				t.Fatalf("the call ended before its third attempt: %v", err)
			}

			c.next.AltStatName = "replacement"
			next := cartUpdate(t, c.next, podsAt("", 1, port))
			if c.empty {
				next = cartUpdate(t, c.next)
			}
			if c.restart {
				stop()
				if c.interrupt {
					interruptUpdate(t, e, socket, next)
				}
				agent, _ = serveADS(t, socket, next)
			} else {
				agent.Publish(next)
			}
			e.WaitFor(t, time.Minute, func() error {
				if text := e.Admin(t, "/clusters"); !strings.Contains(text, "::replacement") || strings.Contains(text, "padding") {
					return fmt.Errorf("want the new cluster without padding, got %s", text)
				}
				return nil
			})
			close(release)
			t.Log("result of the pending call:", <-ended) // a retry in an empty priority fails
			agent.Publish(cartUpdate(t, c.next, podsAt("", 1, port)))
			e.WaitFor(t, time.Minute, func() error { return call("/") })
		})
	}
}

func podsAt(zone string, weight uint32, ports ...int) *endpointv3.LocalityLbEndpoints {
	l := &endpointv3.LocalityLbEndpoints{Locality: &corev3.Locality{Zone: zone}, LoadBalancingWeight: number(weight)}
	for _, port := range ports {
		pod := staticAssignment("", tcpAddress("127.0.0.1", uint16(port)))
		l.LbEndpoints = append(l.LbEndpoints, pod.GetEndpoints()[0].GetLbEndpoints()...)
	}
	return l
}
