package resources

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/dataplane/grpclibrary"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/internal/agenttls"
	"github.com/fingerpost/fingerpost/xds/resources/internal/envoy"
)

// LatestBootstrapVersion is the newest version of the bootstrap and the listeners, routes and clusters that go with it.
// Any change to the bytes of a listener requires a new version. A running client keeps the version named in its
// bootstrap, and all versions are served side by side from separate scopes.
//
//   - 1: the route table uses authorities verbatim and has no clusters for them.
//   - 2: the route table resolves authorities like cluster DNS.
//   - 3: listeners have no limits that an application could reach, and report call metrics. Routes report a
//     reset after the deadline as DEADLINE_EXCEEDED. Gateway API routes also apply to redirected calls.
//   - 4: redirected connections that are not HTTP pass through, and mTLS sidecars tunnel any TCP.
//   - 5: without an agent, sidecars without mTLS fall back to the original destination. A tunnel has its own TLS
//     connection.
const LatestBootstrapVersion = bootstrapversion.Latest

// Node metadata keys. All values are strings.
const (
	MetaBootstrapVersion = bootstrapversion.MetadataKey // bootstrap version number
	MetaClusters         = "fingerpost.dev/clusters"    // all or on-demand
	MetaUnknown          = "fingerpost.dev/unknown"     // on-demand only: path of unknown.sock, or ADDRESS@DIRECTORY for xDS over TLS
	MetaIPv6             = "fingerpost.dev/ipv6"        // true: also listen on ::1
	MetaRedirect         = "fingerpost.dev/redirect"    // on-demand only; true: also listen for redirected connections
	MetaTLS              = "fingerpost.dev/tls"         // on-demand only: the pod's UID, which enables mTLS
	MetaCallStats        = "fingerpost.dev/calls"       // Envoy versions that use the stats logger; see CallStatsEnvoys
	MetaStats            = "fingerpost.dev/stats"       // calls: the bootstrap keeps only call metrics and error counters
)

// CallStatsEnvoys is a space-separated list of the Envoy minor versions on which envoy.access_loggers.stats is tested.
// The extension is a work in progress; other versions use [Client.CounterLog]. The list is embedded in the bootstrap, so
// that a newer agent with a longer list does not change the listeners of running sidecars.
const CallStatsEnvoys = "1.40"

// Listener scopes. The ::1 listener is opt-in, because a client without IPv6 would reject it indefinitely.
const (
	scopeIPv6         xds.Scope = "ipv6"
	scopeOnDemand     xds.Scope = "on-demand"
	scopeOnDemandIPv6 xds.Scope = "on-demand/ipv6"
	// ScopeRedirect contains the redirect listener for version 2 clients.
	ScopeRedirect xds.Scope = "capture"
	scopeTunnel   xds.Scope = "capture/tunnel"
)

// Client is the configuration parsed from a client's xDS node.
type Client struct {
	Namespace string
	Pod       string
	// Shape is the bootstrap version served to the client.
	Shape int
	// OnlyConnect makes an mTLS sidecar open its tunnels as in bootstrap version 4. It is not part of the node.
	OnlyConnect bool
	// CallsHeadless selects the route table that lists the pods of headless Services; see [Compiler.CallsHeadless].
	CallsHeadless bool
	// OnDemandBackends adds the scope of the backends that only clients with all clusters need; see
	// [Options.MaxPreloadedBackends]. It is not part of the node.
	OnDemandBackends bool
	// OnDemand is set if the client fetches each cluster on its first call.
	OnDemand bool
	// UnknownSocket is the path of the client's unknown.sock, or ADDRESS@DIRECTORY for xDS over TLS. It is empty if
	// unknown.
	UnknownSocket string
	IPv6          bool
	// Redirect is set if the pod's connections may be redirected to this client.
	Redirect bool
	// PodUID is the pod UID claimed by an mTLS sidecar. It is empty without mTLS.
	PodUID string
	// FewStats is set if the client's bootstrap discards most of Envoy's own statistics.
	FewStats bool
	// CounterLog is set if the sidecar sends the agent an access log entry for each call, instead of counting calls with
	// envoy.access_loggers.stats. Before bootstrap version 4, this applies only to inbound calls.
	CounterLog bool
	// Proxyless is set if the client is a gRPC library, which it declares in its user agent name (gRFC A27).
	Proxyless bool
	// Warnings describe features that the client requested but does not get, one line each.
	Warnings []string

	isEnvoy   bool
	noCEL     bool   // Envoy would reject route tables that use the CEL formatter
	noMetrics string // why the client reports no call metrics; empty if it does
}

