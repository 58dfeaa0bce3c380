package publish

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/testing/measure"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// smallAgent is a publisher with little room for names, and the Services cart and crowd in the namespace shop.
type smallAgent struct {
	*Publisher
	t   *testing.T
	now time.Time
}

// crowdNames is more names for the Service crowd than fit.
const crowdNames = 80

func newSmallAgent(t *testing.T) *smallAgent {
	a := &smallAgent{Publisher: newLimitedPublisher(t, 1<<20), t: t, now: time.Now()}
	a.wasFresh.Store(true)
	a.setService("cart", 1)
	a.setService("crowd", 300)
	return a
}

func (a *smallAgent) setService(name string, endpoints int) {
	a.o.Directory.UpsertService(&nodecache.KubeService{
		UID: name, Namespace: "shop", Name: name, Type: "ClusterIP", Ports: []nodecache.ServicePort{{Name: "grpc", Port: 80}},
	})
	slice := &nodecache.EndpointSlice{
		UID: name, Namespace: "shop", Name: name, Service: name, Ports: []nodecache.EndpointPort{{Name: "grpc", Port: 80}},
	}
	for i := range endpoints {
		addr := netip.AddrFrom4([4]byte{10, 1, byte(i / 250), byte(1 + i%250)})
		slice.Endpoints = append(slice.Endpoints, nodecache.Endpoint{Addrs: []netip.Addr{addr}, Ready: true, Serving: true})
	}
	a.o.Directory.UpsertSlice(slice)
	a.PublishChanges()
}

// pass does what Run does in that time.
func (a *smallAgent) pass(d time.Duration) {
	for range d / time.Second {
		a.now = a.now.Add(time.Second)
		a.rechargeNames()
		a.retryRefusedNames(a.now)
		a.expireClusters(a.now)
	}
}

// client is a stream, with the names that it has requested.
type client struct {
	ads.View
	set *nameSet
}

func (a *smallAgent) connect(in ads.ClientInfo) *client {
	v, err := a.View(in)
	if err != nil {
		a.t.Fatal(err)
	}
	if r, ok := v.Demand.(*clusterRequests); ok {
		return &client{v, r.set}
	}
	return &client{v, v.Dialer.(*proxylessRequests).set}
}

func (c *client) call(names ...string) {
	for _, name := range names {
		c.Demand.Ask([]string{name}, true)
	}
}

func (c *client) close() {
	c.Closed()
	c.Dialer.Close()
}

// held returns those of the clusters that the client has.
func (c *client) held(names ...string) []string {
	return namesOf(c.set.heldAmongLocked(clusterIDs(names)))
}

func namesFor(service string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("at/%s/pkg.S%d", service, i))
	}
	return names
}

// fill makes a client call names until the namespace has no room.
func (a *smallAgent) fill(c *client) {
	names := namesFor("crowd", crowdNames)
	c.call(names...)
	if held := len(c.held(names...)); held == 0 || held == len(names) {
		a.t.Fatalf("%d of %d names fit", held, len(names))
	}
}

func (a *smallAgent) checkEmpty() {
	a.t.Helper()
	if left := a.compiler.RequestedBytes("shop"); left+len(a.references)+len(a.refusalBytes)+len(a.explanations) > 0 {
		a.t.Errorf("%d bytes, %v, %v and %d placeholders remain", left, a.references, a.refusalBytes, len(a.explanations))
	}
}

const cartName, newName = "at/cart/pkg.Old", "at/cart/pkg.New"

func TestNameOverTheLimitIsRefusedUntilThereIsRoom(t *testing.T) {
	a := newSmallAgent(t)
	web, gateway := a.connect(sidecar("shop/web", "", true)), a.connect(sidecar("shop/gateway", "", true))
	web.call(cartName)
	a.fill(gateway)
	web.call(newName, "at/crowd/pkg.S0")
	a.pass(2 * reconnectTime)
	if got := web.held(cartName, newName, "at/crowd/pkg.S0"); !slices.Equal(got, []string{cartName, "at/crowd/pkg.S0"}) {
		t.Errorf("the client has %v, want its old name and the one that another client has", got)
	}
	if err := a.Refusal("shop", newName); !strings.Contains(fmt.Sprint(err), budget.Requested.Subject) {
		t.Errorf("a call to the new name: %v", err)
	}
	if a.Refusal("shop", cartName) != nil || a.Refusal("bank", newName) != nil {
		t.Error("other calls are refused")
	}
	if r := a.Limits().Refusals; len(r) != 1 || r[0].Limit != budget.Requested || r[0].Namespace != "shop" {
		t.Errorf("the refusals are %v", r)
	}

	gateway.close()
	a.pass(reconnectTime - time.Second)
	if len(web.held(newName)) > 0 {
		t.Error("the name has taken the room of a client that may be reconnecting")
	}
	a.pass(2 * time.Second)
	if !slices.Contains(a.RequestedClusters()["shop/web"], newName) {
		t.Error("the name is still refused")
	}
	web.close()
	a.checkEmpty()
}

