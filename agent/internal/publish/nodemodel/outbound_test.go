//go:build integration

package nodemodel_test

import (
	"fmt"
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

// upstream is where a sidecar can send the calls to a Service. Failures can lead a call to an endpoint of any priority.
type upstream struct {
	encrypted map[string]string // the verified server name, by IP address
	plaintext []string          // IP addresses
	// followsErrors is set if an application's status can cause a retry or an ejection.
	followsErrors bool
}

// parseUpstream accepts nil for missing resources.
func parseUpstream(c *clusterv3.Cluster, assignment *endpointv3.ClusterLoadAssignment) upstream {
	u := upstream{
		encrypted:     map[string]string{},
		followsErrors: c.GetOutlierDetection().GetEnforcingConsecutiveGatewayFailure().GetValue() > 0,
	}
	for _, packed := range c.GetTypedExtensionProtocolOptions() {
		var options upstreamv3.HttpProtocolOptions
		if packed.UnmarshalTo(&options) == nil && strings.Contains(options.GetRetryPolicy().GetRetryOn(), "unavailable") {
			u.followsErrors = true
		}
	}
	if c.GetType() != clusterv3.Cluster_EDS {
		assignment = c.GetLoadAssignment()
	}
	for _, group := range assignment.GetEndpoints() {
		for _, e := range group.GetLbEndpoints() {
			switch ip := e.GetEndpoint().GetAddress().GetSocketAddress().GetAddress(); {
			case ip == "": // a Unix socket of the sidecar or the agent
			case verifiesServer(c, e):
				u.encrypted[ip] = e.GetEndpoint().GetHostname()
			default:
				u.plaintext = append(u.plaintext, ip)
			}
		}
	}
	return u
}

// verifiesServer reports whether Envoy connects to an endpoint with TLS, and verifies its host name.
func verifiesServer(c *clusterv3.Cluster, e *endpointv3.LbEndpoint) bool {
	for _, m := range c.GetTransportSocketMatches() {
		if proto.Equal(m.GetMatch(), e.GetMetadata().GetFilterMetadata()["envoy.transport_socket_match"]) {
			var tls tlsv3.UpstreamTlsContext
			err := m.GetTransportSocket().GetTypedConfig().UnmarshalTo(&tls)
			return err == nil && tls.GetAutoHostSni() && tls.GetAutoSniSanValidation()
		}
	}
	return false
}

// checkOutbound checks where the calls of a pod's running application can go.
func (w *world) checkOutbound(from *pod) error {
	s := from.sandbox
	isStrict := !s.intents.maySendPlaintext()
	if isStrict && s.startedStrict && !w.kernel.alwaysRedirects(s.network) {
		return fmt.Errorf("connections of strict pod %s can bypass its sidecar", from)
	}
	if s.sidecar == nil {
		return nil
	}
	for _, to := range services {
		u := s.sidecar.upstream(to.cluster())
		fallsBack := slices.Contains(u.plaintext, to.clusterIP)
		switch {
		case isStrict && len(u.plaintext) > 0:
			return fmt.Errorf("strict pod %s can call Service %s in plaintext: %+v", from, to.name, u)
		case len(u.encrypted) == 0:
		case fallsBack && u.followsErrors:
			return fmt.Errorf("application errors can move the calls of %s to plaintext: %+v", from, u)
		case fallsBack:
			w.seen[fallbackKept]++
		case isStrict:
			w.seen[strictCallEncrypted]++
		case u.followsErrors:
			w.seen[retriesEncrypted]++
		}
		if err := w.checkServers(from, to, u); err != nil {
			return err
		}
	}
	return nil
}

// checkServers checks that a settled caller uses mTLS to each settled pod of a Service.
func (w *world) checkServers(from *pod, to service, u upstream) error {
	for _, p := range w.podsWhere(to.selects) {
		if !from.sandbox.isDetermined() || !p.hasSidecar || !isLiveAndRunning(p) ||
			!p.sandbox.isDetermined() || !p.sandbox.ownsAddress.isSettled() {
			continue
		}
		if u.encrypted[p.reported.String()] != mtls.ServerName(p.uid, grpcPort) {
			return fmt.Errorf("%s does not call %s with mTLS: %+v", from, p, u)
		}
		if !p.sandbox.intents.mayAnswerPlaintext() && slices.Contains(u.plaintext, to.clusterIP) {
			return fmt.Errorf("%s can fall back to plaintext, although %s refuses it: %+v", from, p, u)
		}
	}
	return nil
}
