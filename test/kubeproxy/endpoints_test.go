//go:build integration

// Package kubeproxy compares the endpoints that Envoy calls with those to which kube-proxy sends connections.
package kubeproxy_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// view is a Service with its EndpointSlices, as a node sees it. It is the input of tools/pins/kube/endpoints.
type view struct {
	Node, Zone, Port string
	Service          corev1.Service
	Slices           []discoveryv1.EndpointSlice

	pods   []*corev1.Pod
	lacks  map[string]bool // UIDs of pods that reflection rules out
	number int
}

// A sidecar calls the same endpoints of a Service's port as the kube-proxy of its node, except for the pods that are known to
// lack the gRPC service.
func TestCallsGoWhereKubeProxySendsConnections(t *testing.T) {
	path := harness.Tool(t, tools.KubeProxyEndpoints)
	const n = 1000
	rnd := testseed.Rand(1, 2)
	views, left := make([]view, n), make([]view, n)
	for i := range views {
		views[i] = random(rnd, i)
		left[i] = views[i].narrowed()
	}
	input, err := json.Marshal(left)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), path)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), os.Stderr
	output, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	var want [][]string
	if err := json.Unmarshal(output, &want); err != nil || len(want) != n {
		t.Fatalf("%d answers to %d cases: %v", len(want), n, err)
	}
	some := 0
	for i := range views {
		if got := called(t, &views[i]); !slices.Equal(got, want[i]) {
			text, _ := json.MarshalIndent(&views[i], "", " ")
			t.Fatalf("case %d: calls go to %v, kube-proxy sends connections to %v\n%s", i, got, want[i], text)
		}
		if len(want[i]) > 0 {
			some++
		}
	}
	if some < n/2 {
		t.Errorf("only %d of %d cases have an endpoint", some, n)
	}
}

// narrowed returns the view without the endpoints that lack the gRPC service by reflection.
func (v *view) narrowed() view {
	out := *v
	out.Slices = nil
	for _, s := range v.Slices {
		s.Endpoints = slices.DeleteFunc(slices.Clone(s.Endpoints), func(e discoveryv1.Endpoint) bool {
			return e.TargetRef != nil && v.lacks[string(e.TargetRef.UID)]
		})
		out.Slices = append(out.Slices, s)
	}
	return out
}

// called returns the endpoints that get the calls of pkg.S to the Service's port from
// a sidecar of the node: the healthy ones of the first priority.
func called(t *testing.T, v *view) []string {
	t.Helper()
	dir := nodecache.New(nodecache.Options{})
	store := kube.NewStore(dir, nil)
	store.UpsertService(kube.ConvertService(&v.Service))
	for i := range v.Slices {
		store.UpsertSlice(kube.ConvertSlice(&v.Slices[i]))
	}
	for _, p := range v.pods {
		store.Upsert(kube.Convert(p))
	}
	c, err := resources.New(resources.Options{Here: v.Node, Report: func(id xds.ID, err error) { t.Errorf("%v: %v", id, err) }})
	if err != nil {
		t.Fatal(err)
	}
	c.Relocate(dir, nodecache.NodeLocation{Zone: v.Zone})
	u, _ := c.RequestClusters(dir, "web", "/unknown.sock", []string{fmt.Sprintf("at/web.prod:%d/pkg.S", v.number)}, 1)
	out := []string{}
	for _, r := range u.Set {
		if r.Type != xds.Endpoint {
			continue
		}
		cla := &endpointv3.ClusterLoadAssignment{}
		if err := r.Body.UnmarshalTo(cla); err != nil {
			t.Fatal(err)
		}
		for _, group := range cla.GetEndpoints() {
			for _, e := range group.GetLbEndpoints() {
				a := e.GetEndpoint().GetAddress().GetSocketAddress()
				if slices.Contains(v.Service.Spec.ClusterIPs, a.GetAddress()) {
					continue // ClusterIP fallback, handled by kube-proxy itself
				}
				if group.GetPriority() == 0 && e.GetHealthStatus() == corev3.HealthStatus_HEALTHY {
					out = append(out, hostPort(a.GetAddress(), a.GetPortValue()))
				}
			}
		}
	}
	slices.Sort(out)
	return out
}

func hostPort(host string, port uint32) string {
	if slices.Contains([]byte(host), ':') {
		return fmt.Sprintf("[%s]:%d", host, port)
	}
	return fmt.Sprintf("%s:%d", host, port)
}

func pick[T any](rnd *rand.Rand, from ...T) T { return from[rnd.IntN(len(from))] }