// maxSocketPath is the longest path that fits sockaddr_un on Linux (unix(7)).
const maxSocketPath = 107

// ParseNodeID splits a node id into namespace and pod name. Its error describes the expected format.
func ParseNodeID(id string) (namespace, pod string, err error) {
	// These characters could make a printed name look like several names, or like a different one.
	misleading := func(r rune) bool { return r == '/' || unicode.IsSpace(r) || !unicode.IsPrint(r) }
	namespace, pod, ok := strings.Cut(id, "/")
	if !ok || !clustername.IsDNSLabel(namespace) || pod == "" || len(pod) > 253 || strings.ContainsFunc(pod, misleading) {
		return "", "", fmt.Errorf("invalid node id %.300q: must be <namespace>/<pod name>; set node.id in the client's bootstrap", id)
	}
	return namespace, pod, nil
}

// ParseClient parses a client's node. It returns an error if the node id is invalid.
//
// If the bootstrap version is unknown to this agent, for example after a rollback, the client is served the current
// version with a warning.
func ParseClient(node *corev3.Node) (Client, error) {
	namespace, pod, err := ParseNodeID(node.GetId())
	if err != nil {
		return Client{}, err
	}
	return parseClient(node, namespace, pod), nil
}

func parseClient(node *corev3.Node, namespace, pod string) Client {
	meta := func(key string) string { return node.GetMetadata().GetFields()[key].GetStringValue() }
	c := Client{
		Namespace: namespace, Pod: pod, Shape: LatestBootstrapVersion, PodUID: meta(MetaTLS), FewStats: meta(MetaStats) == "calls",
		IPv6: meta(MetaIPv6) == "true", OnDemand: meta(MetaClusters) == "on-demand", Redirect: meta(MetaRedirect) == "true",
	}
	if socket := meta(MetaUnknown); socket != "" && c.OnDemand {
		_, byTLS := agenttls.Parse(socket)
		if (path.IsAbs(socket) || byTLS) && len(socket) <= maxSocketPath && !strings.ContainsFunc(socket, unicode.IsControl) {
			c.UnknownSocket = socket
		} else {
			c.warn("invalid %s %.120q: must be an absolute path of at most %d bytes", MetaUnknown, socket, maxSocketPath)
		}
	}
	if c.Redirect && !c.OnDemand {
		c.Redirect = false
		c.warn("%s requires on-demand clusters (%s): clusters for all possible destinations cannot be preloaded", MetaRedirect, MetaClusters)
	}
	if text := meta(MetaBootstrapVersion); text == "" {
		c.Shape = bootstrapversion.Default
	} else if n, err := strconv.Atoi(text); err == nil && bootstrapversion.IsServed(n) {
		c.Shape = n
	} else {
		c.warn("bootstrap version %.20q is not supported by this agent; serving version %d instead", text, LatestBootstrapVersion)
	}
	c.checkEnvoy(node)
	c.Proxyless = grpclibrary.IsProxyless(node)
	if warning := grpclibrary.Warning(node); warning != "" {
		c.Warnings = append(c.Warnings, warning)
	}
	c.isEnvoy, c.noMetrics = node.GetUserAgentName() == "envoy", whyNoMetrics(node, c.features())
	c.chooseCounterLog(node)
	return c
}

// UsesCounterLog returns a node's [Client.CounterLog]. It ignores the node id, as the agent does for an authenticated pod.
func UsesCounterLog(node *corev3.Node) bool { return parseClient(node, "", "").CounterLog }

