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
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/internal/agenttls"
)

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
// that a sidecar keeps its way of counting calls when a newer agent has a longer list.
const CallStatsEnvoys = "1.40"

// Listener scopes. The ::1 listener is opt-in, because a client without IPv6 would reject it indefinitely.
const (
	scopeIPv6         xds.Scope = "ipv6"
	scopeOnDemand     xds.Scope = "on-demand"
	scopeOnDemandIPv6 xds.Scope = "on-demand/ipv6"
	scopeRecent       xds.Scope = "recent"
	scopeRedirect     xds.Scope = "capture"
	scopeTunnel       xds.Scope = "capture/tunnel"
)

// Client is the configuration parsed from a client's xDS node.
type Client struct {
	Namespace string
	Pod       string
	// BootstrapVersion is the version of the client's bootstrap, or 0 if it specifies none.
	BootstrapVersion int
	// CallsHeadless selects the route table that lists the pods of headless Services; see [Compiler.CallsHeadless].
	CallsHeadless bool
	// IsFromEarlierRelease is set if the sidecar may have started under v0.7.0. It then gets no listener for recent
	// rules, whose streams it would end ten minutes after a rollback. It is not part of the node.
	IsFromEarlierRelease bool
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
	// envoy.access_loggers.stats.
	CounterLog bool
	// Proxyless is set if the client is a gRPC library, which it declares in its user agent name (gRFC A27).
	Proxyless bool
	// Warnings describe features that the client requested but does not get, one line each.
	Warnings []string

	isEnvoy   bool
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
func ParseClient(node *corev3.Node) (Client, error) {
	namespace, pod, err := ParseNodeID(node.GetId())
	if err != nil {
		return Client{}, err
	}
	return parseClient(node, namespace, pod), nil
}

// UsesCounterLog returns a node's [Client.CounterLog]. It ignores the node id, as the agent does for an authenticated pod.
func UsesCounterLog(node *corev3.Node) bool { return parseClient(node, "", "").CounterLog }

func parseClient(node *corev3.Node, namespace, pod string) Client {
	meta := func(key string) string { return node.GetMetadata().GetFields()[key].GetStringValue() }
	c := Client{
		Namespace: namespace, Pod: pod, PodUID: meta(MetaTLS), FewStats: meta(MetaStats) == "calls",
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
	c.BootstrapVersion, _ = strconv.Atoi(meta(MetaBootstrapVersion))
	c.checkEnvoy(node)
	c.Proxyless = grpclibrary.IsProxyless(node)
	if warning := grpclibrary.Warning(node); warning != "" {
		c.Warnings = append(c.Warnings, warning)
	}
	c.isEnvoy = node.GetUserAgentName() == "envoy"
	c.noMetrics = whyNoMetrics(node)
	c.chooseCounterLog(node)
	return c
}

// chooseCounterLog sets CounterLog if a sidecar cannot use the stats logger.
func (c *Client) chooseCounterLog(node *corev3.Node) {
	v := node.GetUserAgentBuildVersion().GetVersion()
	switch {
	case !c.isEnvoy || c.noMetrics == "":
	case cmp.Or(cmp.Compare(v.GetMajorNumber(), MinEnvoyMajor), cmp.Compare(v.GetMinorNumber(), MinEnvoyMinor)) < 0:
		// The log needs format strings in custom tags.
	default:
		c.CounterLog, c.noMetrics = true, ""
		c.warn("call metrics fall back to the access log, which costs more CPU time and misses calls while the agent is "+
			"down; use Envoy %s with %s", strings.ReplaceAll(CallStatsEnvoys, " ", " or "), statsAccessLog.name)
	}
}

// whyNoMetrics returns why a client cannot count calls with the stats logger and how to fix it, or "" if it can.
func whyNoMetrics(node *corev3.Node) string {
	v := node.GetUserAgentBuildVersion().GetVersion()
	minor := fmt.Sprintf("%d.%d", v.GetMajorNumber(), v.GetMinorNumber())
	tested := strings.Fields(node.GetMetadata().GetFields()[MetaCallStats].GetStringValue())
	switch {
	case node.GetUserAgentName() != "envoy":
		return "the client is not a sidecar; use its own gRPC metrics instead"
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

// HasRuntime reports whether the client subscribes to runtime values (RTDS); see [RuntimeID].
func (c *Client) HasRuntime() bool { return c.isEnvoy }

// IsUnsupported reports whether the client is an Envoy whose bootstrap is older than [bootstrapversion.Oldest].
func (c *Client) IsUnsupported() bool {
	return c.isEnvoy && c.BootstrapVersion < bootstrapversion.Oldest
}

// Redirection returns which listeners for redirected connections the client has.
func (c *Client) Redirection() redirection.Sidecar {
	return redirection.Sidecar{
		Tunnels:   c.Redirect && c.PodUID != "",
		FallsBack: c.Redirect && c.PodUID == "",
	}
}

func (c *Client) warn(format string, args ...any) {
	c.Warnings = append(c.Warnings, fmt.Sprintf(format, args...))
}

// ClusterMode returns the mode of the client's route table.
func (c Client) ClusterMode() ClusterMode {
	if c.OnDemand {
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
	set := listenerSet{callStats: c.noMetrics == "", fewStats: c.noMetrics == "" && c.FewStats}
	if set.callStats && c.CounterLog {
		set.counterLog, set.fewStats = true, false
	}
	listeners, listenersIPv6 := xds.Shared, scopeIPv6
	if mode.OnDemand() {
		listeners, listenersIPv6 = scopeOnDemand, scopeOnDemandIPv6
	}
	scopes := []xds.Scope{set.scope(listeners), mode.scope(c.Namespace)}
	switch {
	case mode.OnDemand():
		scopes = append(scopes, xds.DemandScope(c.Namespace))
	case mode == AllClusters:
		scopes = append(scopes, xds.AuthorityScope(c.Namespace))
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
	if mode.OnDemand() && !c.IsFromEarlierRelease {
		scopes = append(scopes, set.scope(scopeRecent), recentTableScope(c.Namespace))
	}
	if c.Redirect && mode.OnDemand() {
		scopes = append(scopes, set.scope(scopeRedirect))
		if c.Redirection().Tunnels {
			scopes = append(scopes, set.scope(scopeTunnel))
		}
		if c.Redirection().FallsBack {
			scopes = append(scopes, scopeOriginal)
		}
		if c.CallsHeadless {
			scopes = append(scopes, headlessTableScope(c.Namespace))
		}
		scopes = append(scopes, redirectTableScope(c.Namespace))
	}
	return scopes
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
	{extension{"envoy.formatter", envoy.CELFormatter}, "routes"},
	{extension{"envoy.filters.network", envoy.ConnectionManager}, "listeners"},
	{extension{"envoy.filters.http", envoy.TranscoderFilter}, "listeners"},
	{extension{"envoy.filters.http", envoy.StatsFilter}, "listeners"},
	{extension{"envoy.filters.http", envoy.RouterFilter}, "listeners"},
	{extension{"envoy.access_loggers", envoy.StdoutAccessLog}, "listeners"},
	{extension{"envoy.access_loggers", envoy.GRPCAccessLog}, "listeners"},
	{extension{"envoy.http.stateful_header_formatters", envoy.CaseFormatter}, "listeners"},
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
	if c.Redirect {
		needed = append(needed, neededExtension{extension{"envoy.filters.listener", envoy.HTTPInspector}, "listeners"},
			neededExtension{extension{"envoy.filters.network", envoy.SetFilterState}, "listeners"},
			neededExtension{extension{"envoy.filters.network", envoy.TCPProxy}, "listeners"},
			neededExtension{extension{"envoy.matching.input_matchers", envoy.RuntimeMatcher}, "listeners"})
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
	if c.OnDemand && !hasExtension(node, extension{"envoy.filters.http", envoy.OnDemandFilter}) {
		c.OnDemand = false
		c.warn("Envoy was built without %s, which on-demand clusters require; sending all clusters instead", envoy.OnDemandFilter)
	}
}
