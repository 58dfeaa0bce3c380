package callstats

import "strconv"

// Names of the gRPC statuses that code refers to.
const (
	StatusOK                = "OK"
	StatusCancelled         = "CANCELLED"
	StatusUnknown           = "UNKNOWN"
	StatusDeadlineExceeded  = "DEADLINE_EXCEEDED"
	StatusResourceExhausted = "RESOURCE_EXHAUSTED"
	StatusUnimplemented     = "UNIMPLEMENTED"
	StatusInternal          = "INTERNAL"
	StatusUnavailable       = "UNAVAILABLE"
)

// statusNames maps gRPC status codes to names.
var statusNames = [...]string{
	StatusOK, StatusCancelled, StatusUnknown, "INVALID_ARGUMENT", StatusDeadlineExceeded, "NOT_FOUND", "ALREADY_EXISTS", "PERMISSION_DENIED",
	StatusResourceExhausted, "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", StatusUnimplemented, StatusInternal, StatusUnavailable, "DATA_LOSS", "UNAUTHENTICATED",
}

// StatusOf returns the name of a decimal gRPC status code. Like gRPC clients, it maps invalid codes to UNKNOWN.
func StatusOf(number string) string {
	n, err := strconv.Atoi(number)
	if err != nil || n < 0 || n >= len(statusNames) {
		return StatusUnknown
	}
	return statusNames[n]
}

// StatusOfHTTP returns the status that a gRPC client reports for an HTTP response without grpc-status. See gRPC's
// http-grpc-status-mapping.md.
func StatusOfHTTP(code uint32) string {
	switch code {
	case 400:
		return StatusInternal
	case 401:
		return "UNAUTHENTICATED"
	case 403:
		return "PERMISSION_DENIED"
	case 404:
		return StatusUnimplemented
	case 429, 502, 503, 504:
		return StatusUnavailable
	}
	return StatusUnknown
}
