package kernel_test

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/reset"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// sockets is a fake socket table. It maps each connection's remote address to the number of segments received.
type sockets struct {
	mu       sync.Mutex
	segments map[string]uint32
	// Connections in hidden are not in conntrack, and those in live respond to probes. No probe can be sent on those in
	// unprobed. peers has the backends that conntrack knows.
	hidden, live, unprobed map[string]bool
	peers                  map[string]string
	probes                 int
	searched               []string
}

// receive sets how many segments a connection has received.
func (s *sockets) receive(remote string, segments uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.segments[remote] = segments
}

func (s *sockets) Find(match func(*reset.Connection) bool, untracked []reset.Connection) ([]reset.Socket, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var found []reset.Socket
	for _, remote := range slices.Sorted(maps.Keys(s.segments)) {
		c := connectionTo(remote)
		if peer := s.peers[remote]; peer != "" {
			c.Peer = netip.MustParseAddrPort(peer)
		}
		if (!s.hidden[remote] || slices.Contains(untracked, c)) && match(&c) {
			found = append(found, reset.Socket{Connection: c, Segments: s.segments[remote]})
		}
	}
	return found, nil
}

func connectionTo(remote string) reset.Connection {
	to := netip.MustParseAddrPort(remote)
	return reset.Connection{Pod: netip.MustParseAddrPort("10.0.1.1:40000"), Remote: to, Peer: to}
}

func (s *sockets) Search(pairs iter.Seq2[netip.Addr, netip.AddrPort]) (found []reset.Connection, _ error) {
	for _, to := range pairs {
		s.mu.Lock()
		s.searched = append(s.searched, to.String())
		if s.hidden[to.String()] {
			found = append(found, connectionTo(to.String()))
		}
		s.mu.Unlock()
	}
	return found, nil
}

func (s *sockets) Probe(socket reset.Socket) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	remote := socket.Remote.String()
	s.probes++
	if s.live[remote] {
		s.segments[remote]++
	}
	return !s.unprobed[remote], nil
}

// locked calls f, which can use the table's other fields.
func (s *sockets) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *sockets) Reset(socket reset.Socket) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	remote := socket.Remote.String()
	if s.segments[remote] != socket.Segments {
		return false, nil
	}
	delete(s.segments, remote)
	return true, nil
}

func (s *sockets) Close() {}

func (s *sockets) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(slices.Sorted(maps.Keys(s.segments)), " ")
}

// node is node n1, with one pod. Nodes n2 and n3 have one pod each, and n2 also has a host-network pod.
type node struct {
	*sockets
	*kernel.Resetter
	health    *health.Registry
	directory *nodecache.Directory
	t         *testing.T
}

// onNode calls f with a node that runs on a fake clock.
func onNode(t *testing.T, f func(n *node)) {
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.DiscardHandler)
		directory := nodecache.New(nodecache.Options{})
		store := kube.NewStore(directory, log)
		store.SetLocalNode("n1")
		for name, pod := range map[string][2]string{"web": {"n1", "10.0.1.1"}, "cart": {"n2", "10.0.2.1"}, "dns": {"n2", "192.0.2.2"}, "users": {"n3", "10.0.3.1"}} {
			p := podtest.New("shop", name, podtest.UID(name), podtest.OnNode(pod[0]), podtest.Running(pod[1]))
			p.Spec.HostNetwork = name == "dns"
			store.Upsert(kube.Convert(p))
		}
		n := &node{sockets: &sockets{segments: map[string]uint32{}}, health: &health.Registry{}, t: t}
		n.directory = directory
		n.Resetter = kernel.NewResetterOf(kernel.Options{Node: "n1", Directory: directory, Store: store, Health: n.health, Logger: log}, n.sockets)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			n.Run(ctx)
		}()
		f(n)
		cancel()
		<-ended
	})
}

// after advances the clock and checks which connections are still open.
func (n *node) after(d time.Duration, open string) {
	n.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	if got := n.String(); got != open {
		n.t.Errorf("open are %q, want %q", got, open)
	}
}

// lose marks the given nodes as unreachable, and all others as reachable.
func (n *node) lose(nodes ...string) {
	states := map[string]nodecache.NodeState{"n1": nodecache.NodeAnswers, "n2": nodecache.NodeAnswers, "n3": nodecache.NodeAnswers}
	for _, name := range nodes {
		states[name] = nodecache.NodeLost
	}
	n.SetNodeStates(states)
}

func TestConnectionsToLostNodesAreReset(t *testing.T) {
	onNode(t, func(n *node) {
		n.receive("10.0.2.1:80", 7)
		n.receive("192.0.2.2:53", 7)
		n.receive("10.0.3.1:80", 7)
		n.lose()
		n.after(time.Hour, "10.0.2.1:80 10.0.3.1:80 192.0.2.2:53")
		n.lose("n2")
		n.after(499*time.Millisecond, "10.0.2.1:80 10.0.3.1:80 192.0.2.2:53")
		n.after(time.Millisecond, "10.0.3.1:80")
		if got := n.Connections(); got != 2 {
			t.Errorf("%d connections count as reset, want 2", got)
		}

		// A connection opened during the outage is reset too.
		n.receive("10.0.2.1:81", 0)
		n.after(1500*time.Millisecond, "10.0.3.1:80")
		n.after(time.Hour, "10.0.3.1:80")
		n.receive("10.0.2.1:82", 0)
		n.after(11*time.Second, "10.0.3.1:80")
	})
}

func TestConnectionThatStillReceivesStaysOpen(t *testing.T) {
	onNode(t, func(n *node) {
		n.receive("10.0.2.1:80", 1)
		n.receive("10.0.2.1:81", 1)
		n.lose("n2")
		for i := range uint32(20) {
			time.Sleep(250 * time.Millisecond)
			synctest.Wait()
			n.receive("10.0.2.1:80", i+2)
		}
		n.after(0, "10.0.2.1:80")
		n.after(2*time.Second, "")
	})
}

