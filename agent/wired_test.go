package agent_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// wiredAgent is a complete agent between an API server and an ADS client. Only the pod network is fake.
type wiredAgent struct {
	*testNode
	api  *apiServer
	pods *podNet
	dir  *nodecache.Directory

	// mu guards endpoints. changed is signaled after each response.
	mu        sync.Mutex
	changed   sync.Cond
	endpoints map[string][]string // addresses by cluster, sorted
}

// newWiredAgent returns an agent that is not started yet.
func newWiredAgent(t *testing.T) *wiredAgent {
	w := &wiredAgent{testNode: newTestNode(t), api: newAPIServer(t), pods: newPodNet(t), endpoints: map[string][]string{}}
	w.changed.L = &w.mu
	w.config.Source, w.config.Kubeconfig = "kube", w.api.kubeconfig(t)
	w.config.Tune(func(o *collect.Options) {
		w.dir = o.Directory
		o.Dial, o.Budget = w.pods.dial, collect.Budget{Wall: soon, Connect: soon}
	})
	return w
}

// subscribe connects a client that requests the endpoints of these services.
func (w *wiredAgent) subscribe(services ...string) {
	w.t.Helper()
	conn, err := client.Dial(w.config.ADSSocket)
	if err != nil {
		w.t.Fatal(err)
	}
	c, err := client.Open(context.Background(), conn, client.Options{Delta: true, Node: &corev3.Node{Id: "prod/client"}, Reply: w.recordEndpoints})
	if err != nil {
		w.t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range c.Responses() {
		}
	}()
	w.t.Cleanup(func() { c.Close(); <-done; _ = conn.Close() })
	var clusters []string
	for _, s := range services {
		clusters = append(clusters, "prod/"+s)
	}
	if err := errors.Join(c.Subscribe(xds.Cluster), c.Subscribe(xds.Endpoint, clusters...)); err != nil {
		w.t.Fatal(err)
	}
}

// recordEndpoints keeps the endpoints of a response.
func (w *wiredAgent) recordEndpoints(r client.Response) client.Reply {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.changed.Broadcast()
	for _, name := range r.Removed {
		delete(w.endpoints, name)
	}
	if r.Type != xds.Endpoint {
		return client.Reply{}
	}
	for _, res := range r.Resources {
		var cla endpointv3.ClusterLoadAssignment
		if err := res.Body.UnmarshalTo(&cla); err != nil {
			return client.Reply{Nack: err.Error()}
		}
		addrs := []string{}
		for _, l := range cla.GetEndpoints() {
			for _, e := range l.GetLbEndpoints() {
				addrs = append(addrs, e.GetEndpoint().GetAddress().GetSocketAddress().GetAddress())
			}
		}
		slices.Sort(addrs)
		w.endpoints[res.Name] = addrs
	}
	return client.Reply{}
}

// waitEndpoints waits until the client has exactly these endpoints of the service.
func (w *wiredAgent) waitEndpoints(service string, want ...string) error {
	slices.Sort(want)
	w.mu.Lock()
	defer w.mu.Unlock()
	late := false
	defer time.AfterFunc(soon, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		late = true
		w.changed.Broadcast()
	}).Stop()
	for !late {
		if got, ok := w.endpoints["prod/"+service]; ok && slices.Equal(got, want) {
			return nil
		}
		w.changed.Wait()
	}
	return fmt.Errorf("the client has endpoints %v of %s, want %v", w.endpoints["prod/"+service], service, want)
}

// waitDirectory waits until the condition on the directory is true.
func (w *wiredAgent) waitDirectory(cond func() bool) error {
	return rig.Poll(soon, func() error {
		if !cond() {
			return errors.New("the condition on the directory is not true in time")
		}
		return nil
	})
}

// waitPods waits until the directory has the given number of pods for the owner.
func (w *wiredAgent) waitPods(key nodecache.OwnerKey, pods int) error {
	return w.waitDirectory(func() bool {
		o := w.dir.Owner(key)
		return o != nil && len(o.Pods) == pods
	})
}

// pod returns pod i of a race. Its owner, address and gRPC service are derived from the race's number.
func (w *wiredAgent) pod(race, i int) *corev1.Pod {
	owner := fmt.Sprintf("race%d-1", race)
	name := fmt.Sprintf("%s-%d", owner, i)
	return podtest.New("prod", name, podtest.UID(name), podtest.Revision(owner, owner),
		podtest.OnNode("n1"), podtest.Container("c", 50051), podtest.Ready(podIP(race, i)))
}

func podIP(race, i int) string {
	return netip.AddrFrom4([4]byte{10, byte(i), byte(race >> 8), byte(race)}).String()
}

func addrOf(ip string) netip.Addr { return netip.MustParseAddr(ip) }

func raceOf(a netip.Addr) int { b := a.As4(); return int(b[2])<<8 | int(b[3]) }

func ownerOf(race int) nodecache.OwnerKey {
	return nodecache.OwnerKey{UID: fmt.Sprintf("race%d-1", race), Revision: "1"}
}

func serviceOf(race int) string { return fmt.Sprintf("race.S%d", race) }

