package envoy

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	statev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	setstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	celv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/formatter/cel/v3"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// InboundRules is the name of the [TunnelRules] resource.
const InboundRules = "inbound-rules"

// The filter state that [TunnelRules] computes, in this order. A dash means no value.
const (
	digitsState     = "fingerpost.digits"     // the port in the server name
	portState       = "fingerpost.port"       // the port, if it accepts tunnels
	principalsState = "fingerpost.principals" // the names in the caller's certificate, each between commas
	matchesState    = "fingerpost.matches"    // y or n for each rule
	enforcedState   = "fingerpost.enforced"   // "denied", as the RBAC filter reports it
	shadowState     = "fingerpost.shadow"     // the same in shadow mode
	suffixState     = "fingerpost.suffix"     // what [dualStackName] appends to the name of a cluster, or empty
	clusterState    = "envoy.tcp_proxy.cluster"
)

// The filter state that [TunnelRules] shares with the module; see identity.c.
const (
	hasModuleState    = "fingerpost.has_module"    // exists if the connection has the module's identity filter
	setsIdentityState = "fingerpost.sets_identity" // y if the tunnel needs the identity header
)

// TunnelRules returns the filter that makes the decisions of [authz.Rules.Decide] for raw tunnels, by selecting their
// cluster. Envoy's network RBAC filter would wait for the caller's first bytes, after a server has sent its greeting.
// An expression that fails selects no cluster. tunnels is as for [InboundTable], and addrs are the pod's addresses.
func TunnelRules(rules authz.Rules, tunnels []authz.Call, addrs []netip.Addr) *corev3.TypedExtensionConfig {
	// portIs tests whether the connection is one of the selected tunnels.
	portIs := func(selects func(authz.Call) bool) string {
		return celState(portState) + " in " + celPorts(tunnels, selects)
	}
	active, unmatched := rules.Active()
	// otherwise tests whether the connection is a tunnel, and would have one of the results if no rule matched.
	otherwise := func(results ...authz.Result) string {
		return portIs(func(authz.Call) bool { return slices.Contains(results, unmatched) })
	}
	// Each rule has its own expression, because Envoy limits their size.
	matches := []string{"n"}
	for _, p := range active {
		for _, rule := range p.Spec.Rules {
			if slices.ContainsFunc(tunnels, rule.Covers) {
				matches = append(matches, celFormat("%s && (%s) ? 'y' : 'n'", portIs(rule.Covers), celSources(rule.Sources)))
			}
		}
	}
	isMatched := celState(matchesState) + ".contains('y')"
	ports, suffixes := portEntries(tunnels, addrs)
	cluster := filterState(clusterState, "")
	needsLua := "(" + portIs(setsIdentity) + " && !('" + hasModuleState + "' in filter_state))"
	cluster.Value = withCEL(celFormat("%s || %s ? (%s ? %q : %q) : %q",
		isMatched, otherwise(authz.Allowed, authz.ShadowRefused),
		needsLua, inboundDetect, InboundTunnels, unresolvedCluster,
	) + celFormat("%s ? '' : %s", needsLua, celState(suffixState)))
	values := []*statev3.FilterStateValue{
		textState(digitsState, fmt.Sprintf("%%FILTER_STATE(%s:PLAIN):%d%%", serverNameState, mtls.PortDigits)),
		textState(portState, celLookup(digitsState, ports, "-")),
		textState(principalsState, ",%DOWNSTREAM_PEER_DNS_SAN%,%DOWNSTREAM_PEER_URI_SAN%,"),
		textState(matchesState, strings.Join(matches, " ")),
		textState(enforcedState, celFormat("!%s && %s ? 'denied' : '-'", isMatched, otherwise(authz.Refused))),
		textState(shadowState, celFormat("!%s && %s ? 'denied' : '-'", isMatched, otherwise(authz.ShadowRefused))),
		shared(textState(addressState, stateFormat(destinationState))),
		shared(textState(suffixState, celLookup(addressState, suffixes, ""))),
		cluster,
	}
	if slices.ContainsFunc(tunnels, setsIdentity) {
		values = append(values,
			shared(textState(identityState, identityFormat)),
			textState(setsIdentityState, celFormat("%s ? 'y' : 'n'", portIs(setsIdentity))))
	}
	return &corev3.TypedExtensionConfig{
		Name:        InboundRules,
		TypedConfig: pack(&setstatev3.Config{OnDownstreamTlsHandshake: values}),
	}
}

// portEntries returns CEL map entries: the [portState] of each [digitsState], and the [suffixState] of each destination.
func portEntries(tunnels []authz.Call, addrs []netip.Addr) (ports, suffixes []string) {
	for _, c := range tunnels {
		ports = append(ports, fmt.Sprintf("%q: '%d'", namesPort(c.Port).GetPrefix(), c.Port))
		if len(addrs) < 2 {
			continue
		}
		for _, addr := range addrs {
			suffixes = append(suffixes, fmt.Sprintf("%q: %q", netip.AddrPortFrom(addr, c.Port), dualStackName("", c.Port)))
		}
	}
	return ports, suffixes
}

// celSources tests whether the caller is one of the sources.
func celSources(sources []authz.Source) string {
	tests := []string{"false"}
	for _, s := range sources {
		name := principal(s).GetAuthenticated().GetPrincipalName()
		text := "," + name.GetExact() + ","
		if name.GetPrefix() != "" {
			text = "," + name.GetPrefix()
		}
		tests = append(tests, fmt.Sprintf("%s.contains(%q)", celState(principalsState), text))
	}
	return strings.Join(tests, " || ")
}

func celPorts(tunnels []authz.Call, selects func(authz.Call) bool) string {
	var ports []string
	for _, c := range tunnels {
		if selects(c) {
			ports = append(ports, "'"+strconv.Itoa(int(c.Port))+"'")
		}
	}
	return "[" + strings.Join(ports, ", ") + "]"
}

// celLookup formats as the value of the map entry for a filter state.
func celLookup(key string, entries []string, missing string) string {
	return celFormat("%[1]s in {%[2]s} ? {%[2]s}[%[1]s] : %[3]q", celState(key), strings.Join(entries, ", "), missing)
}

func celFormat(expression string, args ...any) string {
	return "%CEL(" + fmt.Sprintf(expression, args...) + ")%"
}

func celState(key string) string { return "string(filter_state['" + key + "'])" }

func stateFormat(key string) string { return "%FILTER_STATE(" + key + ":PLAIN)%" }

func textState(key, format string) *statev3.FilterStateValue {
	return &statev3.FilterStateValue{
		Key:        &statev3.FilterStateValue_ObjectKey{ObjectKey: key},
		FactoryKey: "envoy.string",
		Value:      withCEL(format),
	}
}

// withCEL returns a format whose expressions may use [celState].
func withCEL(format string) *statev3.FilterStateValue_FormatString {
	f := textFormat(format)
	if strings.Contains(format, "%CEL(") {
		config := &celv3.Cel{CelConfig: &corev3.CelExpressionConfig{EnableStringConversion: true}}
		f.Formatters = []*corev3.TypedExtensionConfig{{Name: CELFormatter, TypedConfig: pack(config)}}
	}
	return &statev3.FilterStateValue_FormatString{FormatString: f}
}
