//go:build integration

package symptoms_test

import (
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/fingerpost/fingerpost/internal/mtls"
)

// fault is one mistake or failure. It does not say whether calls fail: the client does.
type fault struct {
	name  string
	paths []path
	// prepare, if not nil, changes the working application.
	prepare func(*spec)
	plant   func(*spec)
	// cause is a regular expression for the broken thing, in the words that a user would look for.
	cause string

	// isAlwaysReported is set if Fingerpost cannot do what it was asked to, which it must report even if calls succeed.
	isAlwaysReported bool
	// isOfInstallation is set if the fault concerns no particular workload.
	isOfInstallation bool
	// isNote is set if the calls end with a status that can be a normal response. That is a note, not a warning.
	isNote bool
}

// Groups of paths.
var (
	withMTLS    = []path{permissive, strict}
	withSidecar = []path{sidecar, explicit, detected, permissive, strict}
	// Routes and traffic policies apply on these paths.
	configured = []path{sidecar, proxyless, explicit, permissive, strict}
	meshed     = []path{sidecar, detected, proxyless, explicit, permissive, strict}
	everyPath  = []path{sidecar, detected, proxyless, explicit, permissive, strict, plain}
)

var faults = slices.Concat(serviceFaults, serverFaults, clientFaults, annotationFaults, routeFaults, securityFaults, processFaults)

const (
	noReadyPod   = `no ready|not ready|unready`
	noListener   = `nothing is listening|no process is listening|connection refused|refuses|are refused`
	noSuchPort   = `no (TCP )?port`
	noSuchObject = `not found|does not exist|no Service|did you mean`
)

var serviceFaults = []fault{
	{
		name: "service_selector", paths: meshed, cause: `selector`,
		plant: func(s *spec) { s.service.Selector["app"] = "carts" },
	},
	{
		name: "service_port", paths: meshed, cause: noSuchPort + ` 80\b`,
		prepare: reconnectOften,
		plant:   func(s *spec) { s.port().Port = 8080 },
	},
	{
		name: "service_target_port", paths: meshed, cause: `targetPort|target port`, isAlwaysReported: true,
		plant: func(s *spec) { s.port().TargetPort = intstr.FromInt32(8080) },
	},
	{
		name: "service_target_port_name", paths: meshed, cause: `targetPort`,
		plant: func(s *spec) { s.port().TargetPort = intstr.FromString("rpc") },
	},
	{
		name: "service_protocol", paths: meshed, cause: `UDP|` + noSuchPort,
		prepare: reconnectOften,
		plant:   func(s *spec) { s.port().Protocol = corev1.ProtocolUDP },
	},
	{
		name: "service_deleted", paths: meshed, cause: noSuchObject + `|deleted`,
		plant: func(s *spec) { s.service = nil },
	},
	{
		name: "service_publishes_unready_pods", paths: meshed, cause: noListener,
		prepare: func(s *spec) { s.service.PublishNotReadyAddresses = true },
		plant:   func(s *spec) { s.runtime = serverRuntime{isUnready: true, hasExited: true} },
	},
	{
		name: "service_traffic_policy", paths: []path{sidecar, proxyless, explicit}, cause: `set the internalTrafficPolicy`,
		prepare: func(s *spec) { s.server.node = "n2" },
		plant:   func(s *spec) { s.service.InternalTrafficPolicy = new(corev1.ServiceInternalTrafficPolicyLocal) },
	},
	{
		name: "service_app_protocol", paths: []path{sidecar, proxyless, explicit, plain}, cause: `appProtocol`,
		plant: func(s *spec) { s.port().AppProtocol = new("http") },
	},
	{
		name: "service_session_affinity", paths: everyPath, cause: `affinity`,
		plant: func(s *spec) { s.service.SessionAffinity = corev1.ServiceAffinityClientIP },
	},
}