// service returns the Service of a race, with an EndpointSlice of the pods.
func (w *wiredAgent) service(race int, pods ...*corev1.Pod) (*corev1.Service, *discoveryv1.EndpointSlice) {
	name, port, tcp := fmt.Sprintf("race%d", race), int32(50051), corev1.ProtocolTCP
	portName := "grpc"
	svc := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "prod", Name: name, UID: types.UID(name), CreationTimestamp: metav1.NewTime(time.Unix(1e9, 0))},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Name: portName, Port: 80, Protocol: tcp}}},
	}
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: "prod", Name: name + "-1", UID: types.UID(name + "-1"), Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: &portName, Port: &port, Protocol: &tcp}},
	}
	for _, p := range pods {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{p.Status.PodIP},
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID},
		})
	}
	return svc, slice
}

// podNet is a fake pod network. Each address of a race has a reflection server that lists the race's service.
type podNet struct {
	listener *bubble.PipeListener

	mu    sync.Mutex
	calls map[int]*podCalls
}

// podCalls has the connections and queries to the pods of one race.
type podCalls struct {
	dials   int             // connections that the agent tried
	refuse  int             // the number of connections to refuse, from the first on
	held    int             // queries that wait for release
	queries chan struct{}   // receives a value for each query for the list of services, and each refused connection
	release <-chan struct{} // if not nil, queries wait until it is closed
}

func newPodNet(t *testing.T) *podNet {
	n := &podNet{listener: bubble.NewPipeListener(&net.TCPAddr{}), calls: map[int]*podCalls{}}
	s := grpc.NewServer()
	reflectionpb.RegisterServerReflectionServer(s, n)
	served := make(chan struct{})
	go func() { defer close(served); _ = s.Serve(n.listener) }()
	t.Cleanup(func() { s.Stop(); <-served })
	return n
}

// callsLocked returns the calls of a race. n.mu must be held.
func (n *podNet) callsLocked(race int) *podCalls {
	c := n.calls[race]
	if c == nil {
		c = &podCalls{queries: make(chan struct{}, 64)}
		n.calls[race] = c
	}
	return c
}

// holdAnswers makes the servers of a race wait until release is called.
func (n *podNet) holdAnswers(race int) (release func()) {
	ch := make(chan struct{})
	n.mu.Lock()
	defer n.mu.Unlock()
	n.callsLocked(race).release = ch
	return sync.OnceFunc(func() { close(ch) })
}

// refuseDials makes a race's pods refuse the given number of connections.
func (n *podNet) refuseDials(race, dials int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.callsLocked(race).refuse = dials
}

// waitQueried waits until the agent queries a pod of the race.
func (n *podNet) waitQueried(race int) error {
	n.mu.Lock()
	ch := n.callsLocked(race).queries
	n.mu.Unlock()
	select {
	case <-ch:
		return nil
	case <-time.After(soon):
		return errors.New("the agent queries no pod of the race")
	}
}

func (n *podNet) dials(race int) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.callsLocked(race).dials
}

func (n *podNet) dial(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	race := raceOf(addr.Addr())
	n.mu.Lock()
	c := n.callsLocked(race)
	c.dials++
	refuse, release := c.dials <= c.refuse, c.release
	n.mu.Unlock()
	if refuse {
		c.queries <- struct{}{}
		if release != nil {
			<-release
		}
		return nil, errors.New("connection refused")
	}
	here, there := net.Pipe()
	if err := n.listener.Offer(ctx, podConn{there, addr}); err != nil {
		return nil, errors.Join(here.Close(), there.Close(), net.ErrClosed)
	}
	return here, nil
}

// podConn is the pod's end of a connection.
type podConn struct {
	net.Conn
	addr netip.AddrPort
}

// RemoteAddr returns the address of the pod, by which the server finds the race.
func (c podConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.addr) }

// waitForRelease records a query and waits until the race is released.
func (n *podNet) waitForRelease(ctx context.Context, race int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	c := n.callsLocked(race)
	c.queries <- struct{}{}
	if c.release == nil {
		return
	}
	c.held++
	n.mu.Unlock()
	select {
	case <-c.release:
	case <-ctx.Done():
	}
	n.mu.Lock()
	c.held--
}

// heldRaces returns the races with a query that waits for release.
func (n *podNet) heldRaces() (races []int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for race, c := range n.calls {
		if c.held > 0 {
			races = append(races, race)
		}
	}
	return races
}

// ServerReflectionInfo lists the service of the race, and has no descriptors.
func (n *podNet) ServerReflectionInfo(st reflectionpb.ServerReflection_ServerReflectionInfoServer) error {
	p, _ := peer.FromContext(st.Context())
	race := raceOf(p.Addr.(*net.TCPAddr).AddrPort().Addr())
	for {
		req, err := st.Recv()
		if err != nil {
			return nil //nolint:nilerr // the client has ended the stream
		}
		resp := &reflectionpb.ServerReflectionResponse{MessageResponse: &reflectionpb.ServerReflectionResponse_ErrorResponse{ErrorResponse: &reflectionpb.ErrorResponse{ErrorCode: 5}}}
		if _, list := req.MessageRequest.(*reflectionpb.ServerReflectionRequest_ListServices); list {
			n.waitForRelease(st.Context(), race)
			resp.MessageResponse = &reflectionpb.ServerReflectionResponse_ListServicesResponse{ListServicesResponse: &reflectionpb.ListServiceResponse{
				Service: []*reflectionpb.ServiceResponse{{Name: serviceOf(race)}},
			}}
		}
		if err := st.Send(resp); err != nil {
			return err
		}
	}
}

// checkDialedOnce returns an error unless the agent dialed the race's pods exactly once.
func (w *wiredAgent) checkDialedOnce(n int) error {
	if got := w.pods.dials(n); got != 1 {
		return fmt.Errorf("%d dials, want 1", got)
	}
	return nil
}
