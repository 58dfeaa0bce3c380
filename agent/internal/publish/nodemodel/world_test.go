//go:build integration

package nodemodel_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
)

const nodeName = "n1"

// world is the true state of the cluster. Only the test's goroutine uses it.
type world struct {
	t       *testing.T
	random  *rand.Rand
	seen    coverage
	started time.Time
	history []string
	serial  uint64 // numbers pods and network namespaces

	pods             []*pod // those with an object or a sandbox
	policies         []policy
	strictNamespaces map[string]bool

	api        *apiServer
	controller *controller
	kernel     *kernelMaps
	socket     *socket
	agent      *agent // nil while it is down
	checkpoint nodecache.SavedPods
}

type pod struct {
	identity
	name, uid  string
	created    time.Time
	hasSidecar bool

	// The docs allow extra denials for these pods, but no extra access.
	mayLoseIdentity bool // a Job's pod has lost its labels
	mayGainPolicies bool // another workload has adopted it

	tlsLabel    string
	orphaned    bool       // it has lost its ownerReference
	adopted     bool       // its owner is now the adopter
	unlabeled   bool       // it has lost the labels that its owner set
	reported    netip.Addr // the address in its status
	terminating bool
	deleted     bool     // its object is gone
	sandbox     *sandbox // nil if it has none
}

func (p *pod) String() string { return fmt.Sprintf("%s/%s (%s)", p.namespace, p.name, p.uid) }

func isRunning(p *pod) bool { return p.sandbox != nil }

// sandbox is a pod's network namespace with its containers.
type sandbox struct {
	network  uint64
	addr     netip.Addr
	sidecar  *sidecar // nil while none runs
	serving  bool     // the application has started
	listener listener
	// A pod that started in permissive mode may be unidentified, and is then not redirected.
	startedStrict bool

	intents intents
	// The agent can configure the sandbox if the API server has its address, or if the controller accepts its token.
	identified, certified condition
	ownsAddress           condition // the API server has its address for no other pod
}

func newWorld(t *testing.T, seed uint64, seen coverage) *world {
	w := &world{
		t:                t,
		random:           rand.New(rand.NewPCG(seed, 0)),
		seen:             seen,
		started:          time.Now(),
		strictNamespaces: map[string]bool{},
		api:              newAPIServer(),
		kernel:           newKernelMaps(realMaps),
		socket:           &socket{},
	}
	w.controller = newController(t, certificateLifetime, w.api.pod)
	for _, name := range append([]string{"kube-system"}, namespaces...) {
		w.api.put(namespaceObject(name, false))
	}
	for _, s := range services {
		w.api.put(s.object())
	}
	return w
}

func (w *world) close() {
	for _, p := range w.podsWhere(isRunning) {
		w.stopSandbox(p)
	}
	if w.agent != nil {
		w.agent.stop()
	}
	time.Sleep(time.Minute) // some client-go goroutines outlive their context
}

func (w *world) record(format string, args ...any) {
	w.history = append(w.history, fmt.Sprintf("%8v  ", time.Since(w.started))+fmt.Sprintf(format, args...))
}

func (w *world) podsWhere(f func(*pod) bool) []*pod {
	return slices.DeleteFunc(slices.Clone(w.pods), func(p *pod) bool { return !f(p) })
}

func (w *world) isStrict(p *pod) bool {
	return p.hasSidecar && (p.tlsLabel == "strict" || p.tlsLabel == "" && w.strictNamespaces[p.namespace])
}

// isClaimedByAnother reports whether the API server has the address of a pod's sandbox for another pod.
func (w *world) isClaimedByAnother(p *pod) bool {
	return slices.ContainsFunc(w.pods, func(o *pod) bool { return o != p && !o.deleted && o.reported == p.sandbox.addr })
}

// startSandbox gives a pod a network namespace and a free address. The API server does not learn the address yet.
func (w *world) startSandbox(p *pod) {
	var free []netip.Addr
	for i := range byte(maxPods + 1) {
		addr := netip.AddrFrom4([4]byte{10, 0, 0, 1 + i})
		if !slices.ContainsFunc(w.pods, func(p *pod) bool { return isRunning(p) && p.sandbox.addr == addr }) {
			free = append(free, addr)
		}
	}
	w.serial++
	p.sandbox = &sandbox{network: w.serial, addr: pick(w, free...)}
	if w.isClaimedByAnother(p) {
		w.seen[addressReused]++
	}
	w.record("%s gets a sandbox with address %s", p, p.sandbox.addr)
	w.kernel.assign(p.sandbox.addr)
	if p.hasSidecar {
		w.startSidecar(p)
	}
}

func (w *world) startSidecar(p *pod) {
	p.sandbox.sidecar = startSidecar(w.t, w.socket, peer{
		namespace: p.namespace,
		name:      p.name,
		uid:       p.uid,
		network:   p.sandbox.network,
		addr:      p.sandbox.addr,
	})
}

// connectFromNewNetwork briefly runs a second client of the pod, in a new network namespace with the pod's address.
func (w *world) connectFromNewNetwork(p *pod) {
	w.serial++
	from := p.sandbox.sidecar.peer
	from.network = w.serial
	client := startSidecar(w.t, w.socket, from)
	synctest.Wait()
	client.stop()
}

func (w *world) stopSidecar(p *pod) {
	if s := p.sandbox.sidecar; s != nil {
		s.stop()
	}
	p.sandbox.sidecar = nil
}

func (w *world) stopSandbox(p *pod) {
	w.stopSidecar(p)
	w.kernel.release(p.sandbox.addr)
	p.sandbox = nil
}

// save writes a pod to the API server, and forgets it once nothing is left of it.
func (w *world) save(p *pod) {
	if !p.deleted {
		w.api.put(podObject(p))
	} else if !isRunning(p) {
		w.pods = w.podsWhere(func(other *pod) bool { return other != p })
	}
	w.saveEndpoints()
}

func pick[T any](w *world, from ...T) T { return from[w.random.IntN(len(from))] }
