package podrelay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

const agentsNamespace = "fingerpost"

type podMap = map[nodecache.Name]*podrecord.Pod

func newPod(namespace, name, owner, revision, node, ip string) *podrecord.Pod {
	p := podtest.ServingPod(name, name+"@"+node, ip)
	p.Namespace, p.Spec.NodeName, p.Labels = namespace, node, map[string]string{"controller-revision-hash": revision}
	podtest.OwnedBy("DaemonSet", owner, "uid")(p)
	if ip == "" {
		p.Status = corev1.PodStatus{Phase: corev1.PodPending}
	}
	return podrecord.Convert(p)
}

func nodeName(i int) string { return fmt.Sprint("node-", i) }

func agentPod(i int, revision string) *podrecord.Pod {
	return newPod(agentsNamespace, fmt.Sprintf("agent-%d-%s", i, revision), "agent", revision, nodeName(i), "")
}

func appPod(i int, node, ip string) *podrecord.Pod {
	return newPod("prod", fmt.Sprint("app-", i), fmt.Sprint("app-", i/5), "1", node, ip)
}

// cluster has real watches and servers, with an API server and a network in memory. It needs a
// synctest bubble.
type cluster struct {
	t         *testing.T
	minAgents int

	// mu protects the fields below, and those of each agent.
	mu       sync.Mutex
	pods     podMap
	agents   map[string]*agent // by node
	isDown   bool              // the API server
	isWalled bool              // agents refuse new connections
	lists    int               // of all pods
	relayed  int               // lists that relays have sent
	bytes    int               // that relays have sent
}

// agent is the Source of its Watch.
type agent struct {
	c       *cluster
	pod     *podrecord.Pod
	ctx     context.Context
	stop    context.CancelFunc
	watch   *Watch
	server  *Server
	stopAll func() // nil unless the cluster-wide watch is running

	store     podMap
	hasListed bool // the watch of all pods writes into the store
	isFrozen  bool // that watch delivers nothing and reports no error
	isStale   bool // that watch reports an error
	isSilent  bool // messages of this agent are lost
	wrong     int  // pods that were removed although they exist
}

// newCluster starts the agents simultaneously, in a cluster with 100 other pods.
func newCluster(t *testing.T, agents, minAgents int) *cluster {
	c := &cluster{t: t, minAgents: minAgents, pods: podMap{}, agents: map[string]*agent{}}
	for i := range 100 {
		c.put(appPod(i, nodeName(i%(agents+3)), "192.0.2.1")) // three nodes have no agent
	}
	for i := range agents {
		c.put(agentPod(i, "1"))
	}
	for i := range agents {
		c.start(agentPod(i, "1"))
	}
	c.checkAfter(10 * time.Second)
	return c
}

func (c *cluster) do(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *cluster) start(pod *podrecord.Pod) *agent {
	a := &agent{c: c, pod: pod, store: podMap{}}
	a.ctx, a.stop = context.WithCancel(c.t.Context())
	a.watch = NewWatch(Options{
		Node: pod.Node, Pod: pod.Key(), Release: pod.Owner.Revision, MinAgents: c.minAgents, Source: a, Dial: a.dial, Logger: slog.New(slog.DiscardHandler),
	})
	a.server = NewServer(ServerOptions{
		Release:    pod.Owner.Revision,
		WatchesAll: func() (is bool) { c.do(func() { is = a.hasListed }); return is },
		IsCurrent:  func() (is bool) { c.do(func() { is = a.hasListed && !c.isDown && !a.isStale }); return is },
		List: func(context.Context) (pods []*podrecord.Pod, _ error) {
			c.do(func() { pods, c.relayed = slices.Collect(maps.Values(a.store)), c.relayed+1 })
			return pods, nil
		},
	})
	c.do(func() { c.agents[pod.Node] = a })
	listed := make(chan struct{})
	go a.watch.Run(a.ctx, listed)
	for name, p := range c.pods {
		if a.isDirect(p) {
			a.watch.SetDirect(a.ctx, name, p)
		}
	}
	close(listed)
	return a
}

// kill stops an agent and leaves its pod in place.
func (c *cluster) kill(a *agent) {
	a.stop()
	c.do(func() { delete(c.agents, a.pod.Node) })
}

func (c *cluster) put(pod *podrecord.Pod) { c.set(pod.Key(), pod) }

// set changes a pod at the API server. A nil pod is deleted.
func (c *cluster) set(name nodecache.Name, pod *podrecord.Pod) {
	old := c.pods[name]
	c.do(func() {
		if c.pods[name] = pod; pod == nil {
			delete(c.pods, name)
		}
		for _, a := range c.agents {
			if a.hasListed && !a.isFrozen {
				a.write(name, pod)
			}
		}
	})
	for _, a := range c.agents {
		if a.isDirect(pod) {
			a.watch.SetDirect(a.ctx, name, pod)
		} else if a.isDirect(old) {
			a.watch.SetDirect(a.ctx, name, nil)
		}
	}
}