func TestConnectionsToSlowNodeStayOpenForLongerTheNextTime(t *testing.T) {
	for name, test := range map[string]struct {
		lostFor, answersFor time.Duration
		stays               bool
	}{
		"lost for 10 s": {10 * time.Second, time.Minute, true},
		"lost for 10 s, a quarter of an hour ago": {10 * time.Second, 15 * time.Minute, false},
		"lost for a moment, without a reset":      {400 * time.Millisecond, time.Minute, false},
		"lost for a minute, as by a restart":      {time.Minute, time.Minute, false},
	} {
		t.Run(name, func(t *testing.T) {
			onNode(t, func(n *node) {
				n.receive("10.0.2.1:80", 1)
				n.lose("n2")
				time.Sleep(test.lostFor)
				n.lose()
				n.receive("10.0.2.1:80", 1)
				time.Sleep(test.answersFor)
				n.lose("n2")
				open, state := "", "on"
				if test.stays {
					open, state = "10.0.2.1:80", "on: connections to n2 stay open for 15s because of a recent brief outage"
				}
				n.after(10*time.Second, open)
				if got := n.health.Get(health.Reset).String(); got != state {
					t.Errorf("the part's state is %q, want %q", got, state)
				}
				n.after(10*time.Second, "") // no slow node is silent for that long
				if got := n.health.Get(health.Reset).String(); got != "on" {
					t.Errorf("after 20 s the part's state is %q, want on", got)
				}
			})
		})
	}
}

// addService adds a Service with the ClusterIP 10.96.0.1 and the ports 80 to 129, which lead to port 8080 of a pod.
func (n *node) addService(pod, addr string) {
	service := &nodecache.KubeService{
		UID: "service", Namespace: "shop", Name: pod, Type: "ClusterIP", Selects: true,
		ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.1")},
	}
	for port := uint16(80); port < 130; port++ {
		service.Ports = append(service.Ports, nodecache.ServicePort{Name: fmt.Sprint("p", port), Port: port})
	}
	n.directory.UpsertService(service)
	n.directory.UpsertSlice(&nodecache.EndpointSlice{
		UID: "slice", Namespace: "shop", Name: pod, Service: pod,
		Ports:     []nodecache.EndpointPort{{Name: "p80", Port: 8080}},
		Endpoints: []nodecache.Endpoint{{Pod: pod, Addrs: []netip.Addr{netip.MustParseAddr(addr)}}},
	})
}

func TestConnectionWithAnUnknownPeerIsResetOnlyIfProbesFail(t *testing.T) {
	onNode(t, func(n *node) {
		const dead, live, unprobed, otherService = "10.96.0.1:80", "10.96.0.1:81", "10.96.0.1:82", "10.96.0.2:80"
		n.addService("cart", "10.0.2.1")
		for _, remote := range []string{dead, live, unprobed, otherService} {
			n.receive(remote, 7)
		}
		n.locked(func() { n.live, n.unprobed = map[string]bool{live: true}, map[string]bool{unprobed: true} })
		n.lose("n2")
		n.after(999*time.Millisecond, dead+" "+live+" "+unprobed+" "+otherService)
		n.after(time.Millisecond, live+" "+unprobed+" "+otherService)

		// Once a peer has responded, lost packets do no harm.
		n.locked(func() { n.live = nil })
		n.after(time.Hour, live+" "+unprobed+" "+otherService)
		// But it may be on the next node that fails.
		n.lose("n2", "n3")
		n.after(2*time.Second, unprobed+" "+otherService)
	})
}

func TestIdleConnectionsAreSearchedOnceAndInSteps(t *testing.T) {
	onNode(t, func(n *node) {
		const first, last = "10.0.2.1:8080", "10.96.0.1:129"
		n.addService("cart", "10.0.2.1")
		n.receive(first, 7)
		n.receive(last, 7)
		n.locked(func() { n.hidden = map[string]bool{first: true, last: true} })
		n.lose("n2")
		n.after(999*time.Millisecond, last)
		n.locked(func() {
			if len(n.searched) != 40 {
				t.Errorf("the first step searched %v, want 40 destinations", n.searched)
			}
		})
		n.after(2*time.Second, "")
		n.after(time.Hour, "")
		n.locked(func() {
			if len(n.searched) != 51 {
				t.Errorf("searched %v, want the pod's port and the Service's 50", n.searched)
			}
		})
	})
}

func TestNodeWithKubeProxyNeitherSearchesNorProbes(t *testing.T) {
	onNode(t, func(n *node) {
		n.addService("cart", "10.0.2.1")
		n.receive("10.96.0.1:80", 7)
		n.receive("10.96.0.1:81", 7)
		n.locked(func() { n.peers = map[string]string{"10.96.0.1:80": "10.0.2.1:8080", "10.96.0.1:81": "10.0.3.1:8080"} })
		n.lose("n2")
		n.after(time.Hour, "10.96.0.1:81")
		n.locked(func() {
			if n.probes > 0 || len(n.searched) > 0 {
				t.Errorf("sent %d probes and searched %v, want neither", n.probes, n.searched)
			}
		})
	})
}

func TestSearchIncludesTheMTLSPort(t *testing.T) {
	pod := kube.Convert(&corev1.Pod{})
	pod.TLS = nodecache.TLSStrict
	if grpc, _ := kernel.KnownPorts(pod, nil); !slices.Equal(grpc, []uint16{15008}) {
		t.Errorf("the first ports are %v, want 15008", grpc)
	}
}
