package nodecache

// GRPCPort is a port that is marked as gRPC. The agent sends reflection queries only to such ports, and to
// [PodView.TentativePorts].
type GRPCPort struct {
	Port uint16
	// Why describes how the port was marked, such as [WhyAnnotation], "port name", "grpc probe" or "appProtocol of
	// Service web".
	Why string
	// Plaintext is set if the marker rules out TLS. This is true of the annotation, a gRPC probe (the kubelet does not
	// use TLS) and the appProtocol kubernetes.io/h2c.
	Plaintext bool
}

// WhyAnnotation is the [GRPCPort.Why] of a port listed in the pod's annotation. Such a port is preferred if several
// serve the same service.
const WhyAnnotation = "annotation"

// WhyPortName starts the [GRPCPort.Why] of a port that is marked only by its name. An appProtocol overrides such a
// marker.
const WhyPortName = "port name"