// chooseCounterLog sets CounterLog if a sidecar cannot use the stats logger.
func (c *Client) chooseCounterLog(node *corev3.Node) {
	v := node.GetUserAgentBuildVersion().GetVersion()
	switch {
	case !c.isEnvoy || c.noMetrics == "":
	case cmp.Or(cmp.Compare(v.GetMajorNumber(), MinEnvoyMajor), cmp.Compare(v.GetMinorNumber(), MinEnvoyMinor)) < 0:
		// The log needs format strings in custom tags.
	case c.features().CounterLog:
		c.CounterLog, c.noMetrics = true, ""
		c.warn("call metrics fall back to the access log, which costs more CPU time and misses calls while the agent is "+
			"down; use Envoy %s with %s", strings.ReplaceAll(CallStatsEnvoys, " ", " or "), statsAccessLog.name)
	case c.PodUID != "":
		// An Envoy that has the extension may have accepted the inbound listener, which then must not change.
		c.CounterLog = !hasExtension(node, statsAccessLog)
	}
}

// whyNoMetrics returns why a client cannot count calls with the stats logger and how to fix it, or "" if it can.
func whyNoMetrics(node *corev3.Node, f bootstrapversion.Features) string {
	v := node.GetUserAgentBuildVersion().GetVersion()
	minor := fmt.Sprintf("%d.%d", v.GetMajorNumber(), v.GetMinorNumber())
	tested := strings.Fields(node.GetMetadata().GetFields()[MetaCallStats].GetStringValue())
	switch {
	case node.GetUserAgentName() != "envoy":
		return "the client is not a sidecar; use its own gRPC metrics instead"
	case !f.ReportsCalls:
		return "the sidecar's bootstrap is from an older release; restart the pod"
	case !slices.Contains(tested, minor):
		return fmt.Sprintf("the sidecar's bootstrap does not support call metrics on Envoy %s; use Envoy %s", minor, strings.ReplaceAll(CallStatsEnvoys, " ", " or "))
	case !hasExtension(node, statsAccessLog):
		return "Envoy was built without " + statsAccessLog.name + "; use a build that includes it"
	}
	return ""
}

// ReportsCalls reports whether the client sends per-method call metrics to the agent. If not, it also returns a
// one-line reason and fix.
func (c Client) ReportsCalls() (bool, string) { return c.noMetrics == "", c.noMetrics }

// HasRuntime reports whether the client subscribes to runtime values (RTDS); see [SamplingRuntime].
func (c *Client) HasRuntime() bool { return c.features().Runtime && c.isEnvoy }

// Redirection returns which listeners for redirected connections the client has.
func (c *Client) Redirection() redirection.Sidecar {
	detects := c.Redirect && c.features().DetectsProtocols
	return redirection.Sidecar{
		Detects:   detects,
		Tunnels:   detects && c.features().Tunnels && c.PodUID != "",
		FallsBack: detects && c.features().FallsBack && c.PodUID == "",
	}
}

func (c *Client) features() bootstrapversion.Features { return bootstrapversion.Of(c.Shape) }

func (c *Client) warn(format string, args ...any) {
	c.Warnings = append(c.Warnings, fmt.Sprintf(format, args...))
}

// ClusterMode returns the mode of the client's route table.
func (c Client) ClusterMode() ClusterMode {
	switch {
	case !c.features().ResolvesAuthorities:
		return AllClustersV1
	case c.OnDemand:
		return OnDemand
	}
	return AllClusters
}

// Scopes returns the client's scopes, most specific first.
func (c Client) Scopes() []xds.Scope { return c.scopes(c.ClusterMode()) }

// LimitedScopes returns the scopes for a client that has requested too many nonexistent clusters.
func (c Client) LimitedScopes() []xds.Scope { return c.scopes(OnDemandLimited) }

