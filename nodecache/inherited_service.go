package nodecache

import (
	"slices"
)

// InheritedService is a gRPC service that an earlier revision of the workload served. The
// pods of a later revision are assumed to serve it until their own reflection answer says
// otherwise. So a rollout of a workload without working reflection loses no service. An
// InheritedService is immutable.
//
// The last revision that was collected with the service decides, unless a revision after it
// is known not to serve the service. Declared services are not inherited: a pod template
// without the annotation has withdrawn it.
type InheritedService struct {
	Service string
	// From is the owner that serves the service, Name its display name.
	From OwnerKey
	Name string
	// Ports are the ports on which From serves it, sorted.
	Ports []uint16
	// Info is that of From.
	Info *Info
}

func (s InheritedService) equal(o InheritedService) bool {
	return s.Service == o.Service && s.From == o.From && slices.Equal(s.Ports, o.Ports)
}
