package envoy

import (
	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

// contentIsGRPC matches calls with a gRPC content type, or all other calls if yes is false.
func contentIsGRPC(yes bool) *accesslogv3.AccessLogFilter {
	return headerIs("content-type", matchPrefix("application/grpc"), yes)
}

func statusIs(statuses ...accesslogv3.GrpcStatusFilter_Status) *accesslogv3.AccessLogFilter {
	return filterStatus(statuses, false)
}

func statusIsNot(statuses ...accesslogv3.GrpcStatusFilter_Status) *accesslogv3.AccessLogFilter {
	return filterStatus(statuses, true)
}

func filterStatus(statuses []accesslogv3.GrpcStatusFilter_Status, exclude bool) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_GrpcStatusFilter{GrpcStatusFilter: &accesslogv3.GrpcStatusFilter{
		Statuses: statuses, Exclude: exclude,
	}}}
}

// codeIsAtLeast matches calls whose HTTP status is at least code.
func codeIsAtLeast(code uint32) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_StatusCodeFilter{StatusCodeFilter: &accesslogv3.StatusCodeFilter{
		Comparison: &accesslogv3.ComparisonFilter{
			Op: accesslogv3.ComparisonFilter_GE,
			// Envoy requires a runtime key. The agent never sets it.
			Value: &corev3.RuntimeUInt32{DefaultValue: code, RuntimeKey: "fingerpost.failed_code"},
		},
	}}}
}

// hasFlag matches calls that have one of the response flags, or any flag if none is given.
func hasFlag(flags ...string) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_ResponseFlagFilter{
		ResponseFlagFilter: &accesslogv3.ResponseFlagFilter{Flags: flags},
	}}
}

// metadataIs matches calls whose dynamic metadata has the key, with a matching value.
func metadataIs(namespace, key string, value *matcherv3.ValueMatcher) *accesslogv3.AccessLogFilter {
	path := []*matcherv3.MetadataMatcher_PathSegment{{Segment: &matcherv3.MetadataMatcher_PathSegment_Key{Key: key}}}
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_MetadataFilter{
		MetadataFilter: &accesslogv3.MetadataFilter{
			MatchIfKeyNotFound: no(),
			Matcher:            &matcherv3.MetadataMatcher{Filter: namespace, Path: path, Value: value},
		},
	}}
}

// wasCut matches calls that the module has ended in place of their server, for a cause whose flag starts with prefix.
func wasCut(prefix string) *accesslogv3.AccessLogFilter {
	return metadataIs(callstats.CutNamespace, callstats.CutKey, &matcherv3.ValueMatcher{
		MatchPattern: &matcherv3.ValueMatcher_StringMatch{StringMatch: matchPrefix("," + prefix)},
	})
}

func anyOf(filters ...*accesslogv3.AccessLogFilter) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_OrFilter{OrFilter: &accesslogv3.OrFilter{Filters: filters}}}
}

func allOf(filters ...*accesslogv3.AccessLogFilter) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_AndFilter{AndFilter: &accesslogv3.AndFilter{Filters: filters}}}
}

// isConnectCall matches the requests whose path names a method, or all other requests if yes is false. Only the path
// identifies a unary Connect call: its content type can be application/json, and its other headers are optional.
func isConnectCall(yes bool) *accesslogv3.AccessLogFilter {
	return headerIs(":path", &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{
		SafeRegex: &matcherv3.RegexMatcher{Regex: callstats.ConnectPath + `(\?.*)?`},
	}}, yes)
}

// headerIs matches the requests whose header matches value, or all other requests if yes is false.
func headerIs(name string, value *matcherv3.StringMatcher, yes bool) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_HeaderFilter{
		HeaderFilter: &accesslogv3.HeaderFilter{Header: &routev3.HeaderMatcher{
			Name:                      name,
			HeaderMatchSpecifier:      &routev3.HeaderMatcher_StringMatch{StringMatch: value},
			InvertMatch:               !yes,
			TreatMissingHeaderAsEmpty: true,
		}},
	}}
}

// durationIs compares a call's duration, in whole milliseconds, with a runtime value.
func durationIs(op accesslogv3.ComparisonFilter_Op, key string, byDefault uint32) *accesslogv3.AccessLogFilter {
	return &accesslogv3.AccessLogFilter{FilterSpecifier: &accesslogv3.AccessLogFilter_DurationFilter{
		DurationFilter: &accesslogv3.DurationFilter{Comparison: &accesslogv3.ComparisonFilter{
			Op:    op,
			Value: &corev3.RuntimeUInt32{DefaultValue: byDefault, RuntimeKey: key},
		}},
	}}
}