// reconnectOften keeps a connection that kube-proxy has translated from hiding a fault of the Service.
func reconnectOften(s *spec) { s.server.maxConnectionAge = 3 * time.Second }

var serverFaults = []fault{
	{
		name: "pods_unready", paths: meshed, cause: noReadyPod,
		plant: func(s *spec) { s.runtime = serverRuntime{isUnready: true, hasExited: true} },
	},
	{
		name: "pods_scaled_to_zero", paths: meshed, cause: noReadyPod + `|no pod|scale`,
		plant: func(s *spec) { s.replicas = 0 },
	},
	{
		name: "pods_label", paths: meshed, cause: `selector`,
		plant: func(s *spec) { s.server.app = "cart-v2" },
	},
	{
		name: "pods_scaled_to_one", paths: []path{sidecar, proxyless, strict, plain}, cause: `scale`,
		plant: func(s *spec) { s.replicas = 1 },
	},
	{
		name: "server_on_localhost", paths: meshed, cause: noListener + `|localhost`,
		plant: func(s *spec) { s.server.listenHost = "127.0.0.1" },
	},
	{
		name: "server_on_another_port", paths: meshed, cause: noListener,
		plant: func(s *spec) { s.server.listenPort = 9090 },
	},
	{
		name: "server_exited", paths: meshed, cause: noListener,
		plant: func(s *spec) { s.runtime.hasExited = true },
	},
	{
		name: "server_with_tls", paths: meshed, cause: `\bTLS\b`,
		plant: func(s *spec) { s.server.protocol = tlsGRPC },
	},
	{
		name: "server_with_http1", paths: meshed, cause: `HTTP/1|not serve gRPC|not (speak|support) HTTP/2`,
		plant: func(s *spec) { s.server.protocol = http1 },
	},
	{
		name: "server_of_another_service", paths: meshed, cause: `shop\.v1\.Cart\b`,
		plant: func(s *spec) { s.server.grpcService = "shop.v2.Cart" },
	},
	{
		name: "server_returns_internal", paths: meshed, cause: serverMessage,
		plant: func(s *spec) { s.runtime.code = codes.Internal },
	},
	{
		name: "server_returns_unavailable", paths: withSidecar, cause: serverMessage,
		plant: func(s *spec) { s.runtime.code = codes.Unavailable },
	},
	{
		name: "server_returns_resource_exhausted", paths: withSidecar, cause: serverMessage,
		plant: func(s *spec) { s.runtime.code = codes.ResourceExhausted },
	},
	{
		name: "server_returns_deadline_exceeded", paths: withSidecar, cause: serverMessage,
		plant: func(s *spec) { s.runtime.code = codes.DeadlineExceeded },
	},
	{
		name: "server_returns_unauthenticated", paths: withSidecar, cause: `UNAUTHENTICATED`, isNote: true,
		plant: func(s *spec) { s.runtime.code = codes.Unauthenticated },
	},
	{
		name: "server_hangs", paths: meshed, cause: `deadline`,
		plant: func(s *spec) { s.runtime.delay = time.Hour },
	},
	{
		name: "one_server_fails", paths: meshed, cause: `cart-1-a`,
		plant: func(s *spec) { s.runtime = serverRuntime{code: codes.Internal, onlyOnePod: true} },
	},
	{
		name: "one_server_hangs", paths: withSidecar, cause: `cart-1-a`,
		prepare: func(s *spec) { s.client.Workers = 4 },
		plant:   func(s *spec) { s.runtime = serverRuntime{delay: time.Hour, onlyOnePod: true} },
	},
	{
		name: "server_request_limit", paths: withSidecar, cause: `larger than max`,
		prepare: func(s *spec) { s.client.RequestSize = 2000 },
		plant:   func(s *spec) { s.server.maxRequestBytes = 1024 },
	},
	{
		name: "server_metadata_limit", paths: withSidecar, cause: `metadata|header`,
		prepare: func(s *spec) { s.client.MetadataSize = 12 << 10 },
		plant:   func(s *spec) { s.server.maxMetadataBytes = 8 << 10 },
	},
	{
		name: "server_without_reflection", paths: everyPath, cause: `reflection`,
		plant: func(s *spec) { s.server.noReflection = true },
	},
	{name: "server_closes_connections", paths: everyPath, cause: `closed`, plant: reconnectOften},
	{
		name: "network_drops_packets", paths: []path{sidecar, detected, proxyless, explicit}, cause: `NetworkPolic`,
		plant: func(s *spec) { s.blockedPort = targetPort },
	},
}

