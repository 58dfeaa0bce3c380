//go:build integration

package healthy_test

import (
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	discoveryv1 "k8s.io/api/discovery/v1"
)

const (
	servicePort = 80
	targetPort  = 50051
	replicas    = 2
)

// workload is a Deployment of gRPC servers, with its Services.
type workload struct {
	w    *world
	name string
	kind kind

	revision     int
	lastRevision int
	pods         []*server
	calls        atomic.Int64
	isBroken     atomic.Bool // fails every call

	service   *service
	canary    *service // nil without a route
	endpoints map[*server]discoveryv1.EndpointConditions
}

// The states of an endpoint.
var (
	starting    = discoveryv1.EndpointConditions{Ready: new(false), Serving: new(false), Terminating: new(false)}
	ready       = discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true), Terminating: new(false)}
	terminating = discoveryv1.EndpointConditions{Ready: new(false), Serving: new(true), Terminating: new(true)}
)

func (l *workload) grpcService() string { return "shop.v1." + l.name }
func (l *workload) authority() string   { return l.name + ":80" }

// mainMethod returns the path of the method that gets most calls.
func (l *workload) mainMethod() string {
	if l.kind == onlyWatched {
		return l.watchMethod()
	}
	return "/" + l.grpcService() + "/Say"
}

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
	l.service = l.newService(name)
	actors := [][]func(){{l.service.create}}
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
	if k != noReflection && k != unmarkedPort {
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
	actors := [][]func(){{l.service.delete}}
	for _, s := range l.pods {
		s.unwatch()
		actors = append(actors, s.stopEvents()...)
	}
	w.interleave(actors...)
	l.service.deleteSlice()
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

func (l *workload) listed() []*server {
	return slices.SortedFunc(maps.Keys(l.endpoints), func(a, b *server) int { return strings.Compare(a.name, b.name) })
}

func (l *workload) writeSlices() {
	l.service.writeSlice()
	if l.canary != nil {
		l.canary.writeSlice()
	}
}
