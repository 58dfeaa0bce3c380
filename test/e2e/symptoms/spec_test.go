//go:build integration

package symptoms_test

import (
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

const (
	namespace   = "shop"
	grpcService = "shop.v1.Cart"
	servicePort = 80
	targetPort  = 50051
)

// path is how the client's calls reach the servers.
type path string

const (
	sidecar    path = "sidecar"    // redirected to the client's sidecar
	explicit   path = "explicit"   // the client dials its sidecar's port
	detected   path = "detected"   // like sidecar, but the port is unmarked
	proxyless  path = "proxyless"  // the client's library uses xDS
	permissive path = "permissive" // both ends have permissive mTLS
	strict     path = "strict"     // both ends have strict mTLS
	plain      path = "plain"      // the client has no sidecar, and the servers have permissive mTLS
)

// spec is everything that a user controls: the Deployment web calls the Deployment cart through a Service. A fault is
// an edit of the spec, and its repair restores the original.
type spec struct {
	// service is nil if the Service is deleted.
	service *corev1.ServiceSpec
	route   route
	// policy is the spec of an AuthorizationPolicy, as YAML. It is empty if there is none.
	policy string
	// A change of server or client starts a rollout.
	server   serverTemplate
	client   clientTemplate
	replicas int
	runtime  serverRuntime
	// blockedPort is the port of the servers to which the network drops packets, as a NetworkPolicy would.
	blockedPort int

	agent, clientSidecar, serverSidecars, controller processState
}

// route is a Gateway API route. The zero value means none.
type route struct {
	kind   string
	parent string // YAML; empty means the Service
	rules  string // YAML
}

// podTemplate is what Fingerpost reads of a pod template.
type podTemplate struct {
	app         string // the label that Services select
	inject, tls string // the values of Fingerpost's labels; empty for none
	annotations map[string]string
	// node is empty for the client's node. Another node has no agent, but is reachable.
	node string
}

type serverTemplate struct {
	podTemplate
	portName string
	// listenHost is empty for all addresses.
	listenHost   string
	listenPort   int
	protocol     protocol
	grpcService  string
	noReflection bool
	// The limits are gRPC's defaults if they are 0.
	maxRequestBytes, maxMetadataBytes int
	maxConnectionAge                  time.Duration
}

type protocol int

const (
	plaintextGRPC protocol = iota
	tlsGRPC
	http1
)

// serverRuntime is what can change without a rollout.
type serverRuntime struct {
	isUnready bool
	hasExited bool // the pods stay ready
	// The servers wait for delay, and then return code. If onlyOnePod is set, the others are healthy.
	delay      time.Duration
	code       codes.Code
	onlyOnePod bool
}

type clientTemplate struct {
	podTemplate
	clientConfig
}

type processState int

const (
	running processState = iota
	stopped
	hung
)

// newSpec returns an application that works on a path.
func newSpec(p path) *spec {
	s := &spec{
		service: &corev1.ServiceSpec{
			Selector: map[string]string{"app": "cart"},
			Ports:    []corev1.ServicePort{{Name: "grpc", Port: servicePort, TargetPort: intstr.FromInt32(targetPort)}},
		},
		server: serverTemplate{
			podTemplate: podTemplate{app: "cart", annotations: map[string]string{}},
			portName:    "grpc",
			listenPort:  targetPort,
			grpcService: grpcService,
		},
		client: clientTemplate{
			podTemplate: podTemplate{app: "web", inject: injection.Envoy, annotations: map[string]string{}},
			clientConfig: clientConfig{
				Host:     "cart.shop",
				Port:     servicePort,
				Method:   "/" + grpcService + "/Say",
				Deadline: 2 * time.Second,
				Workers:  1,
			},
		},
		replicas: 2,
	}
	switch p {
	case sidecar:
	case explicit:
		s.client.DialsSidecar = true
	case detected:
		s.port().Name = "api"
		s.server.portName = "api"
	case proxyless:
		s.client.inject = injection.GRPC
	case permissive, strict:
		s.client.tls = string(p)
		s.server.tls = string(p)
		s.server.inject = injection.Envoy
	case plain:
		s.client.inject = ""
		s.server.tls = mtls.Permissive
		s.server.inject = injection.Envoy
	}
	return s
}

func (s *spec) port() *corev1.ServicePort { return &s.service.Ports[0] }
