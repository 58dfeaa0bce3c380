//go:build integration

package restarts_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

// PersistentClient is an xDS client that reconnects whenever its stream ends. It keeps its
// resources, and tells the agent which versions it has.
type PersistentClient struct {
	t        *testing.T
	delta    bool
	socket   string
	id       string
	clusters []string
	cancel   context.CancelFunc
	done     sync.WaitGroup

	// mu guards the fields below.
	mu       sync.Mutex
	stream   *client.Stream
	memory   client.Memory
	streams  int
	received []string // resources, as "cds prod/shop.Web"
	removed  []string // in the same form
}

// StartPersistentClient starts a client that has the resources in m, and subscribes to the
// endpoints of clusters. delta selects the protocol.
func StartPersistentClient(s *testbed.Node, t *testing.T, id string, delta bool, m client.Memory, clusters ...string) *PersistentClient {
	ctx, cancel := context.WithCancel(context.Background())
	f := &PersistentClient{t: t, delta: delta, socket: s.ADSSocket, id: id, clusters: clusters, cancel: cancel, memory: m}
	f.done.Go(func() {
		for ctx.Err() == nil {
			if !f.serveStream(ctx) {
				select {
				case <-time.After(5 * time.Millisecond): // the client's backoff: there may be no agent for now
				case <-ctx.Done():
				}
			}
		}
	})
	t.Cleanup(f.Stop)
	return f
}

func (f *PersistentClient) Stop() {
	f.cancel()
	f.done.Wait()
}

// serveStream opens one stream and receives from it until it ends. It reports whether a stream
// could be opened.
func (f *PersistentClient) serveStream(ctx context.Context) bool {
	conn, err := client.Dial(f.socket)
	if err != nil {
		f.t.Error(err)
		return false
	}
	defer conn.Close()
	f.mu.Lock()
	m := f.memory
	f.mu.Unlock()
	s, err := client.Open(ctx, conn, client.Options{Delta: f.delta, Node: &corev3.Node{Id: f.id}, Memory: m})
	if err != nil {
		return false
	}
	defer s.Close()
	f.mu.Lock()
	f.stream, f.streams = s, f.streams+1
	f.mu.Unlock()
	for _, sub := range []struct {
		t     xds.Type
		names []string
	}{{xds.Cluster, nil}, {xds.Endpoint, f.clusters}, {xds.Listener, nil}, {xds.Route, []string{"egress"}}} {
		if s.Subscribe(sub.t, sub.names...) != nil {
			break
		}
	}
	for r := range s.Responses() {
		f.mu.Lock()
		f.memory = s.Memory()
		for _, n := range r.Names() {
			f.received = append(f.received, r.Type.String()+" "+n)
		}
		for _, n := range r.Removed {
			f.removed = append(f.removed, r.Type.String()+" "+n)
		}
		if !f.delta && r.Type == xds.Cluster && len(r.Resources) < len(f.clusters) {
			f.removed = append(f.removed, fmt.Sprintf("cds has only %v", r.Names()))
		}
		f.mu.Unlock()
	}
	f.mu.Lock()
	f.memory = s.Memory()
	f.mu.Unlock()
	return true
}

// WaitEndpoints waits until the client has the endpoints of each of its clusters.
func (f *PersistentClient) WaitEndpoints() {
	f.t.Helper()
	rig.Eventually(f.t, testbed.Timeout, func() error {
		f.mu.Lock()
		defer f.mu.Unlock()
		for _, c := range f.clusters {
			if _, err := testbed.EndpointsIn(f.memory, c); err != nil {
				return err
			}
		}
		if len(f.memory.Resources[xds.Route]) == 0 {
			return errors.New("the client has no route")
		}
		return nil
	})
}

// Removed returns all resources that were ever removed from the client.
func (f *PersistentClient) Removed() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]string(nil), f.removed...)
}

// ForgetReceived clears the list that Received returns.
func (f *PersistentClient) ForgetReceived() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.received = nil
}

// Received returns the resources that the client was sent since ForgetReceived.
func (f *PersistentClient) Received() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]string(nil), f.received...)
}
