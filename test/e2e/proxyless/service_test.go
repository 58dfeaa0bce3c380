//go:build integration

package proxyless_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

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
	t           *testing.T
	name        string
	index       int // in its round
	current     settings
	created     int // pods
	recreations int // of the Service
	// stoppedIn has the step in which each former pod was stopped.
	stoppedIn map[string]int

	running, terminating []*server
	outgoing             []*server // of the previous revision, but not yet terminating
	canary               *server   // nil if the client ignores routes
}

type server struct {
	*demo.Sample
	pod          *corev1.Pod
	isSilent     bool
	rejectsCalls atomic.Bool
}

func newService(t *testing.T, h *history, index int) *service {
	s := &service{history: h, t: t, name: fmt.Sprint("h", h.seed), index: index, stoppedIn: map[string]int{}}
	if !h.dialsGRPCName {
		s.canary = s.startServer(s.name + "-canary-1")
	}
	s.change(h.settings[0])
	return s
}

func (s *service) grpcServices() []string { return []string{s.name + ".v1.Cart", s.name + ".v1.Extra"} }

func (s *service) startServer(replicaSet string) *server {
	s.created++
	name := fmt.Sprint(replicaSet, "-", s.created)
	started := &server{}
	options := []grpc.ServerOption{grpc.UnaryInterceptor(
		func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if started.rejectsCalls.Load() {
				return nil, status.Error(codes.FailedPrecondition, name+" is not the leader")
			}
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
	started.Sample = testbed.StartServer(s.t, name, podPort, s.grpcServices(), options...)
	started.pod = testbed.NewPod(name, started.IP(), podPort)
	return started
}

// change starts the new pods, and lets the others terminate. Those keep serving until stopTerminating.
func (s *service) change(to settings) {
	kept := min(to.pods, len(s.running))
	if to.revision != s.current.revision {
		kept = 0
	}
	s.outgoing = slices.Clone(s.running[kept:])
	if s.stopsAtOnce && kept > 0 && !s.hasLeader {
		for _, old := range s.outgoing {
			go old.GracefulStop() // until stopTerminating
			s.silence(old)
		}
	}
	s.terminateOutgoing()
	s.running = s.running[:kept]
	for len(s.running) < to.pods {
		s.running = append(s.running, s.startServer(fmt.Sprint(s.name, "-", to.revision)))
	}
	s.current = to
	for _, server := range s.running {
		isServing := slices.Contains(s.serving(), server)
		server.setReady(isServing && to.fault != failingProbes)
		if isServing {
			server.rejectsCalls.Store(false)
		}
	}
}

// serving returns the pods that should get calls.
func (s *service) serving() []*server {
	if s.hasLeader {
		return []*server{s.running[s.current.term%len(s.running)]}
	}
	return s.running
}

func (s *server) setReady(isReady bool) {
	condition := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse}
	if isReady {
		condition.Status = corev1.ConditionTrue
	}
	s.pod.Status.Conditions = []corev1.PodCondition{condition}
}

// finishChange must follow the clients' update. A former leader keeps serving until then.
func (s *service) finishChange() {
	s.terminateOutgoing()
	for _, server := range s.running {
		server.rejectsCalls.Store(!slices.Contains(s.serving(), server))
	}
	if s.current.fault == recreated {
		s.current.fault = noFault
		s.recreations++
	}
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
	var pods []*corev1.Pod
	for _, server := range slices.Concat(s.running, s.outgoing, s.terminating) {
		server.pod.Annotations = nil
		if b := s.current.balancer; b == roundRobin || b == hashed {
			server.pod.Annotations = map[string]string{"fingerpost.dev/load-balancer": string(b)}
		}
		pods = append(pods, m.Add(server.pod))
	}
	add := func(name string, network int, selected ...*corev1.Pod) *corev1.Service {
		objects := testbed.NewService(name, 1, "grpc", selected...)
		m.Objects = append(m.Objects, objects...)
		added := objects[0].(*corev1.Service)
		added.Spec.ClusterIP = fmt.Sprintf("10.96.%d.%d", network, 1+s.index)
		return added
	}
	if s.current.fault == wrongSelector {
		pods = nil
	}
	if s.current.fault != deleted && s.current.fault != recreated {
		main := add(s.name, 2+s.recreations, pods...)
		main.UID += types.UID(fmt.Sprint("-", s.recreations))
		if s.current.fault == wrongSelector {
			main.Spec.Selector = map[string]string{"app": "typo"}
		}
		if s.current.balancer == affinity {
			main.Spec.SessionAffinity = corev1.ServiceAffinityClientIP
		}
	}
	if s.canary != nil {
		add(s.name+"-canary", 1, m.Add(s.canary.pod))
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

// plainTarget lists the pods that were ready last, as a client of a headless Service would know them.
func (s *service) plainTarget() string {
	var addresses []string
	for _, server := range s.serving() {
		addresses = append(addresses, server.Addr())
	}
	return "ipv4:///" + strings.Join(addresses, ",")
}