func (c Client) scopes(mode ClusterMode) []xds.Scope {
	if c.Proxyless {
		services, listeners := xds.NamespaceScope(c.Namespace), xds.APIScope(c.Namespace)
		return []xds.Scope{
			variantScope(services, proxylessClient), services, xds.ProxylessScope(c.Namespace),
			variantScope(listeners, proxylessClient), listeners, xds.Shared,
		}
	}
	var scopes []xds.Scope
	f := c.features()
	set := listenerSet{features: f, callStats: c.noMetrics == "", fewStats: c.noMetrics == "" && c.FewStats}
	if set.callStats && c.CounterLog {
		set.counterLog, set.fewStats = true, false
	}
	listeners, listenersIPv6 := xds.Shared, scopeIPv6
	if mode.OnDemand() {
		listeners, listenersIPv6 = scopeOnDemand, scopeOnDemandIPv6
	}
	if f.OwnListeners {
		scopes = append(scopes, set.scope(listeners))
	}
	if f.DeadlineStatus && !c.noCEL { // otherwise the route table of version 2 applies
		scopes = append(scopes, mode.scopes(c.Namespace)[1])
	}
	// The mode's route table must precede the version 1 table, which is in the namespace scope.
	switch {
	case mode.OnDemand():
		scopes = append(scopes, mode.scope(c.Namespace), scopeOnDemand, xds.DemandScope(c.Namespace))
	case mode == AllClusters:
		scopes = append(scopes, mode.scope(c.Namespace), xds.AuthorityScope(c.Namespace))
	}
	scopes = append(scopes, xds.NamespaceScope(c.Namespace), xds.BackendScope(c.Namespace))
	if c.OnDemandBackends {
		scopes = append(scopes, onDemandBackendScope(c.Namespace))
	}
	if !c.isEnvoy { // a tool, which may inspect the resources of either kind of client
		scopes = append(scopes, xds.ProxylessScope(c.Namespace), xds.APIScope(c.Namespace))
	}
	scopes = append(scopes, xds.Shared)
	if c.IPv6 {
		scopes = append(scopes, set.scope(listenersIPv6))
	}
	if c.Redirect && mode.OnDemand() {
		scopes = append(scopes, set.scope(ScopeRedirect))
		if c.Redirection().Tunnels {
			tunnels := set
			if c.OnlyConnect {
				tunnels.features = bootstrapversion.Of(bootstrapversion.LastWithoutRawTunnels)
			}
			scopes = append(scopes, tunnels.scope(scopeTunnel))
		}
		if c.Redirection().FallsBack {
			scopes = append(scopes, scopeOriginal)
		}
		if c.CallsHeadless && f.SharedClusters {
			scopes = append(scopes, headlessTableScope(c.Namespace))
		}
		if c.noCEL {
			scopes = append(scopes, noCELRedirectTableScope(c.Namespace))
		} else if f.RoutesRedirected {
			scopes = append(scopes, redirectTableScope(c.Namespace))
		}
	}
	return scopes
}

// Scopes returns the scopes of a node, or the error of [ParseClient].
func Scopes(node *corev3.Node) ([]xds.Scope, error) {
	c, err := ParseClient(node)
	if err != nil {
		return nil, err
	}
	return c.Scopes(), nil
}

// The oldest tested Envoy version. The preceding version ignores cluster-level retry policies.
const (
	MinEnvoyMajor = 1
	MinEnvoyMinor = 37
)

// connectFixed maps Envoy minor versions to the first patch release that no longer crashes on a Connect protocol
// request to a route without a backend.
var connectFixed = map[uint32]uint32{MinEnvoyMinor: 5, 38: 3}

// extension identifies an Envoy extension as listed in the node.
type extension struct{ category, name string }

type neededExtension struct {
	extension
	resources string // the resources that Envoy rejects without it
}

// neededExtensions lists the extensions that a sidecar's resources use. It omits those used by the bootstrap, without
// which Envoy does not start.
var neededExtensions = []neededExtension{
	{extension{"envoy.router.cluster_specifier_plugin", envoy.LuaClusterSpecifier}, "routes"},
	{extension{"envoy.retry_host_predicates", envoy.PreviousHosts}, "routes"},
	{extension{"envoy.retry_priorities", envoy.PreviousPriorities}, "routes"},
	{extension{"envoy.filters.network", envoy.ConnectionManager}, "listeners"},
	{extension{"envoy.filters.http", envoy.TranscoderFilter}, "listeners"},
	{extension{"envoy.filters.http", envoy.StatsFilter}, "listeners"},
	{extension{"envoy.filters.http", envoy.RouterFilter}, "listeners"},
	{extension{"envoy.access_loggers", envoy.StdoutAccessLog}, "listeners"},
	{extension{"envoy.upstream_options", envoy.HTTPProtocolOptions}, "clusters"},
}

