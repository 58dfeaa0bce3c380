//go:build integration

package kube_test

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/harness"
)

// The node controller marks the pods of a NotReady node, and the EndpointSlice controller follows.
// https://github.com/kubernetes/kubernetes/issues/127065 describes a cluster where this removed every endpoint although
// all nodes were healthy.
func TestPodsOfNotReadyNodesOnTheAPIServer(t *testing.T) {
	api := harness.StartAPIServer(t)
	ns := api.Namespace(t)
	config := rest.CopyConfig(api.Config)
	t.Cleanup(func() { harness.CloseIdleConnections(config) })
	directory := nodecache.New(nodecache.Options{})
	directory.SetNodeStates(map[string]nodecache.NodeState{"n1": nodecache.NodeAnswers, "n2": nodecache.NodeAnswers})
	store := kube.NewStore(directory, nil)
	agents := store.TrackAgents(ns)
	source, err := kube.NewCluster(config, "test", store, nil)
	if err != nil {
		t.Fatal(err)
	}

	service, err := api.Client.CoreV1().Services(ns).Create(t.Context(), &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Name: "grpc", Port: 50051}}},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var pods []*corev1.Pod
	for i := range 2 {
		pod := readyPod(fmt.Sprint("web-", i), "", fmt.Sprint("10.0.0.", i+1))
		pod.Namespace, pod.Spec.NodeName = ns, fmt.Sprint("n", i+1)
		pod.Annotations = map[string]string{kube.PeerAnnotation: "9642 sha256:5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d5d"}
		status := pod.Status
		status.Conditions = append(status.Conditions, corev1.PodCondition{Type: corev1.ContainersReady, Status: corev1.ConditionTrue})
		made := api.CreatePod(t, pod)
		t.Cleanup(func() { api.Remove(t, made) })
		pods = append(pods, api.SetStatus(t, ns, made.Name, func(s *corev1.PodStatus) { *s = status }))
	}
	// writeSlice writes what the EndpointSlice controller makes of the pods.
	var slice *discoveryv1.EndpointSlice
	writeSlice := func() {
		t.Helper()
		port, name := int32(50051), "grpc"
		next := &discoveryv1.EndpointSlice{
			ObjectMeta:  metav1.ObjectMeta{Name: "web-1", Labels: map[string]string{discoveryv1.LabelServiceName: service.Name}},
			AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Name: &name, Port: &port}},
		}
		for _, p := range pods {
			ready, terminating := p.Status.Conditions[0].Status == corev1.ConditionTrue, false
			next.Endpoints = append(next.Endpoints, discoveryv1.Endpoint{
				Addresses: []string{p.Status.PodIP}, Conditions: discoveryv1.EndpointConditions{Ready: &ready, Serving: &ready, Terminating: &terminating},
				NodeName: &p.Spec.NodeName, TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: ns, Name: p.Name, UID: p.UID},
			})
		}
		objects := api.Client.DiscoveryV1().EndpointSlices(ns)
		if slice == nil {
			slice, err = objects.Create(t.Context(), next, metav1.CreateOptions{})
		} else {
			next.ResourceVersion = slice.ResourceVersion
			slice, err = objects.Update(t.Context(), next, metav1.UpdateOptions{})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	writeSlice()
	run(t, source)
	waitSynced(t, source)
	wait := func(what string, want ...nodecache.PodState) {
		t.Helper()
		eventually(t, func() string {
			view := directory.Service(nodecache.Name{Namespace: ns, Name: "web"})
			if view == nil {
				return "no Service"
			}
			var states []nodecache.PodState
			for _, e := range view.Endpoints {
				states = append(states, e.State)
			}
			if !slices.Equal(states, want) {
				return fmt.Sprintf("%s: the endpoints are %v, want %v", what, states, want)
			}
			return ""
		})
	}
	mark := func(i int, change func(*corev1.Pod)) {
		t.Helper()
		pods[i] = api.SetStatus(t, ns, pods[i].Name, func(s *corev1.PodStatus) {
			pod := &corev1.Pod{Status: *s}
			change(pod)
			*s = pod.Status
		})
	}
	markReady := func(pod *corev1.Pod) { pod.Status.Conditions[0].Status = corev1.ConditionTrue }

	wait("all nodes are Ready", nodecache.Serving, nodecache.Serving)
	mark(0, podtest.MarkNodeNotReady)
	wait("one node is NotReady", nodecache.OnNotReadyNode, nodecache.Serving)
	mark(1, podtest.MarkNodeNotReady)
	wait("all are", nodecache.OnNotReadyNode, nodecache.OnNotReadyNode)
	writeSlice()
	wait("the EndpointSlice says so", nodecache.OnNotReadyNode, nodecache.OnNotReadyNode)
	for node, all := range agents.TakeChanges() {
		if len(all) != 1 || all[0].State != kube.AgentReady {
			t.Errorf("the agents of node %s are %+v, want one that is ready", node, all)
		}
	}
	for _, n := range directory.Nodes() {
		if !n.NotReady || n.Ready || n.State != nodecache.NodeAnswers || n.Endpoints != 1 {
			t.Errorf("node %+v", n)
		}
	}
	mark(0, func(pod *corev1.Pod) {
		pod.Status.Conditions[0].Reason, pod.Status.Conditions[1].Status = "ContainersNotReady", corev1.ConditionFalse
	})
	wait("a container of one fails", nodecache.Absent, nodecache.OnNotReadyNode)
	mark(1, markReady)
	eventually(t, func() string {
		if p := store.Pod(ns, pods[1].Name); p.NodeNotReady {
			return "the pod is not Ready again"
		}
		return ""
	})
	wait("the EndpointSlice does not say yet that the node is Ready", nodecache.Absent, nodecache.OnNotReadyNode)
	writeSlice()
	wait("it does", nodecache.Absent, nodecache.Serving)
}
