package nodecache

// Dependency is something that a pod declares to call.
type Dependency struct {
	// Authority is that of the calls, in lower case and without a dot at the end of the host,
	// with or without a port. It is empty if calls name only the gRPC service.
	Authority string
	// Service is the gRPC service; empty for all that are known to be served there.
	Service string
}

// String is the dependency as the pod's annotation has it.
func (d Dependency) String() string {
	if d.Service == "" {
		return d.Authority
	}
	return d.Authority + "/" + d.Service
}
