//go:build integration

package headless_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const (
	grpcService = "shop.v1.Cart"
	method      = "/" + grpcService + "/Say"
	port        = 50051
)

// pod is a server. Like a StatefulSet's pod, it passes its hostname on to its successor.
type pod struct {
	*testbed.TLSPod
	hostname           string
	isReady, isLeaving bool
	hangs, fails       atomic.Bool
	isFollower         atomic.Bool // it rejects calls, and fails its readiness probe
}

// service is a headless Service with its pods.
type service struct {
	w    *world
	name string
	mode string // of mTLS
	pods []*pod
	// subset is another headless Service, which has the pods with even hostnames. It may be nil.
	subset *service
	// hasStaleDNS keeps the DNS records as they are.
	hasStaleDNS bool
	optsIn      bool
	// isDeleted and hasWrongSelector leave the Service without endpoints and DNS records.
	isDeleted, hasWrongSelector bool
	// leader is the hostname of the only pod that serves, or empty if all do.
	leader    string
	started   int
	hostnames int
}

// newService creates a Service with ready pods.
func (w *world) newService(name, mode string, pods int, optsIn bool) *service {
	s := &service{w: w, name: name, mode: mode, optsIn: optsIn}
	s.create()
	for range pods {
		s.scaleUp()
	}
	return s
}

func (s *service) addSubset(optsIn bool) *service {
	s.subset = &service{w: s.w, name: s.name + "-even", optsIn: optsIn}
	s.subset.create()
	s.publish()
	return s.subset
}

func (s *service) create() {
	s.isDeleted = false
	t, api := s.w.t, s.w.node.API
	_, err := api.Client.CoreV1().Services(api.NS).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: s.name, Annotations: map[string]string{annotations.BalanceHeadless: strconv.FormatBool(s.optsIn)}},
		Spec: corev1.ServiceSpec{
			ClusterIP: corev1.ClusterIPNone,
			Selector:  map[string]string{"app": s.name},
			Ports:     []corev1.ServicePort{{Name: "grpc", Port: port}},
		},
	}, metav1.CreateOptions{})
	must(t, err)
	_, err = api.Client.DiscoveryV1().EndpointSlices(api.NS).Create(t.Context(), s.slice(), metav1.CreateOptions{})
	must(t, err)
}

// delete removes the Service with its EndpointSlice. Its pods keep running.
func (s *service) delete() {
	t, api := s.w.t, s.w.node.API
	s.isDeleted = true
	must(t, api.Client.CoreV1().Services(api.NS).Delete(t.Context(), s.name, metav1.DeleteOptions{}))
	must(t, api.Client.DiscoveryV1().EndpointSlices(api.NS).Delete(t.Context(), s.name, metav1.DeleteOptions{}))
	s.publish()
}

func (s *service) recreate() {
	s.create()
	s.publish()
}

func (s *service) optIn(optsIn bool) {
	s.optsIn = optsIn
	s.patch(fmt.Sprintf(`{"metadata": {"annotations": {%q: "%t"}}}`, annotations.BalanceHeadless, optsIn))
}

func (s *service) setSelector(app string) {
	s.hasWrongSelector = app != s.name
	s.patch(fmt.Sprintf(`{"spec": {"selector": {"app": %q}}}`, app))
	s.publish()
}

func (s *service) patch(text string) {
	if s.isDeleted {
		return
	}
	t, api := s.w.t, s.w.node.API
	services := api.Client.CoreV1().Services(api.NS)
	_, err := services.Patch(t.Context(), s.name, types.MergePatchType, []byte(text), metav1.PatchOptions{})
	must(t, err)
}

// selected returns the pods that Kubernetes lists for the Service.
func (s *service) selected() []*pod {
	if s.isDeleted || s.hasWrongSelector {
		return nil
	}
	return s.pods
}

func (s *service) slice() *discoveryv1.EndpointSlice {
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: s.name, Labels: map[string]string{discoveryv1.LabelServiceName: s.name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new("grpc"), Port: new(int32(port))}},
	}
	for _, p := range s.selected() {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses:  []string{p.IP},
			Hostname:   &p.hostname,
			Conditions: discoveryv1.EndpointConditions{Ready: new(p.isReady && !p.isLeaving), Serving: &p.isReady, Terminating: &p.isLeaving},
			TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: p.Pod.Namespace, Name: p.Pod.Name, UID: p.Pod.UID},
		})
	}
	return slice
}

