//go:build integration

package proxyless_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const (
	podPort    = 50051
	costlyTime = 120 * time.Millisecond
)

var routeRules = map[route]string{
	splitRoute: `
  - backendRefs: [{name: NAME, port: 80, weight: 3}, {name: NAME-canary, port: 80, weight: 1}]`,
	headerRoute: `
  - matches: [{headers: [{name: x-user, value: "0"}]}]
    backendRefs: [{name: NAME-canary, port: 80}]
  - backendRefs: [{name: NAME, port: 80}]`,
}

// service is the Kubernetes Service of a history, with its servers.
type service struct {
	*history
	t       *testing.T
	name    string
	index   int // in its round
	current settings
	created int // pods
	// stoppedIn has the step in which each former pod was stopped.
	stoppedIn map[string]int

	ready, terminating []*server
	outgoing           []*server // of the previous revision, but still ready
	canary             *server   // nil if the client ignores routes
}

type server struct {
	*demo.Sample
	pod      *corev1.Pod
	isSilent bool
}

func newService(t *testing.T, h *history, index int) *service {
	s := &service{history: h, t: t, name: fmt.Sprint("h", h.seed), index: index, stoppedIn: map[string]int{}}
	if !h.dialsGRPCName {
		s.canary = s.startServer(s.name + "-canary-1")
	}
	s.change(h.settings[0], noOutage)
	return s
}

func (s *service) grpcServices() []string { return []string{s.name + ".v1.Cart", s.name + ".v1.Extra"} }

func (s *service) startServer(replicaSet string) *server {
	s.created++
	name := fmt.Sprint(replicaSet, "-", s.created)
	options := []grpc.ServerOption{grpc.UnaryInterceptor(
		func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			switch callKind(strings.Join(metadata.ValueFromIncomingContext(ctx, "x-kind"), "")) {
			case missingCall:
				return nil, status.Error(codes.NotFound, name)
			case costlyCall:
				time.Sleep(costlyTime)
			}
			return next(ctx, in)
		})}
	if !s.hasReflection {
		options = append(options, testbed.RefuseReflection(codes.Unimplemented))
	}
	sample := testbed.StartServer(s.t, name, podPort, s.grpcServices(), options...)
	return &server{Sample: sample, pod: testbed.NewPod(name, sample.IP(), podPort)}
}

// change starts the new pods, and lets the others terminate. Those keep serving until stopTerminating.
func (s *service) change(to settings, during outage) {
	kept := min(to.pods, len(s.ready))
	if to.revision != s.current.revision {
		kept = 0
	}
	s.outgoing = slices.Clone(s.ready[kept:])
	if s.stopsAtOnce && kept > 0 && !s.waitsForSilentPods(s.current, to) {
		for _, old := range s.outgoing {
			go old.GracefulStop() // until stopTerminating
			s.silence(old)
		}
	}
	if kept > 0 || !s.needsOverlappingRevisions(during) {
		s.terminateOutgoing()
	}
	s.ready = s.ready[:kept]
	for len(s.ready) < to.pods {
		s.ready = append(s.ready, s.startServer(fmt.Sprint(s.name, "-", to.revision)))
	}
	s.current = to
}

func (s *service) terminateOutgoing() {
	for _, old := range s.outgoing {
		testbed.Terminate(old.pod)
	}
	s.terminating = append(s.terminating, s.outgoing...)
	s.outgoing = nil
}

func (s *service) stopTerminating(step int) {
	for _, old := range s.terminating {
		old.Stop()
		s.silence(old)
		s.stoppedIn[old.Name] = step
	}
	s.terminating = nil
}

// silence makes the address of a server that has closed its listener drop packets, like that of a deleted pod.
func (s *service) silence(old *server) {
	if !old.isSilent {
		old.isSilent = true
		fixture.Blackhole(s.t, old.Addr())
	}
}

// addTo adds the objects of the Service to a manifest.
func (s *service) addTo(m *testbed.Manifest) {
	add := func(name string, network int, servers ...*server) *corev1.Service {
		var pods []*corev1.Pod
		for _, server := range servers {
			pods = append(pods, m.Add(server.pod))
		}
		objects := testbed.NewService(name, 1, "grpc", pods...)
		m.Objects = append(m.Objects, objects...)
		added := objects[0].(*corev1.Service)
		added.Spec.ClusterIP = fmt.Sprintf("10.96.%d.%d", network, 1+s.index)
		return added
	}
	servers := slices.Concat(s.ready, s.outgoing, s.terminating)
	for _, server := range servers {
		server.pod.Annotations = nil
		if b := s.current.balancer; b == roundRobin || b == hashed {
			server.pod.Annotations = map[string]string{"fingerpost.dev/load-balancer": string(b)}
		}
	}
	main := add(s.name, 1, servers...)
	if s.current.balancer == affinity {
		main.Spec.SessionAffinity = corev1.ServiceAffinityClientIP
	}
	if s.canary != nil {
		add(s.name+"-canary", 2, s.canary)
	}
	if rules := routeRules[s.current.route]; rules != "" {
		rules = strings.ReplaceAll(rules, "NAME", s.name)
		m.Objects = append(m.Objects, testbed.NewRoute(s.t, "GRPCRoute", "prod", s.name, s.name, rules))
	}
}

func (s *service) xdsTarget() string {
	if s.dialsGRPCName {
		return "xds:///" + s.grpcServices()[0]
	}
	return "xds:///" + s.name + ".prod:80"
}

// plainTarget lists the ready pods, as the DNS name of a headless Service would.
func (s *service) plainTarget() string {
	var addresses []string
	for _, server := range s.ready {
		addresses = append(addresses, server.Addr())
	}
	return "ipv4:///" + strings.Join(addresses, ",")
}
