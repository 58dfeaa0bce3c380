package envoy

import (
	"fmt"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// Lua code in a cluster would cost an interpreter per worker and destination. A cluster's Lua filters therefore have no
// code, and run that of the call's route table. They all share the name [closingFilter], and thus one interpreter.

// scriptFilters returns the upstream filters that run the table's code with a value of [closingHeader].
func scriptFilters(task string) []*hcmv3.HttpFilter {
	return []*hcmv3.HttpFilter{
		mutateRequest(overwriteHeader(closingHeader, task)),
		httpFilter(closingFilter, &luav3.Lua{}),
		mutateRequest(removeHeader(closingHeader)),
	}
}

// scriptConfig returns a route table's configuration for the [scriptFilters]. cluster.lua follows the given chunks.
func scriptConfig(variables []luaVariable, chunks ...string) map[string]*anypb.Any {
	variables = append(variables,
		luaVariable{"HEADER", closingHeader},
		luaVariable{"ATTEMPTS", callstats.AttemptsMetadata},
		luaVariable{"ATTEMPTS_KEY", callstats.AttemptsKey})
	return map[string]*anypb.Any{closingFilter: luaForFilter(luaCode(variables, append(chunks, clusterCode)...))}
}

// luaForFilter returns a configuration that a custom Envoy without the Lua filter ignores, so that it keeps its routes.
func luaForFilter(code string) *anypb.Any {
	config := &luav3.LuaPerRoute{Override: &luav3.LuaPerRoute_SourceCode{SourceCode: inline(code)}}
	return pack(&routev3.FilterConfig{Config: pack(config), IsOptional: true})
}

// attemptFilters add [callstats.AttemptsMetadata] to the calls of a cluster. The router's upstream log would cost the calls
// of all clusters, and UPSTREAM_HOSTS_ATTEMPTED has only the last attempt of an HTTP request (verified with Envoy 1.40).
func attemptFilters() []*hcmv3.HttpFilter { return scriptFilters("attempt %UPSTREAM_HOST%") }

// refusalFilters fail the calls of the connections that an application opened after its destination lost its endpoints.
// The agent and its sidecars have the same clock.
func refusalFilters(r endpoints.Refusal) []*hcmv3.HttpFilter {
	const callStart, connectionAge = "%START_TIME(%s%3f)%", "%COMMON_DURATION(DS_CX_BEG:DS_RX_BEG:ms)%"
	reason := strings.ReplaceAll(r.Reason, "%", "%%") // escape Envoy's command operators
	return scriptFilters(fmt.Sprintf("kept %d %s %s fingerpost: %s", r.SinceUnixMilli, callStart, connectionAge, reason))
}