// statsAccessLog is the extension that provides per-method call metrics.
var statsAccessLog = extension{"envoy.access_loggers", envoy.StatsAccessLog}

// hasExtension reports whether the node has the extension. A node that lists no extensions is assumed to have all of
// them, because gRPC and some Envoy builds send no list.
func hasExtension(node *corev3.Node, want extension) bool {
	all := node.GetExtensions()
	return len(all) == 0 || slices.ContainsFunc(all, func(e *corev3.Extension) bool {
		return !e.GetDisabled() && e.GetCategory() == want.category && e.GetName() == want.name
	})
}

// checkEnvoy adds warnings for an outdated Envoy or missing extensions, and disables the features that need them.
func (c *Client) checkEnvoy(node *corev3.Node) {
	if v := node.GetUserAgentBuildVersion().GetVersion(); node.GetUserAgentName() == "envoy" && v != nil {
		major, minor, patch := v.GetMajorNumber(), v.GetMinorNumber(), v.GetPatch()
		if major < MinEnvoyMajor || major == MinEnvoyMajor && minor < MinEnvoyMinor {
			c.warn("Envoy %d.%d.%d is older than the oldest tested version, %d.%d; serving it anyway", major, minor, patch, MinEnvoyMajor, MinEnvoyMinor)
		}
		if fixed := connectFixed[minor]; major == 1 && patch < fixed {
			c.warn("Envoy 1.%d.%d can be crashed by a Connect protocol request (CVE-2026-47204); upgrade to 1.%d.%d or later", minor, patch, minor, fixed)
		}
	}
	needed := slices.Clip(neededExtensions)
	if c.features().ReportsCalls {
		needed = append(needed, neededExtension{extension{"envoy.access_loggers", envoy.GRPCAccessLog}, "listeners"})
	}
	if c.features().Transparent {
		needed = append(needed, neededExtension{extension{"envoy.http.stateful_header_formatters", envoy.CaseFormatter}, "listeners"})
	}
	if c.Redirection().Detects {
		needed = append(needed, neededExtension{extension{"envoy.filters.listener", envoy.HTTPInspector}, "listeners"},
			neededExtension{extension{"envoy.filters.network", envoy.SetFilterState}, "listeners"},
			neededExtension{extension{"envoy.filters.network", envoy.TCPProxy}, "listeners"})
	}
	if c.Redirect && c.features().FallsBack {
		needed = append(needed, neededExtension{extension{"envoy.matching.input_matchers", envoy.RuntimeMatcher}, "listeners"})
	}
	var missing []string
	for _, e := range needed {
		if !hasExtension(node, e.extension) {
			missing = append(missing, fmt.Sprintf("%s (%s)", e.name, e.resources))
		}
	}
	if len(missing) > 0 {
		c.warn("Envoy was built without %s: it will reject those resources and calls will fail; use a build that includes these extensions", strings.Join(missing, ", "))
	}
	if c.features().DeadlineStatus && !hasExtension(node, extension{"envoy.formatter", envoy.CELFormatter}) {
		c.noCEL = true
		c.warn("Envoy was built without %s: calls that exceed their deadline may fail with UNAVAILABLE", envoy.CELFormatter)
		if c.Redirection().Detects {
			c.Shape = 3 // later listeners for redirected connections use the formatter
			c.warn("protocol detection requires %s; serving bootstrap version 3 instead", envoy.CELFormatter)
		}
	}
	if c.OnDemand && !hasExtension(node, extension{"envoy.filters.http", envoy.OnDemandFilter}) {
		c.OnDemand = false
		c.warn("Envoy was built without %s, which on-demand clusters require; sending all clusters instead", envoy.OnDemandFilter)
	}
}
