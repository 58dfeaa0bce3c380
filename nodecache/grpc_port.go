package nodecache

// GRPCPort is a port that is marked as gRPC. The agent queries no other port by reflection.
type GRPCPort struct {
	Port uint16
	// Why is the mark, for explanations: [WhyAnnotation], "port name", "grpc probe",
	// "appProtocol of Service web".
	Why string
	// Plaintext is set if the mark rules out TLS: the annotation, a grpc probe (the kubelet
	// speaks no TLS) and the appProtocol kubernetes.io/h2c.
	Plaintext bool
}

// WhyAnnotation is the [GRPCPort.Why] of a port that the pod's annotation names. If several
// ports serve the same service, calls go to such a port.
const WhyAnnotation = "annotation"
