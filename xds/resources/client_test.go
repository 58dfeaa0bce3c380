package resources_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// nodeMetadata returns the metadata with the alternating keys and values.
func nodeMetadata(pairs ...string) *structpb.Struct {
	s := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for pair := range slices.Chunk(pairs, 2) {
		s.Fields[pair[0]] = structpb.NewStringValue(pair[1])
	}
	return s
}

// envoyNode returns the node of an Envoy that has all extensions except the named ones.
func envoyNode(minor uint32, without ...string) *corev3.Node {
	n := &corev3.Node{
		Id: "prod/a-1", UserAgentName: "envoy",
		UserAgentVersionType: &corev3.Node_UserAgentBuildVersion{UserAgentBuildVersion: &corev3.BuildVersion{Version: &typev3.SemanticVersion{MajorNumber: 1, MinorNumber: minor}}},
		Metadata: nodeMetadata(
			resources.MetaClusters, "on-demand",
			resources.MetaBootstrapVersion, strconv.Itoa(bootstrapversion.Latest),
		),
	}
	for _, name := range []string{
		"envoy.router.cluster_specifier_plugin/envoy.router.cluster_specifier_plugin.lua",
		"envoy.retry_host_predicates/envoy.retry_host_predicates.previous_hosts",
		"envoy.retry_priorities/envoy.retry_priorities.previous_priorities",
		"envoy.filters.network/envoy.filters.network.http_connection_manager",
		"envoy.filters.http/envoy.filters.http.grpc_json_transcoder",
		"envoy.filters.http/envoy.filters.http.grpc_stats",
		"envoy.filters.http/envoy.filters.http.on_demand",
		"envoy.filters.http/envoy.filters.http.router",
		"envoy.access_loggers/envoy.access_loggers.stdout",
		"envoy.access_loggers/envoy.access_loggers.http_grpc",
		"envoy.access_loggers/envoy.access_loggers.stats",
		"envoy.upstream_options/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
		"envoy.filters.http/envoy.filters.http.lua",
		"envoy.formatter/envoy.formatter.cel",
		"envoy.http.stateful_header_formatters/envoy.http.stateful_header_formatters.preserve_case",
	} {
		category, name, _ := strings.Cut(name, "/")
		e := &corev3.Extension{Category: category, Name: name}
		if slices.Contains(without, name) {
			if len(n.Extensions)%2 == 0 {
				continue
			}
			e.Disabled = true
		}
		n.Extensions = append(n.Extensions, e)
	}
	return n
}

func TestClientWithoutNeededExtensionsIsWarned(t *testing.T) {
	bare := envoyNode(40)
	bare.Extensions = nil
	grpc := &corev3.Node{Id: "prod/a-1", UserAgentName: "gRPC Go", UserAgentVersionType: &corev3.Node_UserAgentVersion{UserAgentVersion: "1.2.3"}}
	for _, c := range []struct {
		node     *corev3.Node
		onDemand bool
		warnings []string // a substring of each warning
	}{
		{envoyNode(40), true, nil},
		{envoyNode(37), true, []string{"Envoy 1.37.0 can be crashed by a Connect protocol request (CVE-2026-47204); upgrade to 1.37.5 or later"}},
		{envoyNode(39), true, nil},
		{bare, true, nil},
		{grpc, false, []string{"grpc-go 1.2 is older than the oldest supported version"}},
		{envoyNode(36), true, []string{"Envoy 1.36.0 is older than the oldest tested version, 1.37"}},
		{envoyNode(40, "envoy.filters.http.on_demand"), false, []string{"without envoy.filters.http.on_demand, which on-demand clusters require; sending all clusters instead"}},
		{envoyNode(40, "envoy.router.cluster_specifier_plugin.lua", "envoy.filters.http.grpc_stats"), true,
			[]string{"without envoy.router.cluster_specifier_plugin.lua (routes), envoy.filters.http.grpc_stats (listeners): it will reject those resources"}},
		{envoyNode(40, "envoy.formatter.cel"), true, []string{"without envoy.formatter.cel (routes): it will reject those resources"}},
		{envoyNode(20, "envoy.access_loggers.stdout", "envoy.filters.http.on_demand"), false,
			[]string{"1.20.0", "envoy.access_loggers.stdout (listeners)", "sending all clusters instead"}},
	} {
		if c.node != grpc {
			c.node.Metadata.Fields[resources.MetaCallStats] = structpb.NewStringValue("1.37 1.39 1.40")
		}
		got, err := resources.ParseClient(c.node)
		if err != nil {
			t.Fatal(err)
		}
		ok := got.OnDemand == c.onDemand && len(got.Warnings) == len(c.warnings)
		for i := range c.warnings {
			ok = ok && strings.Contains(got.Warnings[i], c.warnings[i])
		}
		if !ok {
			t.Errorf("on demand %t, %q; want %t, %q", got.OnDemand, got.Warnings, c.onDemand, c.warnings)
		}
	}
}