var clientFaults = []fault{
	{
		name: "target_name", paths: []path{proxyless, explicit, sidecar}, cause: `carts`,
		plant: func(s *spec) { s.client.Host = "carts.shop" },
	},
	{
		name: "target_namespace", paths: []path{proxyless, explicit}, cause: otherNamespace,
		plant: func(s *spec) { s.client.Host = "cart." + otherNamespace },
	},
	{
		name: "target_port", paths: meshed, cause: noSuchPort + ` 50051`,
		plant: func(s *spec) { s.client.Port = targetPort },
	},
	{
		name: "target_with_tls", paths: []path{sidecar, detected, permissive, strict}, cause: `\bTLS\b`,
		plant: func(s *spec) { s.client.UsesTLS = true },
	},
	{
		name: "target_full_name", paths: everyPath, cause: `cluster\.local`,
		plant: func(s *spec) { s.client.Host = "cart.shop.svc.cluster.local" },
	},
	{
		name: "client_method", paths: withSidecar, cause: `\bSai\b`,
		plant: func(s *spec) { s.client.Method = "/shop.v1.Cart/Sai" },
	},
	{
		name: "client_package", paths: withSidecar, cause: `shop\.Cart\b`,
		plant: func(s *spec) { s.client.Method = "/shop.Cart/Say" },
	},
	{
		name: "client_deadline", paths: withSidecar, cause: `deadline of [45]\d(\.\d+)?ms`,
		prepare: slowServers,
		plant:   func(s *spec) { s.client.Deadline = 50 * time.Millisecond },
	},
	{
		name: "client_response_limit", paths: withSidecar, cause: `larger than max`,
		prepare: func(s *spec) { s.client.RequestSize = 2000 }, // the response repeats the request
		plant:   func(s *spec) { s.client.MaxResponseSize = 1024 },
	},
	{
		name: "client_begins_to_watch", paths: withSidecar, cause: `deadline`, plant: watchOnly,
	},
	{
		// Load reports cannot tell a change from calls to watches from servers that begin to hang.
		name: "client_keeps_watching", paths: []path{proxyless}, cause: `deadline`,
		prepare: watchOnly,
		plant:   func(s *spec) { s.client.Workers = 3 },
	},
}

func watchOnly(s *spec) {
	s.client.Method = "/" + grpcService + "/Watch"
	s.client.IsWatch = true
}

func slowServers(s *spec) { s.runtime.delay = 200 * time.Millisecond }

func annotateServers(name, value string) func(*spec) {
	return func(s *spec) { s.server.annotations["fingerpost.dev/"+name] = value }
}

