//go:build integration

package differential_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

const (
	servicePort = 80
	targetPort  = 50051

	// These are the second byte of an address.
	serviceRange = 96
	podRange     = 244
)

// service is a Service and its workload.
type service struct {
	name       string
	grpcName   string
	index      int // unique on the node
	family     family
	route      string
	options    options
	maxStreams uint32
	attempts   *attemptLog

	mishap      mishap // the current one, if any
	leader      *pod   // if not nil, the other pods are unready
	recreations int
	silent      []*pod // former pods, whose addresses drop new connections
	revision    int
	ready       []*pod
	terminating []*pod
}

func (s *service) authority() string { return fmt.Sprintf("%s.prod:%d", s.name, servicePort) }

// addrs returns an address in each of the Service's families, IPv4 first.
func (s *service) addrs(addressRange byte, host int) (all []netip.Addr) {
	if s.family != ipv6 {
		all = append(all, netip.AddrFrom4([4]byte{10, addressRange, byte(s.index), byte(host)}))
	}
	if s.family != ipv4 {
		all = append(all, netip.AddrFrom16([16]byte{0xfd, addressRange, 14: byte(s.index), 15: byte(host)}))
	}
	return all
}

func (s *service) clusterIPs() []netip.Addr { return s.addrs(serviceRange, 1+s.recreations) }

// passesProbe reports whether a running pod is ready.
func (s *service) passesProbe(p *pod) bool {
	return s.mishap != unreadyPods && s.mishap != newLeader && (s.leader == nil || p == s.leader)
}

// backends returns the pods to which kube-proxy sends new connections.
func (s *service) backends() []*pod {
	if s.mishap != "" {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.ready), func(p *pod) bool { return !s.passesProbe(p) })
}

// dialAddresses returns the addresses in the order in which clients try them.
func (s *service) dialAddresses() (all []string) {
	for _, ip := range slices.Backward(s.clusterIPs()) {
		all = append(all, netip.AddrPortFrom(ip, servicePort).String())
	}
	return all
}

// startRevision starts three pods near the clients, and a distant pod if that matters. It must run in the node's
// network namespace.
func (s *service) startRevision(ctx context.Context) error {
	s.revision++
	for i := range 4 {
		p := &pod{
			name:     fmt.Sprintf("%s-%d-%c", s.name, s.revision, 'a'+i),
			service:  s,
			revision: s.revision,
			addrs:    s.addrs(podRange, 4*s.revision+i),
			isFar:    i == 3,
		}
		if p.isFar && !s.options.has(locality) {
			break
		}
		if err := p.start(ctx); err != nil {
			return err
		}
		s.ready = append(s.ready, p)
	}
	return nil
}

func (s *service) stopTerminatingPods() {
	for _, p := range s.terminating {
		p.stop()
	}
	s.terminating = nil
}

// objects returns the Kubernetes objects.
func (s *service) objects(t *testing.T) (all []any) {
	var pods []*corev1.Pod
	for _, p := range slices.Concat(s.ready, s.terminating) {
		object := s.podObject(p)
		pods, all = append(pods, object), append(all, object)
	}
	if s.route != "" {
		rules := fmt.Sprintf("  - backendRefs: [{name: %s, port: %d}]", s.name, servicePort)
		all = append(all, testbed.NewRoute(t, s.route, "prod", s.name, s.name, rules))
	}
	if s.mishap.deletesService() {
		return all
	}
	if s.mishap == wrongSelector {
		pods = nil
	}
	objects := testbed.NewService(s.name, 0, "grpc", pods...)
	svc := objects[0].(*corev1.Service)
	svc.UID += types.UID(strconv.Itoa(s.recreations))
	if s.mishap == wrongSelector {
		svc.Spec.Selector = map[string]string{"app": "typo"}
	}
	svc.Spec.ClusterIP = s.clusterIPs()[0].String()
	svc.Spec.Ports[0].TargetPort = intstr.FromInt32(targetPort)
	svc.Spec.SessionAffinity = corev1.ServiceAffinity(s.options[affinity])
	if s.options.has(waitForReady) {
		svc.Annotations = map[string]string{annotations.WaitForReady: s.options[waitForReady]}
	}
	for i, ip := range s.clusterIPs() {
		ipFamily := corev1.IPv4Protocol
		if ip.Is6() {
			ipFamily = corev1.IPv6Protocol
		}
		svc.Spec.ClusterIPs, svc.Spec.IPFamilies = append(svc.Spec.ClusterIPs, ip.String()), append(svc.Spec.IPFamilies, ipFamily)
		// A Service without pods has an empty EndpointSlice.
		slice := testbed.NewService(s.name, 0, "grpc", testbed.NewPod("none-1-a", "", targetPort))[1].(*discoveryv1.EndpointSlice)
		slice.Name, slice.AddressType, slice.Endpoints = fmt.Sprint(s.name, "-", i), discoveryv1.AddressType(ipFamily), nil
		for j, p := range pods {
			e := objects[1].(*discoveryv1.EndpointSlice).Endpoints[j]
			e.Addresses, e.NodeName = []string{p.Status.PodIPs[i].IP}, &p.Spec.NodeName
			slice.Endpoints = append(slice.Endpoints, e)
		}
		all = append(all, slice)
	}
	return append(all, svc)
}

func (s *service) podObject(p *pod) *corev1.Pod {
	o := testbed.NewPod(p.name, p.addrs[0].String(), targetPort)
	for _, addr := range p.addrs[1:] {
		o.Status.PodIPs = append(o.Status.PodIPs, corev1.PodIP{IP: addr.String()})
	}
	o.Spec.Containers[0].Image = fmt.Sprint(s.name, ":", p.revision)
	o.Labels["app"], o.Labels[corev1.LabelTopologyZone] = s.name, "near"
	if p.isFar {
		o.Spec.NodeName, o.Labels[corev1.LabelTopologyZone] = "n2", "far"
	}
	o.Annotations = map[string]string{}
	for _, row := range optionTable {
		if s.options.has(row.option) && !slices.Contains([]option{affinity, waitForReady, upstreams}, row.option) {
			o.Annotations[row.key] = s.options[row.option]
		}
	}
	if s.options.has(hedging) {
		o.Annotations[annotations.IdempotentMethods] = fmt.Sprintf("%s/Get, %[1]s/GetTroubled", s.grpcName)
	}
	if slices.Contains(s.terminating, p) {
		testbed.Terminate(o)
	}
	if !s.passesProbe(p) {
		o.Status.Conditions[0].Status = corev1.ConditionFalse
	}
	return o
}
