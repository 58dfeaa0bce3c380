package envoy

import (
	"net/http"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	upstreamv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// The names of a sidecar's secrets.
const (
	CertificateSecret = "certificate"
	TrustSecret       = "trust"
)

func secret(name string) *tlsv3.SdsSecretConfig {
	return &tlsv3.SdsSecretConfig{Name: name, SdsConfig: overADS(0)}
}

func commonTLS() *tlsv3.CommonTlsContext {
	return &tlsv3.CommonTlsContext{
		// The default maximum for clients is TLS 1.2.
		TlsParams: &tlsv3.TlsParameters{
			TlsMinimumProtocolVersion: tlsv3.TlsParameters_TLSv1_3, TlsMaximumProtocolVersion: tlsv3.TlsParameters_TLSv1_3,
		},
		TlsCertificateSdsSecretConfigs: []*tlsv3.SdsSecretConfig{secret(CertificateSecret)},
		ValidationContextType:          &tlsv3.CommonTlsContext_ValidationContextSdsSecretConfig{ValidationContextSdsSecretConfig: secret(TrustSecret)},
	}
}

func tlsSocket(context proto.Message) *corev3.TransportSocket {
	return &corev3.TransportSocket{Name: "envoy.transport_sockets.tls", ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: pack(context)}}
}

// serverTLS accepts only pod certificates, because the same CA also signs for agents and the controller. Session
// resumption is disabled, because it skips certificate verification.
func serverTLS(protocols ...string) *corev3.TransportSocket {
	common := commonTLS()
	common.AlpnProtocols = protocols
	common.ValidationContextType = &tlsv3.CommonTlsContext_CombinedValidationContext{
		CombinedValidationContext: &tlsv3.CommonTlsContext_CombinedCertificateValidationContext{
			ValidationContextSdsSecretConfig: secret(TrustSecret),
			DefaultValidationContext: &tlsv3.CertificateValidationContext{MatchTypedSubjectAltNames: []*tlsv3.SubjectAltNameMatcher{{
				SanType: tlsv3.SubjectAltNameMatcher_URI,
				Matcher: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: mtls.URIPrefix}},
			}}},
		},
	}
	return tlsSocket(&tlsv3.DownstreamTlsContext{
		CommonTlsContext:                 common,
		RequireClientCertificate:         wrapperspb.Bool(true),
		SessionTicketKeysType:            &tlsv3.DownstreamTlsContext_DisableStatelessSessionResumption{DisableStatelessSessionResumption: true},
		DisableStatefulSessionResumption: true,
	})
}

// Certificate returns the secret that holds a sidecar's PEM-encoded certificate chain and key.
func Certificate(chain, key []byte) *tlsv3.Secret {
	return &tlsv3.Secret{Name: CertificateSecret, Type: &tlsv3.Secret_TlsCertificate{
		TlsCertificate: &tlsv3.TlsCertificate{CertificateChain: inline(string(chain)), PrivateKey: inline(string(key))},
	}}
}

// Trust returns the secret that holds a sidecar's PEM-encoded trust bundle.
func Trust(bundle []byte) *tlsv3.Secret {
	return &tlsv3.Secret{Name: TrustSecret, Type: &tlsv3.Secret_ValidationContext{
		ValidationContext: &tlsv3.CertificateValidationContext{TrustedCa: inline(string(bundle))},
	}}
}

func inline(text string) *corev3.DataSource {
	return &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: text}}
}

// tlsMatch returns the metadata that marks mTLS endpoints.
func tlsMatch() *structpb.Struct {
	return &structpb.Struct{Fields: map[string]*structpb.Value{"tls": structpb.NewBoolValue(true)}}
}

// callByTLS points an endpoint at its pod's sidecar. Envoy uses the hostname as the SNI and verifies the pod's
// certificate against it.
func callByTLS(lb *endpointv3.LbEndpoint, e endpoints.Endpoint) {
	lb.GetEndpoint().Address = tcpAddress(e.Addr.Addr().String(), mtls.Port)
	lb.GetEndpoint().Hostname = mtls.ServerName(e.Pod.UID, e.Addr.Port())
	metadata := lb.GetMetadata().GetFilterMetadata()
	metadata["envoy.transport_socket_match"] = tlsMatch()
	owner := metadata[callstats.EndpointMetadata].GetFields()
	owner[callstats.EndpointOwner] = structpb.NewStringValue(owner[callstats.EndpointOwner].GetStringValue() + callstats.EncryptedSuffix)
}