var annotationFaults = []fault{
	{
		name: "annotation_max_requests", paths: withSidecar, cause: `max-requests`,
		prepare: func(s *spec) {
			slowServers(s)
			s.client.Workers = 6
		},
		plant: annotateServers("max-requests", "1"),
	},
	{
		name: "annotation_wait_for_ready", paths: []path{sidecar, explicit, strict}, cause: noReadyPod,
		prepare: annotateServers("wait-for-ready", "30s"),
		plant:   func(s *spec) { s.runtime = serverRuntime{isUnready: true, hasExited: true} },
	},
	{
		name: "annotation_retries", paths: []path{sidecar, explicit, permissive}, cause: serverMessage,
		prepare: annotateServers("retry-on", "unavailable"),
		plant:   func(s *spec) { s.runtime.code = codes.Unavailable },
	},
	{name: "annotation_rate_limits", paths: withMTLS, cause: `rate-limits`, plant: annotateServers("rate-limits", "10/m")},
	{name: "annotation_services", paths: configured, cause: `fingerpost\.dev/services`, plant: annotateServers("services", "shop.Cart")},
	{name: "annotation_exclude_ports", paths: []path{strict}, cause: `exclude-ports`, plant: annotateServers("exclude-ports", "50051")},
	{name: "annotation_identity_ports", paths: withMTLS, cause: `identity-ports`, plant: annotateServers("identity-ports", "grpc")},
	{name: "annotation_grpc_port", paths: configured, cause: `grpc-port`, plant: annotateServers("grpc-port", "80")},
	{name: "annotation_keepalive", paths: withSidecar, cause: `keepalive-interval`, plant: annotateServers("keepalive-interval", "1s")},
	{name: "annotation_hash_key", paths: configured, cause: `load-balancer`, plant: annotateServers("load-balancer", "hash:user")},
	{
		name: "annotation_locality", paths: configured, cause: `zone`, isAlwaysReported: true, isOfInstallation: true,
		plant: annotateServers("locality", "zone"), // the node has no zone
	},
	{name: "annotation_name", paths: configured, cause: `max-request\b`, plant: annotateServers("max-request", "1")},
	{name: "annotation_value", paths: configured, cause: `num-retries`, plant: annotateServers("num-retries", "many")},
}

const toCart = `backendRefs: [{name: cart, port: 80}]`

func grpcRoute(rule string) func(*spec) {
	return func(s *spec) { s.route = route{kind: "GRPCRoute", rules: "{" + rule + "}"} }
}

func httpRoute(rule string) func(*spec) {
	return func(s *spec) { s.route = route{kind: "HTTPRoute", rules: "{" + rule + "}"} }
}

// inRoute matches the route's name and a cause, in either order.
func inRoute(cause string) string {
	return routeName + `.*(` + cause + `)|(` + cause + `).*` + routeName
}

