package decode

import (
	"cmp"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

// IsRestarted reports whether an entry is for a call that Envoy starts again, and will log again. Envoy 1.37 does so when
// an on-demand cluster arrives, and all versions do for a call that has waited for its Service's rules.
func IsRestarted(e *accesslog.HTTPAccessLogEntry) bool {
	return e.GetResponse().GetResponseCodeDetails() == "internal_redirect" || isReentry(e.GetCommonProperties())
}

var recentAddress = netip.MustParseAddr(callstats.RecentAddress)

// localAddress returns the address at which a call has first entered the sidecar.
func localAddress(common *accesslog.AccessLogCommon) netip.Addr {
	local := parseAddress(common.GetDownstreamLocalAddress()).Addr()
	if local == recentAddress {
		return parseAddress(common.GetDownstreamDirectRemoteAddress()).Addr()
	}
	return local
}

// isReentry reports whether a sidecar has sent a call to [callstats.RecentAddress], to the listener on which it arrived,
// or to that listener's counterpart for 127.0.0.1 or for ports without routes.
func isReentry(common *accesslog.AccessLogCommon) bool {
	to := parseAddress(common.GetUpstreamRemoteAddress())
	if !to.Addr().IsLoopback() {
		return false
	}
	if to.Addr() == recentAddress {
		return true
	}
	listener := parseAddress(common.GetDownstreamLocalAddress())
	hasAddress := to.Addr() == listener.Addr() || listener.Addr() == netip.IPv6Loopback()
	hasPort := to.Port() == listener.Port() || to.Port()+redirection.RoutedOffset == listener.Port()
	return hasAddress && hasPort
}

// grpcMessage returns a call's status message. In a trailers-only response, it is in the headers.
func grpcMessage(response *accesslog.HTTPResponseProperties) string {
	from := response.GetResponseTrailers()
	if from["grpc-status"] == "" {
		from = response.GetResponseHeaders()
	}
	message := from["grpc-message"]
	if decoded, err := url.PathUnescape(message); err == nil { // it is percent-encoded (gRPC over HTTP/2, "Status-Message")
		message = decoded
	}
	return message
}

// parseTimeout parses the grpc-timeout header (gRPC over HTTP/2, "Timeout"). It returns 0 if the header is missing or
// invalid.
func parseTimeout(header string) time.Duration {
	units := map[byte]time.Duration{'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': time.Nanosecond}
	const maxDigits = 8
	if len(header) < 2 || len(header) > maxDigits+1 {
		return 0
	}
	n, err := strconv.ParseUint(header[:len(header)-1], 10, 32)
	if err != nil {
		return 0
	}
	unit := units[header[len(header)-1]]
	if unit > 0 && time.Duration(n) > time.Duration(1<<63-1)/unit {
		return 0
	}
	return time.Duration(n) * unit
}

// flagsOf formats an access log entry's response flags as they appear in counter tags.
func flagsOf(set *accesslog.ResponseFlags) string {
	if set == nil {
		return ""
	}
	m := set.ProtoReflect()
	fields := m.Descriptor().Fields()
	var names []string
	for _, f := range callstats.Flags {
		if d := fields.ByName(protoreflect.Name(f.Field)); d != nil && m.Has(d) {
			names = append(names, f.Name)
		}
	}
	return strings.Join(names, ",")
}

// statusNumber returns a response's gRPC code, or else its HTTP status.
func statusNumber(response *accesslog.HTTPResponseProperties) uint16 {
	if code, err := strconv.ParseUint(grpcCode(response), 10, 8); err == nil {
		return uint16(code)
	}
	return uint16(response.GetResponseCode().GetValue())
}

// parseAttempts returns the addresses in a [callstats.AttemptsKey], if there are several.
func parseAttempts(list string) []netip.Addr {
	if !strings.Contains(list, ",") || len(list) > MaxText {
		return nil
	}
	var addrs []netip.Addr
	for text := range strings.SplitSeq(list, ",") {
		if addr, err := netip.ParseAddrPort(text); err == nil {
			addrs = append(addrs, addr.Addr().Unmap())
		}
	}
	return addrs
}

// grpcCode returns the value of a response's grpc-status, or "".
func grpcCode(response *accesslog.HTTPResponseProperties) string {
	return cmp.Or(response.GetResponseTrailers()["grpc-status"], response.GetResponseHeaders()["grpc-status"])
}

func protocolOf(request *accesslog.HTTPRequestProperties) Protocol {
	switch {
	case strings.HasPrefix(request.GetRequestHeaders()["content-type"], "application/grpc"):
		return GRPC
	case callstats.IsConnectPath(WithoutQuery(request.GetPath())):
		return Connect
	}
	return PlainHTTP
}

// parseAddress returns an invalid address unless a is that of an IP socket.
func parseAddress(a *corev3.Address) netip.AddrPort {
	ip, _ := netip.ParseAddr(a.GetSocketAddress().GetAddress())
	return netip.AddrPortFrom(ip.Unmap(), uint16(a.GetSocketAddress().GetPortValue()))
}