func TestReconnectingClientKeepsItsNames(t *testing.T) {
	a, names := newSmallAgent(t), namesFor("crowd", crowdNames)
	c := a.connect(sidecar("shop/gateway", "", true))
	a.fill(c)
	before, versions := c.held(names...), map[string]string{}
	for _, name := range names {
		switch n := c.set.absent[clusterID(name)]; {
		case n == nil:
			versions[name] = "1"
		case n.explanation != nil:
			versions[name] = n.explanation.resource.Version
		}
	}
	a = newSmallAgent(t)
	c = a.connect(sidecar("shop/gateway", "", true))
	c.Resume(names, versions, false)
	a.pass(2 * reconnectTime)
	if after := c.held(names...); !slices.Equal(before, after) {
		t.Errorf("the client had %v, and now has %v", before, after)
	}
}

func TestDeadNamesGoFirstAndReturnWithTheirService(t *testing.T) {
	for name, age := range map[string]time.Duration{"placeholders": 2 * time.Second, "expired": 6 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			a, dead := newSmallAgent(t), namesFor("old", 30)
			a.setService("old", 1)
			c := a.connect(sidecar("shop/web", "", true))
			c.call(dead...)
			a.o.Directory.RemoveService(nodecache.Name{Namespace: "shop", Name: "old"})
			a.PublishChanges()
			a.pass(age)
			a.fill(c)
			if held := c.held(dead...); len(held) > 0 {
				t.Fatalf("a name was refused beside %d dead ones", len(held))
			}

			c.Demand.Drop(namesFor("crowd", crowdNames))
			a.KeepClusters("shop", dead[0])
			a.pass(time.Second)
			if held := c.held(dead...); !slices.Equal(held, dead[:1]) {
				t.Errorf("the client has %v, want only the called name", held)
			}
			a.setService("old", 1)
			a.pass(time.Second)
			if held := c.held(dead...); len(held) != len(dead) {
				t.Errorf("%d of %d names have returned", len(held), len(dead))
			}
		})
	}
}

func TestOnlyTheNamesThatOutgrowTheHeadroomAreRefused(t *testing.T) {
	a, names := newSmallAgent(t), namesFor("crowd", crowdNames)
	a.setService("crowd", 1)
	c := a.connect(sidecar("shop/web", "", true))
	c.call(names...)
	c.call("at/zoo/pkg.A", cartName)
	a.setService("crowd", 1000)
	a.setService("zoo", 1)
	a.pass(time.Second)
	kept := c.held(names...)
	if len(kept) == 0 || len(kept) == len(names) || len(c.held(cartName)) == 0 {
		t.Fatalf("the client has %d names of the large Service, and %v", len(kept), c.held(cartName))
	}
	size := a.compiler.RequestedSize("shop", clusterID(kept[0]))
	for _, name := range kept {
		if got := a.compiler.RequestedSize("shop", clusterID(name)); got < size/2 || got < 20_000 {
			t.Errorf("%s has only %d bytes, so its endpoints are outdated", name, got)
		}
	}
	a.pass(2 * reconnectTime)
	kept = c.held(names...)
	a.pass(2 * sizeTime)
	if used := a.compiler.RequestedBytes("shop"); used > a.maxRequestedBytes() || len(c.held(kept...)) != len(kept) {
		t.Errorf("%d bytes are used by %d names, after %d", used, len(c.held(names...)), len(kept))
	}
	a.setService("crowd", 1)
	a.pass(3 * reconnectTime)
	if held := c.held(names...); len(held) != len(names) {
		t.Errorf("%d names have returned", len(held))
	}
}

