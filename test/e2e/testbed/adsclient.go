package testbed

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// DialUnixFrom connects to a unix socket from within a network namespace.
func DialUnixFrom(t *testing.T, from *harness.Network, path, authority string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+path, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithAuthority(authority),
		grpc.WithContextDialer(func(context.Context, string) (c net.Conn, err error) {
			err = from.Do(func() (err error) {
				c, err = net.Dial("unix", path)
				return err
			})
			return c, err
		}))
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// WaitCluster waits until the client has received the cluster.
func (c *ADSClient) WaitCluster(cluster string) {
	c.T.Helper()
	rig.Eventually(c.T, Timeout, func() error {
		if names := c.ResourceNames(xds.Cluster); !slices.Contains(names, cluster) {
			return fmt.Errorf("clusters %q; stream: %v", names, c.Err())
		}
		return nil
	})
}

// ADSClient is a client of the ADS socket. It records all responses.
type ADSClient struct {
	*client.Stream
	T     *testing.T
	Ended chan struct{} // closed when the stream has ended

	mu  sync.Mutex
	got []client.Response
}

// ConnectADS opens an ADS stream that is closed when the test ends.
func ConnectADS(t *testing.T, socket string, o client.Options) *ADSClient {
	t.Helper()
	conn, err := client.Dial(socket)
	if err != nil {
		t.Fatal(err)
	}
	return OpenADS(t, conn, o)
}

// OpenADS opens an ADS stream on conn. Both are closed when the test ends.
func OpenADS(t *testing.T, conn *grpc.ClientConn, o client.Options) *ADSClient {
	t.Helper()
	t.Cleanup(func() { conn.Close() })
	if o.Node == nil {
		o.Node = &corev3.Node{Id: "prod/client"}
	}
	s, err := client.Open(context.Background(), conn, o)
	if err != nil {
		t.Fatal(err)
	}
	c := &ADSClient{Stream: s, T: t, Ended: make(chan struct{})}
	go func() {
		defer close(c.Ended)
		for r := range s.Responses() {
			c.mu.Lock()
			c.got = append(c.got, r)
			c.mu.Unlock()
		}
	}()
	t.Cleanup(c.Stop)
	return c
}

// Stop closes the stream, and waits until it has ended.
func (c *ADSClient) Stop() {
	c.Close()
	<-c.Ended
}

// MustSubscribe calls Subscribe, and fails the test if the stream has ended.
func (c *ADSClient) MustSubscribe(t xds.Type, names ...string) {
	c.T.Helper()
	if err := c.Subscribe(t, names...); err != nil {
		c.T.Fatalf("subscribe to %s: %v", t, c.Err())
	}
}

// SubscribeAll subscribes to the same resources as a sidecar, and to the endpoints of the given clusters.
func (c *ADSClient) SubscribeAll(clusters ...string) {
	c.T.Helper()
	c.MustSubscribe(xds.Cluster)
	c.MustSubscribe(xds.Endpoint, clusters...)
	c.MustSubscribe(xds.Listener)
	c.MustSubscribe(xds.Route, "egress")
}

// Received returns the responses so far.
func (c *ADSClient) Received() []client.Response {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.got)
}

// ReceivedOf returns the responses of one type so far.
func (c *ADSClient) ReceivedOf(t xds.Type) []client.Response {
	return slices.DeleteFunc(c.Received(), func(r client.Response) bool { return r.Type != t })
}

// Changes returns an entry for each resource that was sent or removed so far, as
// "cds prod/shop.Web" or "cds -prod/shop.Web".
func (c *ADSClient) Changes() []string {
	var words []string
	for _, r := range c.Received() {
		for _, n := range r.Names() {
			words = append(words, r.Type.String()+" "+n)
		}
		for _, n := range r.Removed {
			words = append(words, r.Type.String()+" -"+n)
		}
	}
	return words
}

// Removals returns the entries of Changes for removed resources.
func (c *ADSClient) Removals() []string {
	return slices.DeleteFunc(c.Changes(), func(w string) bool { return !strings.Contains(w, " -") })
}

// ResourceNames returns the names of the resources that the client has, sorted.
func (c *ADSClient) ResourceNames(t xds.Type) []string {
	return slices.Sorted(maps.Keys(c.Memory().Resources[t]))
}

// Versions returns the versions of the resources that the client has, by type and name.
func (c *ADSClient) Versions() map[string]string {
	all := map[string]string{}
	for t, rs := range c.Memory().Resources {
		for n, r := range rs {
			all[xds.Type(t).String()+" "+n] = r.Version
		}
	}
	return all
}

// WaitUntil waits until f returns no error.
func (c *ADSClient) WaitUntil(f func() error) {
	c.T.Helper()
	rig.Eventually(c.T, Timeout, f)
}

// WaitResources waits until the client has exactly these resources of a type.
func (c *ADSClient) WaitResources(t xds.Type, names ...string) {
	c.T.Helper()
	slices.Sort(names)
	c.WaitUntil(func() error {
		if got := c.ResourceNames(t); !slices.Equal(got, names) {
			return fmt.Errorf("the client has %s %v, want %v (stream: %v)", t, got, names, c.Err())
		}
		return nil
	})
}

// WaitEndpoints waits until the client has a ClusterLoadAssignment with exactly these
// addresses.
func (c *ADSClient) WaitEndpoints(cluster string, addrs ...string) {
	c.T.Helper()
	slices.Sort(addrs)
	c.WaitUntil(func() error {
		got, err := EndpointsIn(c.Memory(), cluster)
		if err == nil && !slices.Equal(got, addrs) {
			err = fmt.Errorf("the client has endpoints %v of %s, want %v (stream: %v)", got, cluster, addrs, c.Err())
		}
		return err
	})
}

// EndpointsIn returns the addresses in the ClusterLoadAssignment of a cluster, sorted. It
// is an error if there is no such assignment.
func EndpointsIn(m client.Memory, cluster string) ([]string, error) {
	r, ok := m.Resources[xds.Endpoint][cluster]
	if !ok {
		return nil, fmt.Errorf("the client has no ClusterLoadAssignment for %s", cluster)
	}
	var cla endpointv3.ClusterLoadAssignment
	if err := r.Body.UnmarshalTo(&cla); err != nil {
		return nil, err
	}
	addrs := []string{}
	for _, l := range cla.GetEndpoints() {
		for _, e := range l.GetLbEndpoints() {
			a := e.GetEndpoint().GetAddress().GetSocketAddress()
			addrs = append(addrs, fmt.Sprintf("%s:%d", a.GetAddress(), a.GetPortValue()))
		}
	}
	slices.Sort(addrs)
	return addrs, nil
}

// WaitEnd waits for the end of the stream and returns its error.
func (c *ADSClient) WaitEnd() error {
	c.T.Helper()
	rig.Eventually(c.T, Timeout, func() error {
		select {
		case <-c.Ended:
			return nil
		default:
			return errors.New("the stream is still open")
		}
	})
	return c.Err()
}
