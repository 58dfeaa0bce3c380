package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

const (
	largeNodes     = 500 // as in clusterPods
	podsPerService = 10
	// runningAgents counts four relays and one agent that uses the relayed pod watch. Their pods have their own
	// revision.
	runningAgents   = 5
	agentsNamespace = "default"
)

// largeCluster is an API server with pods, their Services and EndpointSlices, and the pod of an agent on each node.
type largeCluster struct {
	r    *runner
	api  *harness.APIServer
	pods int // excluding agent pods
}

// fill writes all objects.
func (c *largeCluster) fill(ctx context.Context) error {
	var services []*corev1.Service
	var endpoints []*discoveryv1.EndpointSlice
	for i := range c.pods / podsPerService {
		slice := endpointSlice(i)
		endpoints = append(endpoints, slice)
		services = append(services, &corev1.Service{ObjectMeta: slice.ObjectMeta, Spec: corev1.ServiceSpec{
			ClusterIP: corev1.ClusterIPNone, Selector: map[string]string{"app": slice.Name}, Ports: []corev1.ServicePort{{Name: "http", Port: 80}},
		}})
	}
	agents := slices.Collect(clusterPods(c.pods, c.pods+largeNodes, largeNodes))
	for i, p := range agents {
		p.Namespace, p.Name, p.Spec.HostNetwork = agentsNamespace, fmt.Sprint("agent-", i), true
		p.Labels = map[string]string{"controller-revision-hash": fmt.Sprint(i < runningAgents)}
		p.Status.PodIP, p.Status.PodIPs = "127.0.0.1", []corev1.PodIP{{IP: "127.0.0.1"}}
	}
	return errors.Join(c.api.WriteServices(ctx, slices.Values(services)), c.api.WriteSlices(ctx, slices.Values(endpoints)),
		c.api.WritePods(ctx, slices.Values(agents)), writePods(ctx, c.api, clusterPods(0, c.pods, podsPerService), c.pods+largeNodes))
}

// endpointSlice returns the slice of a Service.
func endpointSlice(service int) *discoveryv1.EndpointSlice {
	name := fmt.Sprint("checkout-", service)
	s := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: benchNamespace, Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Name: new("http"), Port: new(int32(8080))}},
	}
	for p := range clusterPods(service*podsPerService, (service+1)*podsPerService, podsPerService) {
		s.UID, s.ManagedFields = p.OwnerReferences[0].UID, p.ManagedFields[:1]
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{p.Status.PodIP}, NodeName: new(p.Spec.NodeName), Zone: new(p.Labels[corev1.LabelTopologyZone]),
			Conditions: discoveryv1.EndpointConditions{Ready: new(true), Serving: new(true), Terminating: new(false)},
			TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID},
		})
	}
	return s
}

// Events per pod replacement: five until the new pod is ready, three as the old pod terminates, and two EndpointSlice
// events for each of the two pods.
const podEvents, sliceEvents = 8, 4

// replacePods generates the events for n pod replacements, at up to 50 per second. It calls drain before each
// replacement, because the API server may end a watch that falls ten events behind.
func (c *largeCluster) replacePods(ctx context.Context, n int, drain func()) (err error) {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for i := 0; i < n*(podEvents+sliceEvents) && err == nil; i++ {
		event := i % (podEvents + sliceEvents)
		if event == 0 {
			drain()
		}
		<-tick.C
		if pod := i * 37 % c.pods; event < podEvents {
			err = c.api.WritePods(ctx, clusterPods(pod, pod+1, podsPerService))
		} else {
			err = c.api.WriteSlices(ctx, slices.Values([]*discoveryv1.EndpointSlice{endpointSlice(pod / podsPerService)}))
		}
	}
	return err
}

// startAgent starts the agent of a node.
func (c *largeCluster) startAgent(ctx context.Context, node int, podWatch, kubeconfig string) (*process, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	_ = l.Close()
	dir := filepath.Join(c.r.dir, fmt.Sprint("node-", node))
	command := []string{fmt.Sprint("POD_NAME=agent-", node), "POD_NAMESPACE=" + agentsNamespace, c.r.bin}
	args := rig.SocketsIn(dir).TestAgentArgs("--node-name", fmt.Sprint("node-", node),
		"--kubeconfig", kubeconfig, "--pod-watch", podWatch, "--peer-address", l.Addr().String())
	return startUntil(ctx, agentReady, dir, "env", append(command, args...)...)
}

