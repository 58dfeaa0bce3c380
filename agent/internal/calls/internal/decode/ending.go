package decode

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// Protocol is the kind of request that a sidecar forwarded.
type Protocol int

// The protocols.
const (
	GRPC    Protocol = iota // including gRPC-Web, and JSON after transcoding
	Connect                 // any other request whose path names a method
	PlainHTTP
)

// ending is what a sidecar reports about the end of a call. Counters and access log entries both convert to it, so that
// they agree on the status.
type ending struct {
	Protocol
	grpcStatus  string // decimal; empty if the headers and trailers have none
	httpStatus  uint32 // 0 if there was no response
	contentType string // of the response; may be truncated
	flags       string // as in Outcome
	// mayBeTranscoded is only a hint, because it depends on a header that a gRPC client can also send.
	mayBeTranscoded bool
}

// outcome returns the status and the flags.
func (e *ending) outcome() Outcome {
	o := Outcome{e.status(), e.flags}
	if e.hasStatusInBody() && o.Status == httpStatus(http.StatusOK) {
		o.Flags = callstats.StatusInBody
	}
	return o
}

// status returns the status that the caller saw.
func (e *ending) status() string {
	began := e.httpStatus/100 == 2
	switch {
	case e.grpcStatus != "":
		return callstats.StatusOf(e.grpcStatus)
	case e.httpStatus == 0, callerCanceled(e.flags) && began && e.Protocol != PlainHTTP:
		return callstats.StatusCancelled
	case began && responseWasCut(e.flags):
		if e.Protocol == GRPC && !e.isTranscoded() {
			return callstats.StatusInternal
		}
		return httpStatus(http.StatusBadGateway) // as if the server had failed before the headers
	case e.Protocol != GRPC, e.isTranscoded(), e.hasStatusInBody():
		return httpStatus(e.httpStatus)
	case !began && e.flags != "" && e.flags != "URX":
		return httpStatus(e.httpStatus) // the sidecar's own responses to native gRPC have a grpc-status
	}
	return callstats.StatusOfHTTP(e.httpStatus)
}

func (e *ending) isTranscoded() bool {
	return e.mayBeTranscoded && strings.HasPrefix(e.contentType, "application/json")
}

// hasStatusInBody reports whether the response is that of gRPC-Web or of a Connect stream. Sidecars do not parse bodies.
func (e *ending) hasStatusInBody() bool {
	const grpcWeb, connectStream = "application/grpc-", "application/conne" // as truncated in a tag
	return e.grpcStatus == "" && e.httpStatus == http.StatusOK &&
		(strings.HasPrefix(e.contentType, grpcWeb) || strings.HasPrefix(e.contentType, connectStream))
}

func httpStatus(code uint32) string { return "HTTP " + strconv.Itoa(int(code)) }

// ending returns how a counter's calls ended.
func (t *Tags) ending() ending {
	e := ending{flags: t.Flags}
	code, isHTTPStatus := strings.CutPrefix(t.Code, "HTTP ")
	response, hasResponse := callstats.ParseResponseTag(t.Path)
	e.contentType = response.ContentType
	switch {
	case t.IsHTTP:
		e.Protocol, e.httpStatus = PlainHTTP, parseHTTPStatus(code)
	case isHTTPStatus:
		e.Protocol, e.httpStatus = Connect, parseHTTPStatus(code)
	case hasResponse && code != "0":
		e.grpcStatus, e.httpStatus = cmp.Or(response.TrailerStatus, response.HeaderStatus), parseHTTPStatus(response.Code)
		e.mayBeTranscoded = response.OriginalPath == "/" && resources.IsRouteBackend(t.Cluster)
	default:
		e.grpcStatus = cmp.Or(code, unknownCode)
	}
	e.setRejection(callstats.RejectionIn(t.Path))
	return e
}

// setRejection applies the value of [callstats.RejectionHeader], which may be anything.
func (e *ending) setRejection(name string) {
	if callstats.IsRejection(name) && (&callstats.Call{Status: e.status()}).Failed() {
		e.flags = strings.Clone(name)
	}
}

// unknownCode is the number of the gRPC status UNKNOWN.
const unknownCode = "2"

// parseHTTPStatus returns 0 unless text is a valid status.
func parseHTTPStatus(text string) uint32 {
	n, err := strconv.Atoi(text)
	if err != nil || n < 100 || n > 999 {
		return 0
	}
	return uint32(n)
}

// endingOf returns how the call in an access log entry ended.
func endingOf(entry *accesslog.HTTPAccessLogEntry, p Protocol) ending {
	common, request, response := entry.GetCommonProperties(), entry.GetRequest(), entry.GetResponse()
	e := ending{
		Protocol:        p,
		httpStatus:      response.GetResponseCode().GetValue(),
		flags:           callstats.KnownFlags(flagsOf(common.GetResponseFlags()) + cutOf(common)),
		mayBeTranscoded: request.GetOriginalPath() != "" && resources.IsRouteBackend(common.GetUpstreamCluster()),
	}
	if e.Protocol == GRPC {
		e.grpcStatus = grpcCode(response)
	}
	e.contentType = response.GetResponseHeaders()["content-type"]
	e.setRejection(response.GetResponseHeaders()[callstats.RejectionHeader])
	return e
}

// cutOf returns the value of [callstats.CutKey], or "".
func cutOf(common *accesslog.AccessLogCommon) string {
	return common.GetMetadata().GetFilterMetadata()[callstats.CutNamespace].GetFields()[callstats.CutKey].GetStringValue()
}

// callerCanceled reports whether the response flags show that the caller ended the call. When grpc-go closes a channel,
// its GOAWAY frame names one of its own streams, which Envoy reports as a protocol error.
func callerCanceled(flags string) bool { return hasAnyFlag(flags, "DR", "DC", "DPE") }

// responseWasCut reports whether the response flags show that the server or a timeout interrupted a call. If the
// response has started and has no status, the sidecar has reset the stream, which a gRPC client reports as INTERNAL.
func responseWasCut(flags string) bool { return hasAnyFlag(flags, "UR", "UC", "UPE", "UT") }

func hasAnyFlag(flags string, names ...string) bool {
	return slices.ContainsFunc(strings.Split(flags, ","), func(f string) bool { return slices.Contains(names, f) })
}

// isSample reports whether an access log entry is for a call that the sidecar sends only because of sampling, a tap or
// its duration. It mirrors the filter of the sidecar's access log.
func (e *ending) isSample() bool {
	switch {
	case e.grpcStatus != "":
		return e.grpcStatus == "0"
	case e.flags != "" || e.httpStatus == 0:
		return false
	case e.Protocol == GRPC:
		return e.hasStatusInBody()
	}
	return !callstats.IsFailure(e.status())
}