var routeFaults = []fault{
	{
		name: "route_backend_name", paths: configured, cause: inRoute(`carts`),
		plant: grpcRoute(`backendRefs: [{name: carts, port: 80}]`),
	},
	{
		name: "route_backend_port", paths: configured, cause: inRoute(`50051`),
		plant: grpcRoute(`backendRefs: [{name: cart, port: 50051}]`),
	},
	{
		name: "route_backend_namespace", paths: configured, cause: inRoute(otherNamespace),
		plant: grpcRoute(`backendRefs: [{name: cart, namespace: staging, port: 80}]`),
	},
	{
		name: "route_backend_kind", paths: configured, cause: inRoute(`Deployment is|kind`),
		plant: grpcRoute(`backendRefs: [{group: apps, kind: Deployment, name: cart, port: 80}]`),
	},
	{
		name: "route_canary_backend", paths: configured, cause: inRoute(`cart-v2`),
		plant: grpcRoute(`backendRefs: [{name: cart, port: 80, weight: 70}, {name: cart-v2, port: 80, weight: 30}]`),
	},
	{
		name: "route_weight", paths: configured, cause: inRoute(`weight`),
		plant: grpcRoute(`backendRefs: [{name: cart, port: 80, weight: 0}]`),
	},
	{
		name: "route_without_backends", paths: configured, cause: inRoute(`no backend`),
		plant: grpcRoute(`matches: [{method: {service: shop.v1.Cart}}]`),
	},
	{
		name: "route_method", paths: configured, cause: inRoute(`match`),
		plant: grpcRoute(`matches: [{method: {service: shop.v1.Cart, method: say}}], ` + toCart),
	},
	{
		name: "route_service", paths: configured, cause: inRoute(`match`),
		plant: grpcRoute(`matches: [{method: {service: Cart}}], ` + toCart),
	},
	{
		name: "route_header", paths: configured, cause: inRoute(`match`),
		plant: grpcRoute(`matches: [{headers: [{name: x-canary, value: "1"}]}], ` + toCart),
	},
	{
		name: "route_timeout", paths: configured, cause: inRoute(`100ms`),
		prepare: slowServers,
		plant:   httpRoute(`timeouts: {request: 100ms}, ` + toCart),
	},
	{
		name: "route_backend_timeout", paths: []path{sidecar, explicit, strict}, cause: inRoute(`100ms`),
		prepare: slowServers,
		plant:   httpRoute(`timeouts: {backendRequest: 100ms}, ` + toCart),
	},
	{
		name: "route_rewrite", paths: []path{sidecar, explicit, permissive}, cause: inRoute(`rewrit`),
		plant: httpRoute(`matches: [{path: {value: /}}], ` + toCart +
			`, filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /v1/}}}]`),
	},
	{
		name: "route_header_filter", paths: []path{sidecar, explicit, permissive}, cause: inRoute(`grpc-encoding`),
		plant: grpcRoute(toCart +
			`, filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: grpc-encoding, value: zstd}]}}]`),
	},
	{
		name: "route_redirect", paths: configured, cause: inRoute(`redirect`),
		plant: httpRoute(`filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]`),
	},
	{
		name: "route_extension", paths: configured, cause: inRoute(`filter|ExtensionRef`),
		plant: grpcRoute(`filters: [{type: ExtensionRef, extensionRef: {group: example.com, kind: Auth, name: jwt}}], ` + toCart),
	},
	{
		name: "route_parent_name", paths: configured, cause: inRoute(`carts`), isAlwaysReported: true,
		plant: func(s *spec) { s.route = route{kind: "GRPCRoute", parent: "name: carts", rules: "{" + toCart + "}"} },
	},
	{
		name: "route_parent_port", paths: configured, cause: inRoute(`50051`), isAlwaysReported: true,
		plant: func(s *spec) {
			s.route = route{kind: "GRPCRoute", parent: "name: cart, port: 50051", rules: "{" + toCart + "}"}
		},
	},
	{
		name: "route_that_is_right", paths: everyPath, cause: routeName,
		plant: func(s *spec) {
			s.route = route{kind: "HTTPRoute", parent: "name: cart, port: 80", rules: "{timeouts: {request: 10s}, " + toCart + "}"}
		},
	},
	{
		// It applies to none of several unmarked ports, and ends the load balancing of a detected one.
		name: "route_without_port", paths: []path{detected}, cause: inRoute(`add the port to parentRefs`), isAlwaysReported: true,
		plant: func(s *spec) {
			s.service.Ports = append(s.service.Ports, corev1.ServicePort{Name: "admin", Port: servicePort + 1})
			httpRoute(toCart)(s)
		},
	},
}

const (
	ofCart  = `targetRefs: [{kind: Deployment, name: cart}], `
	fromWeb = `name: web, sources: [{type: Workload, workload: {name: web}}], `
)

func policy(text string) func(*spec) { return func(s *spec) { s.policy = text } }