func TestUnauthenticatedClientCannotTakeTheRoomOfANamespace(t *testing.T) {
	a := newSmallAgent(t)
	web := a.connect(sidecar("shop/web", "", true))
	a.fill(a.connect(sidecar("shop/claimed", "", false)))
	web.call(newName)
	if len(web.held(newName)) == 0 {
		t.Error("the authenticated client's name is refused")
	}
}

func TestListenerIsAdmittedWithItsClusters(t *testing.T) {
	a := newSmallAgent(t)
	var listeners []string
	for i := range crowdNames {
		a.setService(fmt.Sprint("s", i), 300)
		listeners = append(listeners, fmt.Sprint("s", i, ":80"))
	}
	c := a.connect(ads.ClientInfo{Node: &corev3.Node{Id: "shop/web", UserAgentName: "gRPC Go"}, Proved: true})
	c.Dialer.Ask(xds.Listener, listeners)
	a.pass(time.Second)
	held := namesOf(c.set.heldAmongLocked(idsOf(xds.Listener, listeners)))
	if len(held) == 0 || len(held) == len(listeners) {
		t.Fatalf("%d listeners fit", len(held))
	}
	for _, listener := range held {
		clusters := a.compiler.ListenerClusters("shop", listener)
		c.Dialer.Ask(xds.Cluster, clusters)
		if len(clusters) == 0 || len(c.held(clusters...)) != len(clusters) {
			t.Errorf("%s lacks some of %v", listener, clusters)
		}
	}
	c.close()
	a.checkEmpty()
}

func TestRefusedNamesTakeBoundedMemory(t *testing.T) {
	a := newSmallAgent(t)
	c := a.connect(sidecar("shop/web", "", true))
	a.fill(c)
	before := int(measure.Heap())
	for batch := range slices.Chunk(namesFor("cart", 10_000), 1000) {
		c.Demand.Ask(batch, true)
	}
	if grown, reserve := int(measure.Heap())-before, a.requestedLimit/reserveRatio; grown > 4*reserve {
		t.Errorf("the heap has grown by %d bytes, and the reserve has %d", grown, reserve)
	}

	t.Log("a name that was not remembered gets a placeholder when it is called, and works once there is room")
	const called = "at/cart/pkg.S9999"
	used := a.refusalBytes[c.set.use.requester()]
	a.KeepClusters("shop", called)
	a.pass(time.Second)
	if n := c.set.absent[clusterID(called)]; n == nil || n.explanation == nil {
		t.Errorf("the name's state is %+v", n)
	}
	if grown := a.refusalBytes[c.set.use.requester()] - used; grown > 2<<10 {
		t.Errorf("the full reserve has grown by %d bytes", grown)
	}
	c.Demand.Drop(namesFor("crowd", crowdNames))
	a.KeepClusters("shop", "at/cart/pkg.S9998")
	a.pass(time.Second)
	if len(c.held("at/cart/pkg.S9998")) == 0 {
		t.Error("a called name has not returned")
	}
	c.close()
	a.checkEmpty()
}

func TestLargeNameDisplacesNoOther(t *testing.T) {
	a := newSmallAgent(t)
	a.setService("huge", 20_000)
	c := a.connect(sidecar("shop/web", "", true))
	c.call("at/huge/pkg.B", "at/huge/pkg.A")
	a.pass(sizeTime + 2*reconnectTime)
	if held := c.held("at/huge/pkg.A", "at/huge/pkg.B"); !slices.Equal(held, []string{"at/huge/pkg.B"}) {
		t.Errorf("the client has %v, want its first name", held)
	}
}

func TestNameThatOutgrewTheLimitReturnsWhenItsServiceShrinks(t *testing.T) {
	a := newSmallAgent(t)
	c := a.connect(sidecar("shop/web", "", true))
	c.call(cartName)
	a.setService("cart", 40_000)
	a.pass(time.Second)
	if len(c.held(cartName)) > 0 {
		t.Fatalf("the name fits with %d bytes", a.compiler.RequestedBytes("shop"))
	}
	a.setService("cart", 1)
	a.pass(sizeTime + 2*reconnectTime)
	if len(c.held(cartName)) == 0 {
		t.Error("the name is still refused")
	}
}
