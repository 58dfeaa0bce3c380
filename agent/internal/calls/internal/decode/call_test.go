package decode

import (
	"slices"
	"testing"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestTimeoutOfACall(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"200m": 200 * time.Millisecond, "5S": 5 * time.Second, "99999999H": 0, "1H": time.Hour, "7u": 7 * time.Microsecond,
		"": 0, "S": 0, "5": 0, "-5S": 0, "123456789n": 0, "5x": 0,
	} {
		if got := parseTimeout(header); got != want {
			t.Errorf("%q is %v, want %v", header, got, want)
		}
	}
}

func TestEveryFlagOfEnvoyHasARow(t *testing.T) {
	fields := (&accesslog.ResponseFlags{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		name := string(fields.Get(i).Name())
		if !slices.ContainsFunc(callstats.Flags, func(f callstats.Flag) bool { return f.Field == name }) {
			t.Errorf("callstats.Flags lacks %s", name)
		}
	}
	for _, f := range callstats.Flags {
		if f.Field != "" && fields.ByName(protoreflect.Name(f.Field)) == nil {
			t.Errorf("Envoy has no field %s", f.Field)
		}
	}
	set := &accesslog.ResponseFlags{UpstreamRetryLimitExceeded: true, UpstreamConnectionFailure: true}
	if got := flagsOf(set); got != "UF,URX" || callstats.ReasonOf(got) != callstats.ReasonConnectionFailed {
		t.Errorf("%s: %s", got, callstats.ReasonOf(got))
	}
}

func TestReasonOfACall(t *testing.T) {
	const refused = "delayed connect error: Connection refused"
	unconnected := &accesslog.ResponseFlags{UpstreamConnectionFailure: true}
	canceled := &accesslog.ResponseFlags{DownstreamRemoteReset: true}
	for _, c := range []struct {
		flags                           *accesslog.ResponseFlags
		status, timeout, transportError string
		code                            callstats.ReasonCode
		detail                          string
	}{
		{nil, "14", "", refused, "", ""},
		{unconnected, "14", "", refused, callstats.ReasonConnectionRefused, ""},
		{unconnected, "14", "", "TLS error: Expired", callstats.ReasonConnectionFailed, "expired"},
		{unconnected, "4", "", refused, callstats.ReasonDeadlineExceeded, ""},
		{&accesslog.ResponseFlags{UpstreamRequestTimeout: true}, "4", "9S", "", callstats.ReasonRouteTimeout, ""},
		{canceled, "", "9S", "", callstats.ReasonClientCanceled, ""},
		{canceled, "", "1200m", "", callstats.ReasonDeadlineExceeded, ""},
	} {
		got := ParseCalls(&accesslog.HTTPAccessLogEntry{
			CommonProperties: &accesslog.AccessLogCommon{
				Duration:                       durationpb.New(time.Second),
				ResponseFlags:                  c.flags,
				UpstreamTransportFailureReason: c.transportError,
			},
			Request: &accesslog.HTTPRequestProperties{
				RequestHeaders: map[string]string{"content-type": "application/grpc", "grpc-timeout": c.timeout},
			},
			Response: &accesslog.HTTPResponseProperties{ResponseHeaders: map[string]string{"grpc-status": c.status}},
		})[0].Reason
		if got.Code != c.code || got.Detail != c.detail {
			t.Errorf("%+v: got %#v", c, got)
		}
	}
}

func TestLargeMetadataIsNamedIfTheServerDropsTheCall(t *testing.T) {
	for size, want := range map[uint64]string{
		500:      "",
		20 << 10: "the request had 20 KiB of metadata, and many servers allow only 8 KiB",
	} {
		got := ParseCalls(&accesslog.HTTPAccessLogEntry{
			CommonProperties: &accesslog.AccessLogCommon{ResponseFlags: &accesslog.ResponseFlags{UpstreamRemoteReset: true}},
			Request:          &accesslog.HTTPRequestProperties{RequestHeadersBytes: size},
		})[0].Reason
		if got.Code != callstats.ReasonServerReset || got.Detail != want {
			t.Errorf("%d bytes: got %#v", size, got)
		}
	}
}