// recordedAgent is an agent with the watches that it has opened.
type recordedAgent struct {
	*process
	role    string
	watches []string // paths with queries, in which NODE stands for the name of the node
}

var loggedRole = regexp.MustCompile(`role=(\w+)`)

// loggedFallback matches the log line of an agent without relays.
var loggedFallback = regexp.MustCompile(`watching all pods directly`)

// startRecordedAgent starts an agent behind a recording proxy, which stops with the agent.
func (c *largeCluster) startRecordedAgent(ctx context.Context, node int, podWatch string) (*recordedAgent, error) {
	target, err := url.Parse(c.api.Config.Host)
	if err != nil {
		return nil, err
	}
	proxy, opened := httputil.NewSingleHostReverseProxy(target), make(chan string, 100)
	if proxy.Transport, err = rest.TransportFor(c.api.Config); err != nil {
		return nil, err
	}
	proxy.ModifyResponse = func(r *http.Response) error {
		if q := r.Request.URL.Query(); q.Has("sendInitialEvents") && r.StatusCode == http.StatusOK && len(opened) < cap(opened) {
			q.Del("timeoutSeconds")
			opened <- r.Request.URL.Path + "?" + strings.ReplaceAll(q.Encode(), fmt.Sprint("node-", node), "NODE")
		}
		return nil
	}
	server := httptest.NewServer(proxy)
	a, kubeconfig := &recordedAgent{role: podWatch}, filepath.Join(c.r.dir, fmt.Sprint("kubeconfig-", node))
	defer func() { _ = os.Remove(kubeconfig) }()
	if err = clientcmd.WriteToFile(clientcmdapi.Config{
		Clusters: map[string]*clientcmdapi.Cluster{"c": {Server: server.URL}}, Contexts: map[string]*clientcmdapi.Context{"c": {Cluster: "c"}}, CurrentContext: "c",
	}, kubeconfig); err == nil {
		a.process, err = c.startAgent(ctx, node, podWatch, kubeconfig)
	}
	if err != nil {
		server.Close()
		return nil, err
	}
	go func() { <-a.Done; server.Close() }()
	for len(opened) > 0 {
		a.watches = append(a.watches, <-opened)
	}
	if m := loggedRole.FindStringSubmatch(a.printed()); m != nil {
		a.role = m[1]
	}
	return a, nil
}

// runAgents runs real agents. It returns the watches of each role, and compares an agent that uses the relayed pod
// watch with one that watches all pods.
func (c *largeCluster) runAgents(ctx context.Context) (map[string][]string, []result, error) {
	ctx, cancel := context.WithCancel(ctx) // stops the agents
	defer cancel()
	var agents [runningAgents]*recordedAgent
	var starts errgroup.Group
	for i := range agents {
		starts.Go(func() (err error) { agents[i], err = c.startRecordedAgent(ctx, i, "lean"); return err })
	}
	if err := starts.Wait(); err != nil {
		return nil, nil, err
	}
	lean := slices.IndexFunc(agents[:], func(a *recordedAgent) bool { return a.role == "lean" })
	if lean < 0 {
		return nil, nil, fmt.Errorf("no agent uses the relayed pod watch: %s", agents[0].printed())
	}
	agents[lean].stop() // it may have given up on relays that started at the same time
	watches := map[string][]string{"relay": agents[(lean+1)%runningAgents].watches}
	ready, memory := map[string][]time.Duration{}, map[string]footprint{}
	for _, role := range []string{"lean", "all"} {
		recorded, err := c.startRecordedAgent(ctx, lean, role)
		if err != nil {
			return nil, nil, err
		}
		recorded.stop()
		watches[role] = recorded.watches
		for round := range 3 {
			a, err := c.startAgent(ctx, lean, role, c.api.Kubeconfig)
			if err != nil {
				return nil, nil, err
			}
			if round == 0 {
				if memory[role], err = a.settledMemory(ctx, c.r); err != nil {
					return nil, nil, err
				}
			}
			a.stop()
			if log := recorded.printed() + a.printed(); loggedFallback.MatchString(log) {
				return nil, nil, fmt.Errorf("the agent has no relays: %s", log)
			}
			ready[role] = append(ready[role], a.readyAfter)
		}
	}
	return watches, []result{
		compareMedians("watch/agent/start", ready["lean"], ready["all"]),
		newResult("watch/agent/memory", "MB", memory["lean"].now, memory["all"].now),
		newResult("watch/agent/memory-peak", "MB", memory["lean"].peak, memory["all"].peak),
	}, nil
}
