package nodecache

import (
	"cmp"
	"net/netip"
	"reflect"
	"strings"
	"time"
)

// KubeService is a Kubernetes Service; [Service] is a gRPC service. It is immutable once it was
// given to a [Directory].
type KubeService struct {
	UID       string
	Namespace string
	Name      string
	// Type is spec.type, as ClusterIP; never empty.
	Type string
	// Headless is set if the Service has no ClusterIP.
	Headless bool
	// Selects is set if the Service has a selector. Without one, EndpointSlices are written by
	// hand, or there are none.
	Selects bool
	// NotReady is spec.publishNotReadyAddresses.
	NotReady bool
	// Local is set if spec.internalTrafficPolicy is Local: a call goes only to endpoints on the
	// caller's node.
	Local bool
	// ClientIP is set if spec.sessionAffinity is ClientIP, which clients do not get.
	ClientIP bool
	// IPv6 is set if the first IP family of the Service is IPv6.
	IPv6 bool
	// External is the DNS name of an ExternalName Service, without a trailing dot. Such a
	// Service has no endpoints.
	External   string
	ClusterIPs []netip.Addr // unmapped
	// Ports are the TCP ports, in the order of the Service.
	Ports []ServicePort
	// Created is the creationTimestamp; zero if unknown.
	Created time.Time
	// Declared says what the endpoints of a Service without a selector serve, or its External
	// name. Port 0 is the only port of the EndpointSlice.
	Declared []Declared
	// Export, Locality and Policy are those of [Common], for the declared services.
	Export   string
	Locality Locality
	Policy   *Policy
	// WaitForReady is how long a call waits for the first ready endpoint; 0: as long as the
	// workload behind the Service says ([Policy.WaitForReady]).
	WaitForReady time.Duration
	// Ignored says which annotation is ignored and why; empty: none.
	Ignored string
}

// ServicePort is a port of a [KubeService].
type ServicePort struct {
	Name        string
	AppProtocol string
	Port        uint16
}

// IsGRPC reports whether the Service marks the port as gRPC.
func (p ServicePort) IsGRPC() bool { return isGRPCProtocol(p.AppProtocol) || IsGRPCPortName(p.Name) }

// IsGRPCPortName reports whether the name of a port marks it as gRPC.
func IsGRPCPortName(name string) bool { return name == "grpc" || strings.HasPrefix(name, "grpc-") }

// plaintextProtocol is the appProtocol of HTTP/2 without TLS (KEP-3726).
const plaintextProtocol = "kubernetes.io/h2c"

func isGRPCProtocol(name string) bool { return name == "grpc" || name == plaintextProtocol }

// Key is the name of the Service.
func (s *KubeService) Key() Name { return Name{s.Namespace, s.Name} }

// String is namespace/name.
func (s *KubeService) String() string { return s.Namespace + "/" + s.Name }

// Equal reports whether two Services are the same in every field.
func (s *KubeService) Equal(t *KubeService) bool {
	a, b := *s, *t
	a.Created, b.Created = time.Time{}, time.Time{}
	return s.Created.Equal(t.Created) && reflect.DeepEqual(&a, &b)
}

// Compare sorts Services by creationTimestamp, an unknown one last, then by namespace and name.
// No rollout and no restart changes this order.
func (s *KubeService) Compare(t *KubeService) int {
	if s.Created.IsZero() != t.Created.IsZero() {
		return -s.Created.Compare(t.Created) // the zero time is the earliest
	}
	return cmp.Or(s.Created.Compare(t.Created), cmp.Compare(s.Namespace, t.Namespace), cmp.Compare(s.Name, t.Name))
}