// callerTLS returns the transport socket for the endpoints of [callByTLS].
func callerTLS(alpn ...string) []*clusterv3.Cluster_TransportSocketMatch {
	common := commonTLS()
	common.AlpnProtocols = alpn
	socket := tlsSocket(&tlsv3.UpstreamTlsContext{
		CommonTlsContext: common, AutoHostSni: true, AutoSniSanValidation: true, MaxSessionKeys: number(0),
	})
	return []*clusterv3.Cluster_TransportSocketMatch{{Name: "tls", Match: tlsMatch(), TransportSocket: socket}}
}

// tlsCluster is like [sidecarCluster], for an mTLS sidecar. EDS clusters are identical in strict and permissive mode, so
// switching modes keeps their connections.
func tlsCluster(plan *endpoints.Plan) (*clusterv3.Cluster, *upstreamv3.HttpProtocolOptions) {
	c, options := sidecarCluster(plan)
	if plan.Host != "" {
		if plan.LacksTLS { // the [NoTLS] listener has replaced the DNS name
			c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}
		}
		return c, options
	}
	c.TransportSocketMatches = callerTLS()                                // with ALPN unset, each connection offers the HTTP version of its calls
	options.CommonHttpProtocolOptions.IdleTimeout = duration(idleTimeout) // a sidecar keeps idle connections
	retryRefused(options.GetRetryPolicy())
	ejectRefusing(c, options)
	if bias := c.GetLeastRequestLbConfig().GetActiveRequestBias(); bias != nil {
		bias.RuntimeKey = TLSBiasKey(c.GetName())
	}
	return c, options
}

// AddTLSRetries modifies a route table for an mTLS sidecar.
func AddTLSRetries(table *routev3.RouteConfiguration) {
	// If an application forwarded this header, its own callers would retry calls that it has already processed.
	table.ResponseHeadersToRemove = append(table.ResponseHeadersToRemove, RetryHeader)
	if table.TypedPerFilterConfig == nil {
		table.TypedPerFilterConfig = map[string]*anypb.Any{}
	}
	table.TypedPerFilterConfig[refusedFilter] = luaForFilter(markRefused)
	for _, host := range table.GetVirtualHosts() {
		for _, r := range host.GetRoutes() {
			retryRefused(r.GetRoute().GetRetryPolicy())
			if r.GetRoute().GetHedgePolicy() != nil {
				// A slow pod must not push a hedged attempt to the plaintext ClusterIP fallback.
				r.GetRoute().GetRetryPolicy().RetryPriority = nil
			}
		}
	}
}

// retryRefused makes a policy that retries connection failures also honor [RetryHeader]. p may be nil. With mTLS, the
// server's sidecar connects to the application and reports a failure with that header.
func retryRefused(p *routev3.RetryPolicy) {
	if strings.Contains(p.GetRetryOn(), "connect-failure") && len(p.GetRetriableHeaders()) == 0 {
		priority := p.GetRetryPriority()
		honorRetryHeader(p)
		p.RetryPriority = priority
	}
}

// NoTLS is the name of the local listener that rejects a strict sidecar's calls when no endpoint supports mTLS. It
// gives the caller a reason even while the agent is down.
const NoTLS = "no-tls"

func noTLSAddress() *corev3.Address {
	return &corev3.Address{Address: &corev3.Address_Pipe{Pipe: &corev3.Pipe{Path: "@fingerpost-" + NoTLS}}}
}

// NoTLSListener returns the [NoTLS] listener.
func NoTLSListener() *listenerv3.Listener {
	refuse := &routev3.Route{
		Match: &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
		Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: http.StatusServiceUnavailable, Body: inline(
			"fingerpost: the caller is in strict mode, and no ready endpoint has TLS; the called pods need a sidecar, and the label " + mtls.Label + " on their namespace or workload",
		)}},
	}
	host := VirtualHost(NoTLS, []string{"*"}, []*routev3.Route{refuse})
	host.RequestBodyBufferLimit = wrapperspb.UInt64(64 << 10) // part of a listener, so it must never change
	l := listener(NoTLS, "", 0, networkFilter(ConnectionManager, &hcmv3.HttpConnectionManager{
		StatPrefix:  NoTLS,
		HttpFilters: []*hcmv3.HttpFilter{router(true)},
		RouteSpecifier: &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: &routev3.RouteConfiguration{
			VirtualHosts: []*routev3.VirtualHost{host},
		}},
	}))
	l.Address = noTLSAddress()
	return l
}