func TestClientSaysWhetherItReportsItsCalls(t *testing.T) {
	for _, c := range []struct {
		minor      uint32 // Envoy minor version; 0 for a proxyless gRPC client
		without    string
		why        string // empty if the client reports call metrics
		counterLog bool
	}{
		{40, "", "", false},
		{39, "", "", true},
		{41, "", "", true},
		{40, "envoy.access_loggers.stats", "", true},
		{36, "", "the sidecar's bootstrap does not support call metrics on Envoy 1.36; use Envoy 1.40", false},
		{0, "", "the client is not a sidecar", false},
	} {
		node := envoyNode(c.minor, c.without)
		node.Metadata.Fields[resources.MetaCallStats] = structpb.NewStringValue(resources.CallStatsEnvoys)
		if c.minor == 0 {
			node.UserAgentName, node.UserAgentVersionType = "gRPC Go", nil
		}
		client, err := resources.ParseClient(node)
		if err != nil {
			t.Fatal(err)
		}
		if ok, why := client.ReportsCalls(); ok != (c.why == "") || !strings.Contains(why, c.why) || !ok && why == "" {
			t.Errorf("Envoy 1.%d without %q: %t, %q; want %q", c.minor, c.without, ok, why, c.why)
		}
		if client.CounterLog != c.counterLog {
			t.Errorf("Envoy 1.%d without %q uses the counter log: %t", c.minor, c.without, client.CounterLog)
		}
	}
}

func TestInvalidNodeIDsAreRefused(t *testing.T) {
	for _, id := range []string{"", "a", "/a", "prod/", "prod/a/b", "Prod/a", "pr\"od/a", "prod/a b", "sidecar~10.0.0.1~a.prod~x"} {
		if _, err := resources.ParseClient(&corev3.Node{Id: id}); err == nil {
			t.Errorf("node id %q is accepted", id)
		}
	}
}

func TestClientSeesTheScopesOfItsNamespace(t *testing.T) {
	all := []xds.Scope{
		"listeners", xds.TableScope("prod", "all"), xds.AuthorityScope("prod"), xds.NamespaceScope("prod"),
		xds.BackendScope("prod"), xds.ProxylessScope("prod"), xds.APIScope("prod"), xds.Shared,
	}
	for _, c := range []struct {
		meta *structpb.Struct
		want []xds.Scope
	}{
		{nil, all},
		{nodeMetadata(resources.MetaClusters, "all", resources.MetaUnknown, "ignored"), all},
		{nodeMetadata(resources.MetaIPv6, "true"), append(slices.Clip(all), "listeners/ipv6")},
	} {
		got, err := resources.ParseClient(&corev3.Node{Id: "prod/a-1", Metadata: c.meta})
		if err != nil || got.Namespace != "prod" || got.Pod != "a-1" || len(got.Warnings) > 0 {
			t.Errorf("%v: %+v, %v", c.meta, got, err)
		}
		if !slices.Equal(got.Scopes(), c.want) {
			t.Errorf("%v: the scopes are %q, want %q", c.meta, got.Scopes(), c.want)
		}
	}
}

func TestBootstrapVersionOnlyDecidesWhetherASidecarIsSupported(t *testing.T) {
	current, _ := resources.ParseClient(envoyNode(40))
	for version, isUnsupported := range map[string]bool{
		"":  true,
		"x": true,
		strconv.Itoa(bootstrapversion.Oldest - 1): true,
		strconv.Itoa(bootstrapversion.Oldest):     false,
		strconv.Itoa(bootstrapversion.Latest + 1): false,
	} {
		node := envoyNode(40)
		node.Metadata.Fields[resources.MetaBootstrapVersion] = structpb.NewStringValue(version)
		got, err := resources.ParseClient(node)
		if err != nil || got.IsUnsupported() != isUnsupported {
			t.Errorf("version %q is unsupported: %t, %v", version, got.IsUnsupported(), err)
		}
		if !slices.Equal(got.Scopes(), current.Scopes()) || !slices.Equal(got.Warnings, current.Warnings) {
			t.Errorf("version %q has the scopes %q and the warnings %q", version, got.Scopes(), got.Warnings)
		}
	}
	if proxyless, _ := resources.ParseClient(&corev3.Node{Id: "prod/a-1", UserAgentName: "gRPC Go"}); proxyless.IsUnsupported() {
		t.Error("a proxyless client without a bootstrap version is unsupported")
	}
}