// publish updates the EndpointSlices and DNS.
func (s *service) publish() {
	if !s.isDeleted {
		t, api := s.w.t, s.w.node.API
		_, err := api.Client.DiscoveryV1().EndpointSlices(api.NS).Update(t.Context(), s.slice(), metav1.UpdateOptions{})
		must(t, err)
	}
	if !s.hasStaleDNS {
		records := map[string][]string{s.name: nil}
		for i := range s.hostnames {
			records[fmt.Sprintf("p%d.%s", i, s.name)] = nil
		}
		for _, p := range s.selected() {
			if p.isReady && !p.isLeaving {
				records[s.name] = append(records[s.name], p.IP)
				records[p.hostname+"."+s.name] = []string{p.IP}
			}
		}
		s.w.dns.update(records)
	}
	if s.subset != nil {
		isOdd := func(p *pod) bool { return p.hostname[len(p.hostname)-1]%2 == 1 }
		s.subset.pods, s.subset.hasStaleDNS = slices.DeleteFunc(slices.Clone(s.pods), isOdd), s.hasStaleDNS
		s.subset.publish()
	}
}

func (s *service) ready() []*pod {
	return slices.DeleteFunc(slices.Clone(s.pods), func(p *pod) bool { return !p.isReady || p.isLeaving })
}

func (s *service) readyNames() (names []string) {
	for _, p := range s.ready() {
		names = append(names, p.Pod.Name)
	}
	return names
}

// byName returns the target of a client that names the Service.
func (s *service) byName() string {
	return fmt.Sprintf("dns:///%s.%s:%d", s.name, s.w.node.API.NS, port)
}

// byAddress returns the target of a client that balances over the addresses of today's pods.
func (s *service) byAddress() string {
	var addresses []string
	for _, p := range s.pods {
		addresses = append(addresses, p.address())
	}
	return "ipv4:///" + strings.Join(addresses, ",")
}

func (s *service) byHostname(p *pod) string {
	return fmt.Sprintf("dns:///%s.%s:%d", p.hostname, s.name, port)
}

func (s *service) scaleUp() *pod {
	s.hostnames++
	return s.start(fmt.Sprint("p", s.hostnames-1), newAddress())
}

// start adds a ready pod. Its name is SERVICE-1-HOSTNAMEnNUMBER.
func (s *service) start(hostname, ip string) *pod {
	s.started++
	p := &pod{TLSPod: s.w.newPod(fmt.Sprintf("%s-1-%sn%d", s.name, hostname, s.started), s.mode, ip), hostname: hostname}
	if p.Bootstrap.PodUID != "" {
		p.StartSidecar()
	}
	p.isFollower.Store(s.leader != "" && s.leader != hostname)
	s.pods = append(s.pods, p)
	s.publish()
	s.serve(p)
	return p
}

// serve starts a pod's server, and makes the pod ready unless it is a follower.
func (s *service) serve(p *pod) {
	p.Serve(grpcService, grpc.UnaryInterceptor(p.intercept))
	s.setReady(p, true)
}

// setLeader gives a pod a role.
func (s *service) setLeader(p *pod, isLeader bool) {
	if isLeader {
		s.leader = p.hostname
	}
	p.isFollower.Store(!isLeader)
	s.setReady(p, isLeader)
}

func (s *service) setReady(p *pod, isReady bool) {
	isReady = isReady && !p.isFollower.Load()
	p.isReady, p.Pod = isReady, s.w.node.API.SetReady(s.w.t, p.Pod, isReady)
	s.publish()
}

func (s *service) terminate(p *pod) {
	p.isLeaving = true
	s.w.node.API.Terminate(s.w.t, p.Pod)
	s.publish()
}

// remove deletes a pod whose server has stopped. Its address keeps refusing connections, unless [world.silence] is called.
func (s *service) remove(p *pod) {
	if p.Sidecar != nil {
		p.Sidecar.Stop()
	}
	s.pods = slices.DeleteFunc(s.pods, func(other *pod) bool { return other == p })
	s.w.node.API.Remove(s.w.t, p.Pod)
	s.publish()
}

// silence makes the node drop the packets to a pod's address.
func (w *world) silence(p *pod) {
	_, address, _ := net.ParseCIDR(p.IP + "/32")
	must(w.t, w.node.Network.RouteDel(&netlink.Route{Dst: address, Scope: netlink.SCOPE_LINK}))
}

// shutDown stops a pod's server gracefully. An idle client may not respond to GOAWAY, so the grace period is short.
func (p *pod) shutDown() {
	kill := time.AfterFunc(500*time.Millisecond, p.Server.Stop)
	defer kill.Stop()
	p.Server.GracefulStop()
}

func (p *pod) address() string { return fmt.Sprint(p.IP, ":", port) }

func (p *pod) intercept(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	switch {
	case p.hangs.Load():
		<-ctx.Done()
		return nil, ctx.Err()
	case p.fails.Load():
		return nil, status.Error(codes.Unavailable, "as requested")
	case p.isFollower.Load():
		return nil, status.Error(codes.FailedPrecondition, "not the leader")
	}
	return next(ctx, request)
}
