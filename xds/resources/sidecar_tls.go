package resources

import (
	"net/netip"
	"slices"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
)

// SidecarTLS holds the inputs for the resources that are private to one mTLS sidecar.
type SidecarTLS struct {
	Pod   *nodecache.Pod
	Rules authz.Rules // the authorization policies that target the pod
	// TunnelPorts is the result of [TunnelPorts].
	TunnelPorts []TunnelPort
	// LimitedPorts is the result of [LimitedPorts].
	LimitedPorts []uint16
	// StreamLimit is the pod's [nodecache.Owner.StreamLimit].
	StreamLimit uint8
	// FewStats is the sidecar's [Client.FewStats].
	FewStats bool
	// CounterLog is the sidecar's [Client.CounterLog].
	CounterLog bool
	// Chain, Key and Bundle are the PEM-encoded certificate chain, private key and trust bundle. If they are nil, the
	// sidecar keeps its current secrets or waits for them.
	Chain, Key, Bundle []byte
	// Version is the version of the certificate secret.
	Version string
}

// Resources returns the sidecar's resources in the given scope, which must not be visible to any other client.
func (s *SidecarTLS) Resources(scope xds.Scope) (all []*xds.Resource, err error) {
	add := func(t xds.Type, name string, m proto.Message) {
		r, invalid := xds.NewResource(xds.ID{Type: t, Name: name, Scope: scope}, m)
		switch {
		case invalid != nil:
			err = invalid
		case t == xds.Listener:
			all = append(all, r.KeptWhile(xds.KeepRule{}))
		case name == envoy.CertificateSecret:
			all = append(all, r.WithVersion(s.Version))
		default:
			all = append(all, r)
		}
	}
	clusters := []*clusterv3.Cluster{
		envoy.InboundCluster(s.Pod.Policy, s.StreamLimit),
		envoy.InboundTunnelCluster(),
		envoy.IdentityCluster(),
	}
	noTLS := envoy.NoTLSListener()
	// A sidecar that rejects all other listeners must still have a route table to wait for; see [InboundListeners].
	add(xds.Route, envoy.NoTLS, envoy.ExtractRoutes(noTLS))
	add(xds.Listener, envoy.NoTLS, noTLS)
	o := envoy.ListenerOptions{FewStats: s.FewStats, CounterLog: s.CounterLog}
	addrs := append([]netip.Addr{s.Pod.Addr}, s.Pod.More...)
	for _, addr := range addrs {
		l := envoy.InboundListener(addr.Is6(), o)
		add(xds.Listener, l.GetName(), l)
	}
	var tunnels []authz.Call
	for _, port := range s.TunnelPorts {
		tunnels = append(tunnels, TunnelTo(s.Pod, port))
	}
	add(xds.Extension, envoy.InboundRules, envoy.TunnelRules(s.Rules, tunnels, addrs))
	listeners, hops := envoy.IdentityHops()
	for _, l := range listeners {
		add(xds.Listener, l.GetName(), l)
	}
	for _, c := range hops {
		add(xds.Cluster, c.GetName(), c)
	}
	ports := append(identityPorts(s.Pod), s.LimitedPorts...)
	for _, port := range s.TunnelPorts {
		ports = append(ports, port.Port)
	}
	ports = slices.Compact(slices.Sorted(slices.Values(ports)))
	table := envoy.InboundTable(s.Rules, tunnels)
	envoy.SetRateLimits(table, s.Pod.RateLimits)
	for _, c := range append(clusters, envoy.AddDualStackRoutes(table, clusters, addrs, ports)...) {
		add(xds.Cluster, c.GetName(), c)
	}
	add(xds.Route, envoy.Inbound, table)
	if s.Chain != nil {
		add(xds.Secret, envoy.CertificateSecret, envoy.Certificate(s.Chain, s.Key))
	}
	if s.Bundle != nil {
		add(xds.Secret, envoy.TrustSecret, envoy.Trust(s.Bundle))
	}
	return all, err
}

// InboundRoutes is the name of the route table that holds a pod's authorization rules.
const InboundRoutes = envoy.Inbound

// InboundListeners returns the names of the listeners for mTLS connections. A new sidecar gets no route tables until it
// has accepted these listeners, so it does not become ready without them.
func InboundListeners() []string { return []string{envoy.Inbound, envoy.Inbound6} }

// TunnelPort is a port to which a pod's sidecar accepts tunnels.
type TunnelPort = endpoints.TunnelPort

// TunnelPorts returns the ports to which the pod with the UID accepts tunnels, sorted. They change with the pod's owner.
func TunnelPorts(dir *nodecache.Directory, uid string) []TunnelPort {
	pod, ok := dir.AnyPodView(uid)
	if !ok {
		return nil
	}
	return endpoints.TunnelPorts(dir.Owner(pod.Owner), pod)
}

// TunnelTo describes a tunnel to a pod's port for [authz.Rules.Decide], except for its caller.
func TunnelTo(pod *nodecache.Pod, port TunnelPort) authz.Call {
	return authz.Call{Port: port.Port, Tunnel: true, GRPCPort: port.GRPC, Permissive: !pod.RequiresTLS()}
}

// InboundPorts is like [TunnelPorts], but includes the ports that accept only requests.
func InboundPorts(dir *nodecache.Directory, uid string) []TunnelPort {
	pod, ok := dir.AnyPodView(uid)
	if !ok {
		return nil
	}
	return endpoints.InboundPorts(dir.Owner(pod.Owner), pod)
}

// LimitedPorts returns the ports on which the pod with the UID refuses tunnels because of its rate limits, sorted.
func LimitedPorts(dir *nodecache.Directory, uid string) []uint16 {
	pod, ok := dir.AnyPodView(uid)
	if !ok || len(pod.RateLimits) == 0 {
		return nil
	}
	o := dir.Owner(pod.Owner)
	return slices.DeleteFunc(pod.InboundPorts(), func(port uint16) bool { return !endpoints.IsLimited(o, pod, port) })
}

// identityPorts returns the ports of a pod that accept requests, but no tunnels.
func identityPorts(pod *nodecache.Pod) (ports []uint16) {
	for _, port := range (nodecache.PodView{Pod: pod}).InboundPorts() {
		if pod.RefusesTunnels(port) {
			ports = append(ports, port)
		}
	}
	return ports
}