// inRole returns the agents with the role, sorted.
func (c *cluster) inRole(role Role) (agents []*agent) {
	for _, node := range slices.Sorted(maps.Keys(c.agents)) {
		if a := c.agents[node]; a.watch.State().Role == role {
			agents = append(agents, a)
		}
	}
	return agents
}

// checkAfter checks that every agent has the pods of the API server after some time.
func (c *cluster) checkAfter(d time.Duration) {
	c.t.Helper()
	time.Sleep(d)
	c.mu.Lock()
	defer c.mu.Unlock()
	for node, a := range c.agents {
		if !a.isFrozen && !maps.EqualFunc(a.store, c.pods, (*podrecord.Pod).IsEqual) {
			c.t.Fatalf("the %d pods of %s are not the %d of the cluster: %+v", len(a.store), node, len(c.pods), a.watch.State())
		}
	}
}

func (c *cluster) count(n *int) (value int) {
	c.do(func() { value = *n })
	return value
}

func (a *agent) isDirect(p *podrecord.Pod) bool {
	return p != nil && (p.Node == a.pod.Node || p.Namespace == agentsNamespace)
}

// write requires cluster.mu to be held.
func (a *agent) write(name nodecache.Name, pod *podrecord.Pod) {
	if old, now := a.store[name], a.c.pods[name]; pod == nil && old != nil && now != nil && old.UID == now.UID {
		a.wrong++
	}
	if a.store[name] = pod; pod == nil {
		delete(a.store, name)
	}
	a.server.Publish(name, pod)
}

func (a *agent) IsConnected() (is bool) {
	a.c.do(func() { is = !a.c.isDown })
	return is
}

func (a *agent) StartWatchOfAll() {
	if a.stopAll != nil {
		return
	}
	a.c.do(func() { a.c.lists++ })
	ctx, cancel := context.WithCancel(a.ctx)
	var list sync.WaitGroup
	a.stopAll = func() { cancel(); list.Wait() }
	list.Go(func() {
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
		if a.watch.Detach(ctx) {
			a.c.do(func() { a.store, a.hasListed = maps.Clone(a.c.pods), true })
		}
	})
}

func (a *agent) StopWatchOfAll() {
	if a.stopAll != nil {
		a.stopAll()
		a.c.do(func() { a.hasListed, a.stopAll = false, nil })
	}
}

func (a *agent) Replace(pods []*podrecord.Pod) {
	var others podMap
	a.c.do(func() { others = maps.Clone(a.store) })
	for _, p := range pods {
		delete(others, p.Key())
	}
	a.Apply(Changes{pods, slices.Collect(maps.Keys(others))})
}

func (a *agent) Apply(changes Changes) {
	a.c.do(func() {
		if a.hasListed {
			a.c.t.Errorf("the store of %s has two writers", a.pod.Node)
		}
		for _, p := range changes.Pods {
			a.write(p.Key(), p)
		}
		for _, name := range changes.Deleted {
			a.write(name, nil)
		}
	})
}

func (a *agent) dial(ctx context.Context, node string) (ClientStream, error) {
	a.c.mu.Lock()
	defer a.c.mu.Unlock()
	to := a.c.agents[node]
	if to == nil || a.c.isWalled {
		return nil, errors.New("connection refused")
	}
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(to.ctx, func() { cancel(errors.New("connection reset")) })
	requests, responses := make(chan *peerv1.WatchPodsRequest), make(chan *peerv1.WatchPodsResponse, 4)
	go func() {
		defer stop()
		cancel(to.server.Serve(ctx, a.pod.Node, pipe[*peerv1.WatchPodsResponse, *peerv1.WatchPodsRequest]{ctx, to, responses, requests}))
	}()
	return pipe[*peerv1.WatchPodsRequest, *peerv1.WatchPodsResponse]{ctx, nil, requests, responses}, nil
}

// pipe is one end of a stream.
type pipe[Out, In proto.Message] struct {
	ctx   context.Context
	relay *agent // nil at the caller's end
	out   chan<- Out
	in    <-chan In
}

func (p pipe[Out, In]) Send(m Out) error {
	isLost := false
	if a := p.relay; a != nil {
		a.c.do(func() { a.c.bytes, isLost = a.c.bytes+proto.Size(m), a.isSilent })
	}
	if isLost {
		<-p.ctx.Done()
		return context.Cause(p.ctx)
	}
	select {
	case p.out <- m:
		return nil
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}
}

func (p pipe[Out, In]) Recv() (m In, _ error) {
	select {
	case m = <-p.in:
		return m, nil
	case <-p.ctx.Done():
		return m, context.Cause(p.ctx)
	}
}
