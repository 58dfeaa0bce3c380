package envoy

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// servingPod starts an HTTP/2 server and returns its port.
func servingPod(t *testing.T, handle http.HandlerFunc) int {
	s := httptest.NewUnstartedServer(handle)
	s.Config.Protocols = &http.Protocols{}
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	return s.Listener.Addr().(*net.TCPAddr).Port
}

// refusingPod is the mTLS sidecar of a stopped application. It is never ejected.
func refusingPod(t *testing.T, refused *atomic.Int64) int {
	return servingPod(t, func(w http.ResponseWriter, _ *http.Request) {
		refused.Add(1)
		w.Header().Set(RetryHeader, "1")
		w.WriteHeader(http.StatusServiceUnavailable)
	})
}

// weightedPods returns the default assignment for pods on loopback ports. The first pod has the weight.
func weightedPods(weight float32, likeMTLS bool, ports ...int) *endpointv3.ClusterLoadAssignment {
	c := &endpoints.Cluster{Ref: clustername.Ref{Name: "cart"}}
	for _, port := range ports {
		c.Endpoints = append(c.Endpoints, endpoints.At(netip.MustParseAddrPort(fmt.Sprint("127.0.0.1:", port))))
	}
	first := &c.Endpoints[0]
	first.Weight, first.TLS = weight, likeMTLS
	plan := endpoints.Planner{Locality: &endpoints.Locality{}}.Plan(c, endpoints.Client{})
	plan.Groups[len(plan.Groups)-1].Endpoints[0].TLS = false // the servers use plaintext
	return Assignment(&plan)
}

// startFrozenSidecar starts an Envoy with the default cluster and retry policy, no ClusterIP fallback and no agent. It
// returns a function that makes a call.
func startFrozenSidecar(t *testing.T, pods *endpointv3.ClusterLoadAssignment) (call func(path string) error) {
	c := Cluster(&endpoints.Plan{Ref: clustername.Ref{Name: "cart"}}, endpoints.Client{})
	c.ClusterDiscoveryType, c.EdsClusterConfig = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}, nil
	c.LoadAssignment = pods
	l, call := cartListener(t)
	text, err := protojson.Marshal(&bootstrapv3.Bootstrap{StaticResources: &bootstrapv3.Bootstrap_StaticResources{
		Listeners: []*listenerv3.Listener{l}, Clusters: []*clusterv3.Cluster{loaderCluster(t), c},
	}})
	check(t, err)
	rig.StartEnvoy(t, string(text), rig.EnvoyOptions{}).WaitReady(t, time.Minute)
	return call
}

// cartListener returns a listener that routes to the cluster "cart", and a function that makes a call through it.
func cartListener(t *testing.T) (l *listenerv3.Listener, call func(path string) error) {
	route := catchAllRoute("cart")
	route.GetRoute().ClusterSpecifier = &routev3.RouteAction_Cluster{Cluster: "cart"}
	table := &routev3.RouteConfiguration{
		Name:         Egress,
		VirtualHosts: []*routev3.VirtualHost{VirtualHost(Egress, []string{"*"}, []*routev3.Route{route})},
	}
	table.ValidateClusters = no()
	AddTLSRetries(table)
	port := rig.FreePort(t)
	l = listener(Egress, "127.0.0.1", uint16(port), networkFilter(ConnectionManager, &hcmv3.HttpConnectionManager{
		StatPrefix:     Egress,
		HttpFilters:    []*hcmv3.HttpFilter{router(true)},
		RouteSpecifier: &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: table},
	}))
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	return l, func(path string) error {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, fmt.Sprint("http://127.0.0.1:", port, path), nil)
		if err != nil {
			return err
		}
		response, err := transport.RoundTrip(r)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("status %s", response.Status)
		}
		return nil
	}
}

// failuresOfBurst makes n concurrent calls and returns the errors.
func failuresOfBurst(n int, call func(string) error) (errs []error) {
	var mu sync.Mutex
	var calls sync.WaitGroup
	for range n {
		calls.Go(func() {
			if err := call("/"); err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}
		})
	}
	calls.Wait()
	return errs
}

func TestRetryDoesNotReturnToAnIdlePodThatRefusesCalls(t *testing.T) {
	var refused atomic.Int64
	held := make(chan struct{})
	busy := servingPod(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hold" {
			close(held)
			<-r.Context().Done()
		}
	})
	call := startFrozenSidecar(t, weightedPods(1, true, busy, refusingPod(t, &refused)))
	ended := make(chan error, 1)
	go func() { ended <- call("/hold") }()
	select {
	case <-held:
	case err := <-ended:
		t.Fatalf("the held call ended: %v", err)
	}
	for i := range 100 {
		refused.Store(0)
		if err := call("/"); err != nil || refused.Load() > 1 {
			t.Fatalf("call %d was refused %d times, want at most once: %v", i, refused.Load(), err)
		}
	}
}

func TestDemotedPodTakesOverWithoutAnAgent(t *testing.T) {
	for _, c := range []struct {
		name   string
		others int
		mTLS   bool
		// needsEjection is set if a call has too few retries to try all pods.
		needsEjection bool
	}{
		{"one stopped pod", 1, false, false},
		{"two stopped pods", 2, false, false},
		{"two stopped applications with mTLS", 2, true, false},
		{"29 stopped pods", 29, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			demoted := servingPod(t, func(http.ResponseWriter, *http.Request) {})
			var others []int
			for range c.others {
				if c.mTLS {
					others = append(others, refusingPod(t, &atomic.Int64{}))
				} else {
					others = append(others, rig.FreePort(t))
				}
			}
			call := startFrozenSidecar(t, weightedPods(1e-6, c.mTLS, append([]int{demoted}, others...)...))
			errs := failuresOfBurst(100, call)
			for i := 0; c.needsEjection && len(errs) > 0 && i < 5; i++ {
				errs = failuresOfBurst(100, call)
			}
			if len(errs) > 0 {
				t.Errorf("%d of 100 calls failed: %v", len(errs), errs[0])
			}
		})
	}
}
