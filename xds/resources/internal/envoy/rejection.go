package envoy

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// rejectionTag ends the query in the tag of a call that may have been rejected.
const rejectionTag = callstats.RejectionMark + "%RESP(" + callstats.RejectionHeader + "):16%"

// markRejection returns the headers that mark a local reply as the [callstats.Rejection] with the name.
func markRejection(name string, f bootstrapversion.Features) []*corev3.HeaderValueOption {
	if !f.MarksRejections {
		return nil
	}
	return []*corev3.HeaderValueOption{{Header: &corev3.HeaderValue{Key: callstats.RejectionHeader, Value: name}}}
}
