package annotations

import (
	"fmt"
	"slices"
)

const (
	// maxValueBytes limits the values of all annotations in [table] on one object, which every agent keeps.
	maxValueBytes = 32 << 10
	// maxServices limits the declared gRPC services of one object. Reflection has the same limit per port.
	maxServices = 1024
	// MaxPorts limits the ports in one annotation, and the ports of each kind that are read from a pod's containers.
	MaxPorts = 128
	// MaxServicePorts limits the TCP ports that are read from a Service or an EndpointSlice.
	MaxServicePorts = 1024
)

// tooLong replaces a value that exceeds maxValueBytes. It is invalid for every annotation, so the annotation fails as
// it would with a typo, also in agents that receive the pod from a relay.
const tooLong = "(too long)"

var (
	errTooLong = fmt.Errorf("the Fingerpost annotations of an object can have %d KiB in total: shorten this one",
		maxValueBytes>>10)
	errTooManyServices = fmt.Errorf("more than %d services: declare fewer, or use reflection", maxServices)
	errTooManyPorts    = fmt.Errorf("too many entries; only the first %d are used", MaxPorts)
)

// Shorten replaces the longest values until the others are within the limit. The replaced annotations become invalid.
func (v *Values) Shorten() {
	for {
		bytes := 0
		for i := range v {
			bytes += len(v[i].Text)
		}
		if bytes <= maxValueBytes {
			return
		}
		longest := slices.MaxFunc(v[:], func(a, b Value) int { return len(a.Text) - len(b.Text) })
		v[slices.Index(v[:], longest)].Text = tooLong
	}
}
