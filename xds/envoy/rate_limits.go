package envoy

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	descriptorv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	exprv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/rate_limit_descriptors/expr/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	rateLimitFilter = "envoy.filters.http.local_ratelimit"
	// celCaller is the SPIFFE ID in the caller's verified certificate.
	celCaller = "connection.uri_san_peer_certificate"
	// maxLimitedCallers is the number of token buckets per limit. Envoy evicts the least recently used one.
	maxLimitedCallers = 1024
	// minBurst is above 1, because a full bucket gains nothing while it waits for the next call.
	minBurst = 2
)

// addRateLimits makes the connection manager enforce the limits of [SetRateLimits], as its last filter before the
// router. A denied call therefore takes no token.
func addRateLimits(m *hcmv3.HttpConnectionManager) {
	filter := httpFilter(rateLimitFilter, &ratelimitv3.LocalRateLimit{StatPrefix: Inbound})
	filter.Disabled = true // enabled by the route table
	m.HttpFilters = slices.Insert(m.HttpFilters, len(m.HttpFilters)-1, filter)

	message := callerFormat + " exceeded its rate limit for " + callTag.Path +
		": see the server's annotation " + annotations.RateLimits
	headers := append(markRejection(callstats.RateLimited),
		&corev3.HeaderValueOption{Header: &corev3.HeaderValue{Key: noRetryHeader, Value: "true"}},
		&corev3.HeaderValueOption{Header: &corev3.HeaderValue{Key: "grpc-retry-pushback-ms", Value: "%RESP(retry-after)%000"}})
	isLimited := codeIs(http.StatusTooManyRequests) // Envoy sets the flag RL only after it has sent the reply
	m.LocalReplyConfig.Mappers = slices.Insert(m.LocalReplyConfig.Mappers, 0,
		omitBody(allOf(isLimited, hasErrorBody()), message, headers...),
		&hcmv3.ResponseMapper{Filter: isLimited, BodyFormatOverride: textFormat(message), HeadersToAdd: headers})
}

// SetRateLimits modifies an [InboundTable] so that each caller has a token bucket for each of the limits. The buckets
// belong to the virtual host, so all routes share them. Any change to the table refills them.
func SetRateLimits(table *routev3.RouteConfiguration, limits []nodecache.RateLimit) {
	if len(limits) == 0 {
		return
	}
	const limitKey, callerKey, unlimited = "limit", "caller", 1e9
	always := &corev3.RuntimeFractionalPercent{DefaultValue: &typev3.FractionalPercent{Numerator: 100}}
	config := &ratelimitv3.LocalRateLimit{
		StatPrefix:                      Inbound,
		FilterEnabled:                   always,
		FilterEnforced:                  always,
		RateLimitedAsResourceExhausted:  true,
		EnableRetryAfterHeader:          true,
		ResponseHeadersToAdd:            retryInfoHeaders(limits),
		TokenBucket:                     tokenBucket(unlimited, time.Second), // Envoy requires one for all other calls
		AlwaysConsumeDefaultTokenBucket: no(),
		MaxDynamicDescriptors:           number(maxLimitedCallers),
		RateLimits: []*routev3.RateLimit{{Actions: []*routev3.RateLimit_Action{
			describeCall(limitKey, celFirstLimit(limits)), describeCall(callerKey, celCaller),
		}}},
	}
	for i, l := range limits {
		if l.Calls > 0 {
			config.Descriptors = append(config.Descriptors, &descriptorv3.LocalRateLimitDescriptor{
				Entries:     []*descriptorv3.RateLimitDescriptor_Entry{{Key: limitKey, Value: strconv.Itoa(i)}, {Key: callerKey}},
				TokenBucket: tokenBucket(l.Calls, l.Period),
			})
		}
	}
	table.VirtualHosts[0].TypedPerFilterConfig = map[string]*anypb.Any{rateLimitFilter: pack(config)}
}

func tokenBucket(calls uint32, period time.Duration) *typev3.TokenBucket {
	return &typev3.TokenBucket{MaxTokens: max(calls, minBurst), TokensPerFill: number(calls), FillInterval: duration(period)}
}

// describeCall adds the value of a CEL expression to the key of a call's token bucket.
func describeCall(key, expression string) *routev3.RateLimit_Action {
	config := &exprv3.Descriptor{DescriptorKey: key, ExprSpecifier: &exprv3.Descriptor_Text{Text: expression}}
	return &routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_Extension{
		Extension: &corev3.TypedExtensionConfig{Name: "envoy.rate_limit_descriptors.expr", TypedConfig: pack(config)},
	}}
}

// celFirstLimit evaluates to the index of the first limit that matches a request. Tunnels to other ports are not limited.
func celFirstLimit(limits []nodecache.RateLimit) string {
	// Each conditional is nested in the previous one, and Envoy accepts about 32 levels.
	const groupSize, none = 8, "'none'"
	expression := "request.method == 'CONNECT' ? " + none + " : "
	for start := 0; ; start += groupSize {
		var tests []string
		var group string
		for i, l := range limits[start:min(start+groupSize, len(limits))] {
			tests = append(tests, celMatches(l))
			group += fmt.Sprintf("%s ? '%d' : ", tests[i], start+i)
		}
		if start+groupSize >= len(limits) {
			return expression + group + none
		}
		expression += fmt.Sprintf("%s ? (%s) : ", strings.Join(tests, " || "), group+none)
	}
}

// celMatches is the equivalent of [nodecache.RateLimit.Matches].
func celMatches(l nodecache.RateLimit) string {
	var tests []string
	add := func(value, pattern string) {
		if prefix, isWildcard := strings.CutSuffix(pattern, "*"); isWildcard {
			tests = append(tests, fmt.Sprintf("%s.startsWith(%q)", value, prefix))
		} else {
			tests = append(tests, fmt.Sprintf("%s == %q", value, pattern))
		}
	}
	if namespace, account, ok := strings.Cut(l.Caller, "/"); ok {
		add(celCaller, mtls.Identity{Namespace: namespace}.URI().String()+account)
	}
	if l.Method != "*" {
		add("request.url_path", "/"+l.Method)
	}
	if strings.HasSuffix(l.Method, "/*") { // /a.A/../b.B/M must not get the limit of a.A
		tests = append(tests, `request.url_path.matches(r'^/[\w.]+/\w+$')`)
	}
	if tests == nil {
		return "true"
	}
	return strings.Join(tests, " && ")
}
