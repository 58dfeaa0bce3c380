//go:build linux

// Package priority raises the CPU weight of each injected sidecar inside its pod, and reports sidecars that starve
// nevertheless.
//
// A container's CPU request is also its weight against the other containers of its pod, so a busy application starves
// its sidecar when the node is full. The pod's weight among other pods follows the sum of its requests, and is not
// changed here.
//
// The agent finds a sidecar's cgroup by the pod's UID and the container ID in the pod's status. Cached pods have no
// container IDs, so it reads the pod from the API server once for each start of a sidecar.
package priority

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// interval is the time between passes. systemd, the runtime and a resize all reset weights without notice.
	interval = 2 * time.Second
	// retryInterval is the time between attempts to open the cgroups.
	retryInterval = 30 * time.Second
	// A pass reads at most readsPerPass pods, within readTimeout.
	readsPerPass = 10
	readTimeout  = 5 * time.Second
)

// Options configures a [Controller]. All fields are required.
type Options struct {
	// Read reads a pod from the API server.
	Read func(context.Context, *nodecache.Pod) (*corev1.Pod, error)
	// Current returns the latest state of a pod, or nil if it is gone or has finished.
	Current func(*nodecache.Pod) *nodecache.Pod
	// Warn is called when a sidecar begins to starve, possibly concurrently.
	Warn   func(*nodecache.Pod, diagnosis.Problem)
	Health *health.Registry
	Logger *slog.Logger
}

// Controller sets the CPU weights of a node's sidecars. It leaves them in place when it stops, so that a restart of the
// agent starves no sidecar. Its methods are safe for concurrent use.
type Controller struct {
	// Set by New, read-only.
	o            Options
	open         func() (*hierarchy, error)
	respondsLate func(context.Context, netip.AddrPort) bool

	// The fields below are owned by Run.
	hierarchy *hierarchy
	sidecars  map[string]*sidecar // by pod UID

	// mu guards the fields below.
	mu       sync.Mutex
	joined   map[string]*nodecache.Pod // by UID, since the last pass
	problems []diagnosis.Problem
}

// New returns a controller.
func New(o Options) *Controller {
	o.Logger = o.Logger.With("part", health.Priority)
	return &Controller{
		o:            o,
		open:         openHierarchy,
		respondsLate: respondsLate,
		sidecars:     map[string]*sidecar{},
		joined:       map[string]*nodecache.Pod{},
	}
}

// Add records that an Envoy has authenticated as a pod on this node.
func (c *Controller) Add(pod *nodecache.Pod) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.joined[pod.UID] = pod
}

// Problems returns a problem for each starving sidecar. The result must not be modified.
func (c *Controller) Problems() []diagnosis.Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.problems
}

// Run maintains the weights until ctx is canceled.
func (c *Controller) Run(ctx context.Context) {
	for {
		c.updatePods()
		pause := retryInterval
		if c.ensureOpen() {
			c.search(ctx)
			c.adjust()
			c.measure(ctx)
			c.report()
			pause = interval
		}
		if !notify.Sleep(ctx, pause) {
			return
		}
	}
}

// ensureOpen reports whether the agent can write to the pods' cgroups.
func (c *Controller) ensureOpen() bool {
	if c.hierarchy != nil {
		return true
	}
	h, err := c.open()
	if err != nil {
		c.setState(health.Failed(err))
		return false
	}
	c.hierarchy = h
	return true
}

// updatePods adds the pods that have joined, and forgets the containers and pods that are gone.
func (c *Controller) updatePods() {
	c.mu.Lock()
	joined := c.joined
	c.joined = map[string]*nodecache.Pod{}
	c.mu.Unlock()

	now := time.Now()
	for uid, pod := range joined {
		if c.sidecars[uid] == nil {
			c.sidecars[uid] = &sidecar{pod: pod, nextSearch: now}
		}
		if s := c.sidecars[uid]; s.container == nil && !s.hasNoCgroup() {
			s.restartSearch(now)
		}
	}
	for uid, s := range c.sidecars {
		s.pod = c.o.Current(s.pod) // its address changes with its sandbox
		switch {
		case s.pod == nil:
			delete(c.sidecars, uid)
		case s.container != nil && s.container.hasExited():
			s.restartSearch(now)
		}
	}
}

// search looks for the cgroups of new sidecars, beginning with those that have waited longest.
func (c *Controller) search(ctx context.Context) {
	var due []*sidecar
	for _, s := range c.sidecars {
		if s.needsSearch(time.Now()) {
			due = append(due, s)
		}
	}
	slices.SortFunc(due, func(a, b *sidecar) int { return a.nextSearch.Compare(b.nextSearch) })
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	for _, s := range due[:min(len(due), readsPerPass)] {
		if ctx.Err() != nil {
			return
		}
		found, err := c.find(ctx, s.pod)
		s.finishSearch(found, err, time.Now())
	}
}

func (c *Controller) find(ctx context.Context, pod *nodecache.Pod) (*container, error) {
	current, err := c.o.Read(ctx, pod)
	if err != nil {
		return nil, fmt.Errorf("failed to read the pod: %w", err)
	}
	if string(current.UID) != pod.UID {
		return nil, errNotRunning
	}
	id, request, err := runningSidecar(current)
	if err != nil {
		return nil, err
	}
	found, err := c.hierarchy.locate(pod.UID, id)
	if err != nil {
		return nil, err
	}
	found.request = request
	return found, nil
}

// adjust sets the weights.
func (c *Controller) adjust() {
	for _, s := range c.sidecars {
		if s.container == nil {
			continue
		}
		s.err = s.container.adjust()
		if s.err != nil && s.container.hasExited() {
			s.restartSearch(time.Now())
		}
	}
}

// measure samples all sidecars concurrently, so that late ones do not prolong the pass.
func (c *Controller) measure(ctx context.Context) {
	var samples sync.WaitGroup
	for _, s := range c.sidecars {
		if s.container == nil {
			continue
		}
		total := s.container.readDelays()
		isLate := func() bool { return c.respondsLate(ctx, netip.AddrPortFrom(s.pod.Addr, resources.DefaultRedirectPort)) }
		samples.Go(func() {
			hasBegunToStarve := s.meter.sample(total, isLate)
			if hasBegunToStarve {
				c.o.Warn(s.pod, s.starvation())
			}
		})
	}
	samples.Wait()
}

// report publishes the problems and the component's state.
func (c *Controller) report() {
	var problems []diagnosis.Problem
	var failures []string
	for _, uid := range slices.Sorted(maps.Keys(c.sidecars)) {
		s := c.sidecars[uid]
		if s.meter.problem != nil {
			problems = append(problems, s.starvation())
		}
		if err := s.failure(time.Now()); err != nil {
			failures = append(failures, fmt.Sprintf("%s/%s: %v", s.pod.Namespace, s.pod.Name, err))
		}
	}
	c.mu.Lock()
	c.problems = problems
	c.mu.Unlock()

	if len(failures) == 0 {
		c.setState(health.OK)
		return
	}
	count := format.Plural(len(failures), "sidecar")
	c.setState(health.On(health.Degraded, "cannot raise the CPU weight of "+count+", such as "+failures[0]))
}

func (c *Controller) setState(state health.State) {
	changed := c.o.Health.Set(health.Priority, state)
	if changed && state != health.OK {
		c.o.Logger.Warn("sidecars get only their CPU request on a busy node", "state", state.String())
	}
}
