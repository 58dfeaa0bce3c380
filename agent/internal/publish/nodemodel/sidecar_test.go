//go:build integration

package nodemodel_test

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"maps"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// reconnectInterval is the time between a sidecar's connection attempts.
const reconnectInterval = 2 * time.Second

// subscriptions has the resources that decide about inbound calls, and about calls to the Services.
var subscriptions = []struct {
	kind  xds.Type
	names []string
}{
	{xds.Cluster, clusterNames()},
	{xds.Endpoint, clusterNames()},
	{xds.Secret, []string{"certificate", "trust"}},
	{xds.Route, []string{"inbound"}},
}

// sidecar stands in for Envoy. It keeps its last configuration while it has no stream.
type sidecar struct {
	t    *testing.T
	peer peer
	stop func()

	// mu guards the fields below.
	mu        sync.Mutex
	config    sidecarConfig
	clusters  map[string]*clusterv3.Cluster
	endpoints map[string]*endpointv3.ClusterLoadAssignment
	upstreams map[string]upstream // parsed from both
	versions  map[xds.Type]map[string]string
	err       error // why the last stream ended
}

type sidecarConfig struct {
	certificate, ca *x509.Certificate
	routes          []route
}

func startSidecar(t *testing.T, to *socket, from peer) *sidecar {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	s := &sidecar{t: t, peer: from, stop: func() { cancel(); running.Wait() }}
	s.versions = map[xds.Type]map[string]string{xds.Secret: {}, xds.Route: {}, xds.Cluster: {}, xds.Endpoint: {}}
	s.clusters, s.endpoints = map[string]*clusterv3.Cluster{}, map[string]*endpointv3.ClusterLoadAssignment{}
	s.upstreams = map[string]upstream{}
	running.Go(func() {
		for pause := time.Duration(0); notify.Sleep(ctx, pause); pause = reconnectInterval {
			err := s.stream(ctx, to)
			s.mu.Lock()
			s.err = err
			s.mu.Unlock()
		}
	})
	return s
}

func (s *sidecar) node() *corev3.Node {
	fields := map[string]*structpb.Value{}
	for key, value := range map[string]string{
		resources.MetaBootstrapVersion: strconv.Itoa(bootstrapversion.Latest),
		resources.MetaClusters:         "on-demand",
		resources.MetaRedirect:         "true",
		resources.MetaTLS:              s.peer.uid,
	} {
		fields[key] = structpb.NewStringValue(value)
	}
	id := s.peer.namespace + "/" + s.peer.name
	return &corev3.Node{Id: id, UserAgentName: "envoy", Metadata: &structpb.Struct{Fields: fields}}
}

// stream follows one delta ADS stream until it ends.
func (s *sidecar) stream(ctx context.Context, to *socket) error {
	pipe, err := to.dial(s.peer)
	if err != nil {
		return err
	}
	defer pipe.Close()
	conn, err := grpc.NewClient("passthrough:///agent",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return pipe, nil }))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+s.peer.uid)
	stream, err := discovery.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(ctx)
	if err != nil {
		return err
	}
	// If a Send fails, Recv returns the reason.
	for _, sub := range subscriptions {
		s.mu.Lock()
		held := maps.Clone(s.versions[sub.kind])
		s.mu.Unlock()
		_ = stream.Send(&discovery.DeltaDiscoveryRequest{
			Node:                    s.node(),
			TypeUrl:                 sub.kind.URL(),
			ResourceNamesSubscribe:  sub.names,
			InitialResourceVersions: held,
		})
	}
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if err := s.apply(response); err != nil {
			s.t.Errorf("%s rejects its configuration: %v", s.peer.name, err)
		}
		_ = stream.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: response.GetTypeUrl(), ResponseNonce: response.GetNonce()})
	}
}

// apply removes only clusters, because Envoy keeps other resources that are in use.
func (s *sidecar) apply(response *discovery.DeltaDiscoveryResponse) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	kind, _ := xds.TypeOf(response.GetTypeUrl())
	for _, r := range response.GetResources() {
		message, err := r.GetResource().UnmarshalNew()
		switch m := message.(type) {
		case *clusterv3.Cluster:
			s.clusters[r.GetName()] = m
		case *endpointv3.ClusterLoadAssignment:
			s.endpoints[r.GetName()] = m
		case *routev3.RouteConfiguration:
			s.config.routes, err = parseRoutes(m)
		case *tlsv3.Secret:
			if own := m.GetTlsCertificate(); own != nil {
				s.config.certificate, err = parseCertificate(own.GetCertificateChain())
			} else {
				s.config.ca, err = parseCertificate(m.GetValidationContext().GetTrustedCa())
			}
		}
		if err != nil {
			return err
		}
		s.versions[kind][r.GetName()] = r.GetVersion()
		s.upstreams[r.GetName()] = parseUpstream(s.clusters[r.GetName()], s.endpoints[r.GetName()])
	}
	if kind == xds.Cluster {
		for _, name := range response.GetRemovedResources() {
			delete(s.clusters, name)
			delete(s.upstreams, name)
			delete(s.versions[kind], name)
		}
	}
	return nil
}

func (s *sidecar) upstream(cluster string) upstream {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.upstreams[cluster]
}

func parseCertificate(source *corev3.DataSource) (*x509.Certificate, error) {
	block, _ := pem.Decode([]byte(source.GetInlineString()))
	if block == nil {
		return nil, errors.New("the secret has no certificate")
	}
	return x509.ParseCertificate(block.Bytes)
}

func (s *sidecar) current() sidecarConfig {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.config
}

func (s *sidecar) lastError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// isReady reports whether the sidecar passes its startup probe.
func (s *sidecar) isReady() bool { return s.current().isComplete() }

func (c sidecarConfig) isComplete() bool {
	return c.certificate != nil && c.ca != nil && c.routes != nil
}

// trusts compares names instead of verifying the signature, which would take most of the test's time.
func (c sidecarConfig) trusts(peer *x509.Certificate) bool {
	return peer.Issuer.CommonName == c.ca.Subject.CommonName && time.Now().Before(peer.NotAfter)
}

type outcome string

const (
	succeeded       outcome = "succeeded"
	denied          outcome = "denied"
	noRoute         outcome = "no route"
	handshakeFailed outcome = "the handshake failed"
)

// receive returns what happens to a call from another sidecar.
func (s *sidecar) receive(from *sidecar, c call) outcome {
	server, client := s.current(), from.current()
	if !server.isComplete() || !client.isComplete() ||
		!server.trusts(client.certificate) || !client.trusts(server.certificate) {
		return handshakeFailed
	}
	r := request{t: s.t, call: c, serverName: mtls.ServerName(s.peer.uid, uint16(c.port)), caller: client.certificate}
	return r.send(server.routes)
}