var securityFaults = []fault{
	{
		name: "policy_source_name", paths: withMTLS, cause: `lockdown`,
		plant: policy(ofCart + `rules: [{name: web, sources: [{type: Workload, workload: {name: frontend}}], allCalls: true}]`),
	},
	{
		name: "policy_source_namespace", paths: withMTLS, cause: `lockdown`,
		plant: policy(ofCart + `rules: [{name: web, sources: [{type: ServiceAccount, serviceAccount: {namespace: staging, name: web}}], allCalls: true}]`),
	},
	{
		name: "policy_source_account", paths: withMTLS, cause: `lockdown`,
		plant: policy(ofCart + `rules: [{name: web, sources: [{type: ServiceAccount, serviceAccount: {name: default}}], allCalls: true}]`),
	},
	{
		name: "policy_method", paths: withMTLS, cause: `lockdown`,
		plant: policy(ofCart + `rules: [{` + fromWeb + `grpc: [{service: shop.v1.Cart, methods: [Get]}]}]`),
	},
	{
		name: "policy_service", paths: withMTLS, cause: `lockdown`,
		plant: policy(ofCart + `rules: [{` + fromWeb + `grpc: [{service: Cart, methods: ["*"]}]}]`),
	},
	{
		name: "policy_port", paths: withMTLS, cause: `lockdown`,
		plant: policy(ofCart + `rules: [{` + fromWeb + `ports: [80], allCalls: true}]`),
	},
	{name: "policy_default_deny", paths: withMTLS, cause: `lockdown`, plant: policy(`targetRefs: [{kind: Namespace}]`)},
	{name: "policy_in_shadow_mode", paths: withMTLS, cause: `lockdown`, plant: policy(ofCart + `mode: Shadow`)},
	{
		name: "server_strict", paths: []path{plain, sidecar, proxyless, explicit}, cause: `strict`,
		prepare: func(s *spec) {
			s.server.inject = "envoy"
			s.server.tls = mtls.Permissive
		},
		plant: func(s *spec) { s.server.tls = mtls.Strict },
	},
	{
		name: "server_plaintext_ports", paths: []path{plain}, cause: `strict`,
		prepare: func(s *spec) {
			s.server.tls = mtls.Strict
			annotateServers("plaintext-ports", "50051")(s)
		},
		plant: annotateServers("plaintext-ports", "80"),
	},
	{
		name: "server_sidecar_missing", paths: withMTLS, cause: `strict|mTLS`,
		plant: func(s *spec) {
			s.server.inject = ""
			s.server.tls = ""
		},
	},
	{
		name: "client_sidecar_missing", paths: withMTLS, cause: `no sidecar|without a sidecar`,
		plant: func(s *spec) {
			s.client.inject = ""
			s.client.tls = ""
		},
	},
	{name: "client_without_mtls", paths: withMTLS, cause: `mTLS`, plant: func(s *spec) { s.client.tls = "" }},
	{
		name: "network_drops_mtls", paths: withMTLS, cause: `NetworkPolic`, isAlwaysReported: true,
		plant: func(s *spec) { s.blockedPort = mtls.Port },
	},
}

var processFaults = []fault{
	{
		name: "agent_stopped", paths: everyPath, cause: `agent-unreachable`, isAlwaysReported: true, isOfInstallation: true,
		plant: func(s *spec) { s.agent = stopped },
	},
	{
		name: "agent_hangs", paths: everyPath, cause: `agent-unreachable`, isAlwaysReported: true, isOfInstallation: true,
		plant: func(s *spec) { s.agent = hung },
	},
	{
		name: "controller_stopped", paths: withMTLS, cause: `controller`, isAlwaysReported: true, isOfInstallation: true,
		plant: func(s *spec) { s.controller = stopped },
	},
	{
		name: "client_sidecar_crashes", paths: withSidecar, cause: `OOMKilled`, isAlwaysReported: true,
		plant: func(s *spec) { s.clientSidecar = stopped },
	},
	{
		name: "client_sidecar_hangs", paths: withSidecar, cause: `sidecar|client-slow`,
		plant: func(s *spec) { s.clientSidecar = hung },
	},
	{
		name: "server_sidecars_crash", paths: []path{permissive, strict, plain}, cause: `OOMKilled`, isAlwaysReported: true,
		plant: func(s *spec) { s.serverSidecars = stopped },
	},
	{
		name: "server_sidecars_hang", paths: withMTLS, cause: `cart-\S+ .{0,80}(sidecar|client-slow)|Deployment/cart: .{0,80}(sidecar|client-slow)`,
		plant: func(s *spec) { s.serverSidecars = hung },
	},
}
