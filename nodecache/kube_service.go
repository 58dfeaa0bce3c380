package nodecache

import (
	"cmp"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"
)

// KubeService is a Kubernetes Service, as opposed to a gRPC [Service]. It must not be modified after it is passed to a
// [Directory].
type KubeService struct {
	UID       string
	Namespace string
	Name      string
	// Type is spec.type, such as ClusterIP. It is never empty.
	Type string
	// Headless is set if the Service has no ClusterIP.
	Headless bool
	// BalancesPods is set if the Service is headless, and has opted in to the redirection of its pods' addresses.
	BalancesPods bool
	// Selects is set if the Service has a selector. Otherwise its EndpointSlices, if any, are managed manually.
	Selects bool
	// NotReady is spec.publishNotReadyAddresses.
	NotReady bool
	// Local is set if spec.internalTrafficPolicy is Local, which restricts calls to endpoints on the caller's node.
	Local bool
	// ClientIP is set if spec.sessionAffinity is ClientIP.
	ClientIP bool
	// Idled is set if OpenShift has scaled the Service to zero, and wakes it when a packet reaches its ClusterIP.
	Idled bool
	// IPv6 is set if the first IP family of the Service is IPv6.
	IPv6 bool
	// Global is set if the network plugin also sends connections to the ClusterIP to other clusters, as Cilium does for a
	// global Service. ClusterAffinity is zero for other Services.
	Global          bool
	ClusterAffinity ClusterAffinity
	// External is the DNS name of an ExternalName Service, without a trailing dot. Such a
	// Service has no endpoints.
	External   string
	ClusterIPs []netip.Addr // unmapped
	// Ports lists the TCP ports, in the order of spec.ports.
	Ports []ServicePort
	// Created is the creationTimestamp; zero if unknown.
	Created time.Time
	// Declared lists the gRPC services of a selectorless Service's endpoints, or of its External name. Port 0 means the
	// EndpointSlice's only port.
	Declared []Declared
	// Export, Locality and Policy apply to the declared services, with the same meaning as in [Common].
	Export   string
	Locality Locality
	Policy   *Policy
	// WaitForReady is how long a call waits for the first ready endpoint. If it is 0, the [Policy.WaitForReady] of the
	// workload behind the Service applies.
	WaitForReady time.Duration
	// Ignored describes an ignored annotation and the reason, or is empty.
	Ignored string
}

// ServicePort is a port of a [KubeService].
type ServicePort struct {
	Name        string
	AppProtocol string
	Port        uint16
}

// IsGRPC reports whether the port's appProtocol or name marks it as gRPC. It does not check whether they agree; see
// [ServicePort.DeclaresOtherProtocol].
func (p ServicePort) IsGRPC() bool { return isGRPCProtocol(p.AppProtocol) || IsGRPCPortName(p.Name) }

// IsHTTP reports whether the port is marked as plaintext HTTP, using the Kubernetes (KEP-3726) and Istio conventions.
func (p ServicePort) IsHTTP() bool {
	if p.AppProtocol != "" {
		return slices.Contains([]string{"http", "http2", "kubernetes.io/ws"}, p.AppProtocol)
	}
	name, _, _ := strings.Cut(p.Name, "-")
	return name == "http" || name == "http2"
}

// DeclaresOtherProtocol reports whether the port's appProtocol names something other than plaintext gRPC or HTTP/2,
// such as tcp or https. That overrides the port's name.
func (p ServicePort) DeclaresOtherProtocol() bool {
	return !slices.Contains([]string{"", "grpc", "http2", "h2c", plaintextProtocol}, strings.ToLower(p.AppProtocol))
}

// IsGRPCPortName reports whether the name of a port marks it as gRPC.
func IsGRPCPortName(name string) bool { return name == "grpc" || strings.HasPrefix(name, "grpc-") }

// plaintextProtocol is the appProtocol of HTTP/2 without TLS (KEP-3726).
const plaintextProtocol = "kubernetes.io/h2c"

func isGRPCProtocol(name string) bool { return name == "grpc" || name == plaintextProtocol }

// UsesKubeProxy reports whether the Service's connections pass through kube-proxy. Otherwise Kubernetes ignores the settings
// that only kube-proxy reads: Local, ClientIP and Idled are never set, and topology hints do not apply.
func (s *KubeService) UsesKubeProxy() bool { return !s.Headless && s.External == "" }

// Key returns the Service's namespace and name.
func (s *KubeService) Key() Name { return Name{s.Namespace, s.Name} }

// String returns "namespace/name".
func (s *KubeService) String() string { return s.Namespace + "/" + s.Name }

// Equal reports whether two Services are the same in every field.
func (s *KubeService) Equal(t *KubeService) bool {
	a, b := *s, *t
	a.Created, b.Created = time.Time{}, time.Time{}
	return s.Created.Equal(t.Created) && reflect.DeepEqual(&a, &b)
}

// Compare orders Services by creationTimestamp, with unknown timestamps last, then by namespace and name. The order is
// stable across rollouts and restarts.
func (s *KubeService) Compare(t *KubeService) int {
	if s.Created.IsZero() != t.Created.IsZero() {
		return -s.Created.Compare(t.Created) // reversed, so that the zero time sorts last
	}
	return cmp.Or(s.Created.Compare(t.Created), cmp.Compare(s.Namespace, t.Namespace), cmp.Compare(s.Name, t.Name))
}
