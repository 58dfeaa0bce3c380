//go:build integration

package healthy_test

import (
	"maps"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	servicePort = 80
	targetPort  = 50051
	replicas    = 2
)

// workload is a Deployment of gRPC servers, with its Service and EndpointSlice.
type workload struct {
	w    *world
	name string
	kind kind

	revision     int
	lastRevision int
	pods         []*server
	calls        atomic.Int64
	isBroken     atomic.Bool // fails every call

	clusterIP string
	hasSlice  bool
	endpoints map[*server]discoveryv1.EndpointConditions
	natTarget string // where kube-proxy sends the ClusterIP
}

// The states of an endpoint.
var (
	starting    = discoveryv1.EndpointConditions{Ready: new(false), Serving: new(false), Terminating: new(false)}
	ready       = discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true), Terminating: new(false)}
	terminating = discoveryv1.EndpointConditions{Ready: new(false), Serving: new(true), Terminating: new(true)}
)

func (l *workload) grpcService() string { return "shop.v1." + l.name }
func (l *workload) authority() string   { return l.name + ":80" }

func (l *workload) portName() string {
	if l.kind == unmarkedPort {
		return ""
	}
	return "grpc"
}

// addWorkload creates a Service and its pods, in any order.
func (w *world) addWorkload(name string, k kind) *workload {
	l := &workload{
		w:            w,
		name:         name,
		kind:         k,
		revision:     1,
		lastRevision: 1,
		endpoints:    map[*server]discoveryv1.EndpointConditions{},
	}
	w.T.Cleanup(func() { l.setNAT("") })
	actors := [][]func(){{l.createService}}
	for range replicas {
		s := l.newServer(l.revision)
		l.pods = append(l.pods, s)
		actors = append(actors, s.startEvents()...)
	}
	w.interleave(actors...)
	for _, s := range l.pods {
		s.watch()
	}
	w.servers = append(w.servers, l)
	w.observer.watch(explainWorkload(w.qualified(name)))
	w.observer.watch(explainService(w.qualified(name)))
	if k == ordinary || k == idleSidecar {
		w.Agent.WaitProviderIn(w.API.NS, l.grpcService(), l.podNames()+", 0 conflicting")
		w.observer.watch(explainService(l.grpcService()))
	}
	return l
}

func (l *workload) podNames() string {
	var names []string
	for _, s := range l.pods {
		names = append(names, s.name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// delete removes a workload that has no clients any more.
func (l *workload) delete() {
	w := l.w
	w.observer.unwatch(explainWorkload(w.qualified(l.name)))
	w.observer.unwatch(explainService(w.qualified(l.name)))
	w.observer.unwatch(explainService(l.grpcService()))
	actors := [][]func(){{l.deleteService}}
	for _, s := range l.pods {
		s.unwatch()
		actors = append(actors, s.stopEvents()...)
	}
	w.interleave(actors...)
	must(w.T, w.API.Client.DiscoveryV1().EndpointSlices(w.API.NS).Delete(w.T.Context(), l.name, metav1.DeleteOptions{}))
}

func (l *workload) addPod() {
	s := l.newServer(l.revision)
	l.w.interleave(s.startEvents()...)
	s.watch()
	l.pods = append(l.pods, s)
}

func (l *workload) removeOldestPod() {
	s := l.pods[0]
	l.pods = l.pods[1:]
	s.unwatch()
	l.w.interleave(s.stopEvents()...)
}

func (l *workload) scaleDown() {
	if l.kind == unmarkedPort && len(l.pods) == replicas {
		l.addPod() // a port with one endpoint is not load-balanced
	}
	l.removeOldestPod()
}

// rollOut replaces the pods one by one, with a surge of one.
func (l *workload) rollOut() {
	l.lastRevision++
	l.revision = l.lastRevision
	for range len(l.pods) {
		l.addPod()
		l.removeOldestPod()
	}
}

// undoRollout stops the first pod of a new revision as soon as it is ready, so discovery may not finish.
func (l *workload) undoRollout() {
	l.lastRevision++
	s := l.newServer(l.lastRevision)
	s.isSlowToReflect = true
	l.w.interleave(s.startEvents()...)
	l.w.interleave(s.stopEvents()...)
}

func (l *workload) createService() {
	w := l.w
	service, err := w.API.Client.CoreV1().Services(w.API.NS).Create(w.T.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: l.name},
		Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": l.name},
			Ports:    []corev1.ServicePort{{Name: l.portName(), Port: servicePort, TargetPort: intstr.FromInt(targetPort)}},
		},
	}, metav1.CreateOptions{})
	must(w.T, err)
	l.clusterIP = service.Spec.ClusterIP
	l.syncKubeProxy()
}

func (l *workload) deleteService() {
	w := l.w
	must(w.T, w.API.Client.CoreV1().Services(w.API.NS).Delete(w.T.Context(), l.name, metav1.DeleteOptions{}))
}

func (l *workload) listed() []*server {
	return slices.SortedFunc(maps.Keys(l.endpoints), func(a, b *server) int { return strings.Compare(a.name, b.name) })
}

// writeSlice acts as the EndpointSlice controller.
func (l *workload) writeSlice() {
	w := l.w
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: l.name, Labels: map[string]string{discoveryv1.LabelServiceName: l.name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: new(l.portName()), Port: new(int32(targetPort))}},
	}
	for _, s := range l.listed() {
		target := &corev1.ObjectReference{Kind: "Pod", Namespace: w.API.NS, Name: s.name}
		if s.object != nil {
			target.UID = s.object.UID
		}
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses:  []string{s.ip},
			Conditions: l.endpoints[s],
			NodeName:   new("n1"),
			TargetRef:  target,
		})
	}
	api := w.API.Client.DiscoveryV1().EndpointSlices(w.API.NS)
	var err error
	if l.hasSlice {
		_, err = api.Update(w.T.Context(), slice, metav1.UpdateOptions{})
	} else {
		_, err = api.Create(w.T.Context(), slice, metav1.CreateOptions{})
	}
	must(w.T, err)
	l.hasSlice = true
	l.syncKubeProxy()
}

// syncKubeProxy sends the connections that are not redirected to a ready endpoint.
func (l *workload) syncKubeProxy() {
	if l.clusterIP == "" {
		return
	}
	target := ""
	for _, s := range l.listed() {
		if *l.endpoints[s].Ready {
			target = s.address()
		}
	}
	l.setNAT(target)
}

// setNAT replaces the Service's DNAT rule. An empty target only removes the rule.
func (l *workload) setNAT(target string) {
	t := l.w.T
	if target == l.natTarget {
		return
	}
	testbed.RequireOwnNetwork(t)
	change := func(action, to string) {
		cmd := exec.Command(harness.Program(t, "iptables"),
			"-w", "-t", "nat", action, "PREROUTING", "-p", "tcp", "-d", l.clusterIP, "-j", "DNAT", "--to", to)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", cmd, err, out)
		}
	}
	if target != "" {
		change("-I", target)
	}
	if l.natTarget != "" {
		change("-D", l.natTarget)
	}
	l.natTarget = target
}