// random returns a random Service. Most have EndpointSlices like those of Kubernetes' own controller, whose conditions follow
// the pods. Others have arbitrary slices, as another controller may write them.
func random(rnd *rand.Rand, n int) view {
	zones := map[string]string{"n1": "z1", "n2": "z1", "n3": "z2", "n4": "z3"}
	node := pick(rnd, "n1", "n2", "n3")
	v := view{Node: node, Zone: pick(rnd, zones[node], zones[node], ""), Port: pick(rnd, "grpc", "admin"), lacks: map[string]bool{}}
	families := pick(rnd, []corev1.IPFamily{"IPv4"}, []corev1.IPFamily{"IPv6"}, []corev1.IPFamily{"IPv4", "IPv6"}, []corev1.IPFamily{"IPv6", "IPv4"})
	policy := pick(rnd, corev1.ServiceInternalTrafficPolicyCluster, corev1.ServiceInternalTrafficPolicyCluster, corev1.ServiceInternalTrafficPolicyLocal)
	distribution := pick(rnd, "", "", "PreferClose", "PreferSameZone", "PreferSameNode")
	v.Service = corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "prod", Name: "web", UID: "web"},
		Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeClusterIP, Selector: map[string]string{"app": "web"}, IPFamilies: families,
			InternalTrafficPolicy: &policy, PublishNotReadyAddresses: rnd.IntN(5) == 0,
			Ports: []corev1.ServicePort{{Name: "grpc", Port: 50051, Protocol: "TCP"}, {Name: "admin", Port: 80, Protocol: "TCP"}},
		},
	}
	if distribution != "" {
		v.Service.Spec.TrafficDistribution = &distribution
	}
	v.number = map[string]int{"grpc": 50051, "admin": 80}[v.Port]
	for _, f := range families {
		v.Service.Spec.ClusterIPs = append(v.Service.Spec.ClusterIPs, map[corev1.IPFamily]string{"IPv4": "10.96.0.1", "IPv6": "fd00:96::1"}[f])
	}
	v.Service.Spec.ClusterIP = v.Service.Spec.ClusterIPs[0]
	slicesOf := map[string]*discoveryv1.EndpointSlice{}
	foreign := rnd.IntN(4) == 0
	hinted := rnd.IntN(8) != 0 // else one endpoint lacks its hints
	for i := range rnd.IntN(8) {
		uid, at := fmt.Sprint("pod-", i), pick(rnd, "n1", "n2", "n3", "n4")
		ready, terminating := rnd.IntN(3) > 0, rnd.IntN(4) == 0
		e := discoveryv1.Endpoint{NodeName: new(at), Zone: new(zones[at])}
		if foreign {
			e.Conditions = discoveryv1.EndpointConditions{Ready: pick(rnd, nil, new(true), new(false)), Serving: pick(rnd, nil, new(true), new(false)), Terminating: pick(rnd, nil, new(true), new(false))}
		} else {
			e.Conditions = discoveryv1.EndpointConditions{Ready: new(v.Service.Spec.PublishNotReadyAddresses || ready && !terminating), Serving: new(ready), Terminating: new(terminating)}
			e.TargetRef = &corev1.ObjectReference{Kind: "Pod", Namespace: "prod", Name: uid, UID: types.UID(uid)}
			if rnd.IntN(4) > 0 { // otherwise the agent has not seen the pod yet
				v.pods = append(v.pods, pod(uid, i, at, ready, terminating))
				if v.lacks[uid] = rnd.IntN(5) == 0; v.lacks[uid] {
					v.pods[len(v.pods)-1].Annotations = map[string]string{kube.ServicesAnnotation: "1000=pkg.Other;2000=pkg.Other;3000=pkg.Other"}
				}
			}
		}
		if distribution != "" && (hinted || i > 0) {
			e.Hints = &discoveryv1.EndpointHints{ForZones: []discoveryv1.ForZone{{Name: zones[at]}}}
			if distribution == "PreferSameNode" {
				e.Hints.ForNodes = []discoveryv1.ForNode{{Name: at}}
			}
		}
		// Pods with another number for a named port are in slices of their own, and so are pods without the port.
		ports := pick(rnd, "same", "same", "same", "other", "lacking")
		for _, f := range families {
			key := string(f) + ports
			s := slicesOf[key]
			if s == nil {
				s = &discoveryv1.EndpointSlice{
					ObjectMeta:  metav1.ObjectMeta{Namespace: "prod", Name: "web-" + fmt.Sprint(n, len(slicesOf)), Labels: map[string]string{discoveryv1.LabelServiceName: "web"}},
					AddressType: discoveryv1.AddressType(f),
				}
				number := map[string]int32{"same": 1000, "other": 3000}[ports]
				if number != 0 {
					s.Ports = append(s.Ports, discoveryv1.EndpointPort{Name: new("grpc"), Port: &number, Protocol: new(corev1.ProtocolTCP)})
				}
				if ports != "lacking" || rnd.IntN(2) == 0 {
					s.Ports = append(s.Ports, discoveryv1.EndpointPort{Name: new("admin"), Port: new(int32(2000)), Protocol: new(corev1.ProtocolTCP)})
				}
				slicesOf[key] = s
			}
			own := e
			own.Addresses = []string{address(f, i)}
			s.Endpoints = append(s.Endpoints, own)
		}
	}
	for _, s := range slicesOf {
		v.Slices = append(v.Slices, *s)
	}
	slices.SortFunc(v.Slices, func(a, b discoveryv1.EndpointSlice) int { return bytes.Compare([]byte(a.Name), []byte(b.Name)) })
	return v
}

func address(f corev1.IPFamily, i int) string {
	if f == corev1.IPv6Protocol {
		return fmt.Sprintf("fd00::%d", i+1)
	}
	return fmt.Sprintf("10.0.0.%d", i+1)
}

func pod(uid string, i int, node string, ready, terminating bool) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "prod", Name: uid, UID: types.UID(uid)}}
	p.Spec.NodeName = node
	p.Status.PodIP = address(corev1.IPv4Protocol, i)
	p.Status.PodIPs = []corev1.PodIP{{IP: address(corev1.IPv4Protocol, i)}, {IP: address(corev1.IPv6Protocol, i)}}
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: map[bool]corev1.ConditionStatus{true: "True", false: "False"}[ready]}}
	if terminating {
		p.DeletionTimestamp = &metav1.Time{}
		*p.DeletionTimestamp = metav1.Now()
	}
	return p
}
