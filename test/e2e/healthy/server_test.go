//go:build integration

package healthy_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	// An ordinary workload returns NOT_FOUND for one in notFoundPeriod calls, and fails one in failurePeriod.
	notFoundPeriod = 10
	failurePeriod  = 1201
	// failureMessage tells the client that a call failed on purpose.
	failureMessage = "on purpose"
	// reflectionDelay keeps a discovery in flight while its pod terminates.
	reflectionDelay = 500 * time.Millisecond
)

// server is a pod of a workload.
type server struct {
	workload        *workload
	name            string
	revision        int
	isSlowToReflect bool

	ip       string
	network  *harness.Network
	injected *testbed.TLSPod // nil without a sidecar
	object   *corev1.Pod     // nil until the API server has the pod
	process  *demo.Sample
}

func (l *workload) newServer(revision int) *server {
	return &server{workload: l, name: l.w.nextPod(l.name, revision), revision: revision}
}

func (s *server) address() string { return fmt.Sprint(s.ip, ":", targetPort) }

func (s *server) applyTemplate(p *corev1.Pod) {
	p.Labels["app"] = s.workload.name
	p.Spec.Containers[0].Image = fmt.Sprint(s.workload.name, ":", s.revision)
	p.Spec.Containers[0].Ports[0].Name = s.workload.portName()
}

// startEvents starts the pod's processes, and returns the events that announce the pod: the kubelet's, and the
// EndpointSlice controller's. An agent has separate watches for them, so it can see them in any order.
func (s *server) startEvents() [][]func() {
	w := s.workload.w
	var kubelet []func()
	if s.workload.kind == idleSidecar || w.history.tls != mtls.Disabled {
		s.injected = w.NewPod(s.name, w.podTLSLabel(), s.applyTemplate, withSidecar).StartSidecar()
		s.ip = s.injected.IP
		s.network = s.injected.Network
		s.object = s.injected.Pod
	} else {
		s.wire()
		kubelet = append(kubelet, s.create, func() { s.object = w.API.SetReady(w.T, s.object, false, s.ip) })
	}
	must(w.T, s.network.Do(func() (err error) {
		s.process, err = demo.StartSample(s.name, s.address(), []string{s.workload.grpcService()},
			grpc.UnaryInterceptor(s.workload.interceptCall), grpc.StreamInterceptor(s.interceptStream))
		return err
	}))
	w.T.Cleanup(s.process.Stop)
	kubelet = append(kubelet, func() { s.object = w.API.SetReady(w.T, s.object, true, s.ip) })
	return [][]func(){kubelet, {s.listAs(starting), s.listAs(ready)}}
}

// stopEvents returns the events of a graceful termination. The server has no preStop hook.
func (s *server) stopEvents() [][]func() {
	l := s.workload
	w := l.w
	exit := func() {
		s.process.GracefulStop()
		if s.injected != nil {
			s.injected.Sidecar.Stop()
		}
	}
	unlist := func() {
		delete(l.endpoints, s)
		l.writeSlices()
	}
	return [][]func(){
		{func() { w.API.Terminate(w.T, s.object) }, exit, func() { w.API.Remove(w.T, s.object) }},
		{s.listAs(terminating), unlist},
	}
}

func (s *server) listAs(conditions discoveryv1.EndpointConditions) func() {
	return func() {
		s.workload.endpoints[s] = conditions
		s.workload.writeSlices()
	}
}

// wire gives the pod a network before the API server has the pod.
func (s *server) wire() {
	w := s.workload.w
	s.ip = fmt.Sprint(strings.TrimSuffix(w.Address, "1"), 1+w.pods) // below the addresses of injected pods
	s.network = harness.NewNetwork(w.T)
	w.Network.Wire(w.T, "h"+s.ip, s.network, s.ip)
	s.network.Default(w.T, w.Address)
}

func (s *server) create() {
	w := s.workload.w
	p := testbed.NewPod(s.name, "", targetPort)
	p.OwnerReferences[0].UID += types.UID("-" + w.API.NS)
	s.applyTemplate(p)
	s.object = w.API.Create(p, "")
	if _, isListed := s.workload.endpoints[s]; isListed {
		s.workload.writeSlices() // a real EndpointSlice always has the pod's UID
	}
}

// watch begins to explain the pod, once the agent has seen that it is Ready.
func (s *server) watch() {
	w := s.workload.w
	subject := explainPod(w.qualified(s.name))
	w.waitForExplanation(subject, "the agent has seen that the pod is Ready", func(e *explanation) bool {
		return slices.ContainsFunc(e.Facts, func(f agent.Fact) bool { return f.What == "state" && f.Says == "serving" })
	})
	w.observer.watch(subject)
}

func (s *server) unwatch() {
	w := s.workload.w
	w.observer.unwatch(explainPod(w.qualified(s.name)))
}

func (l *workload) interceptCall(
	ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (any, error) {
	n := l.calls.Add(1)
	isRareFailure := l.kind == ordinary && n%failurePeriod == 0
	switch {
	case isRareFailure || l.isBroken.Load():
		return nil, status.Error(codes.Internal, failureMessage)
	case l.kind == ordinary && rand.IntN(notFoundPeriod) == 0: // round robin would give one pod every tenth call
		return nil, status.Error(codes.NotFound, "no such item")
	}
	return handle(ctx, request)
}

// interceptStream handles watches and reflection.
func (s *server) interceptStream(
	service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler,
) error {
	if info.FullMethod == s.workload.watchMethod() {
		return serveWatch(stream)
	}
	if s.workload.kind == noReflection {
		return status.Error(codes.Unimplemented, "unknown service")
	}
	if s.isSlowToReflect {
		time.Sleep(reflectionDelay)
	}
	return handle(service, stream)
}
