package resources

import (
	"net/netip"

	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources/internal/envoy"
)

// SidecarTLS is what one sidecar with TLS has for itself.
type SidecarTLS struct {
	Pod   *nodecache.Pod
	Rules authz.Rules // the policies that target the pod
	// FewStats is that of the sidecar's [Client].
	FewStats bool
	// Chain and Key are the certificate, Bundle the CAs, all in PEM. Without them the sidecar keeps what it has, or waits.
	Chain, Key, Bundle []byte
	// Version is that of the certificate's secret.
	Version string
}

// Resources returns the resources in a scope, which no other client may see.
func (s *SidecarTLS) Resources(scope xds.Scope) (all []*xds.Resource, err error) {
	add := func(t xds.Type, name string, m proto.Message) {
		r, invalid := xds.NewResource(xds.ID{Type: t, Name: name, Scope: scope}, m)
		switch {
		case invalid != nil:
			err = invalid
		case name == envoy.CertificateSecret:
			all = append(all, r.WithVersion(s.Version))
		default:
			all = append(all, r)
		}
	}
	add(xds.Cluster, envoy.Inbound, envoy.InboundCluster(s.Pod.Policy))
	add(xds.Listener, envoy.NoTLS, envoy.NoTLSListener())
	for _, addr := range append([]netip.Addr{s.Pod.Addr}, s.Pod.More...) {
		l := envoy.InboundListener(addr.Is6(), s.FewStats)
		add(xds.Listener, l.GetName(), l)
	}
	add(xds.Route, envoy.Inbound, envoy.InboundTable(s.Rules))
	if s.Chain != nil {
		add(xds.Secret, envoy.CertificateSecret, envoy.Certificate(s.Chain, s.Key))
	}
	if s.Bundle != nil {
		add(xds.Secret, envoy.TrustSecret, envoy.Trust(s.Bundle))
	}
	return all, err
}
