//go:build integration

package balance

import (
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

const modelBootstrap = `
static_resources:
  listeners:
  - address: {socket_address: {address: 127.0.0.1, port_value: %d}}
    filter_chains:
    - filters:
      - name: http
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: test
          route_config:
            virtual_hosts:
            - {name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster_header: cluster, timeout: 0s}}]}
          http_filters:
          - {name: router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}
  clusters:
%s`

const modelCluster = `
  - name: %[1]s
    lb_policy: LEAST_REQUEST
    least_request_lb_config: {choice_count: %[4]d, active_request_bias: {default_value: %[2]f, runtime_key: unused}}
    load_assignment: {cluster_name: %[1]s, endpoints: [{lb_endpoints: [%[3]s]}]}`

// modelCase is a sequence of calls in which time plays no part: a call ends after a number of further calls.
type modelCase struct {
	weights []float64
	bias    float64
	choices int
	holds   []int // that number, by pod
}

// shares makes calls with start, which returns the pod and a function that ends the call.
func (c modelCase) shares(calls int, start func() (pod int, end func())) []float64 {
	shares := make([]float64, len(c.weights))
	var open timeline[func()]
	for i := range calls {
		pod, end := start()
		shares[pod] += 1 / float64(calls)
		for open.push(float64(i+c.holds[pod]), end); len(open) > 0 && (open[0].at <= float64(i) || i == calls-1); {
			_, end := open.pop()
			end()
		}
	}
	return shares
}

// startHoldingPods starts servers that respond with their index, and end a response when their channel says so.
func startHoldingPods(t *testing.T, n int) (ports []int, held chan chan struct{}) {
	held = make(chan chan struct{}, 1)
	for pod := range n {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			release := make(chan struct{})
			held <- release
			w.Header().Set("pod", strconv.Itoa(pod))
			w.(http.Flusher).Flush()
			select {
			case <-release:
			case <-r.Context().Done():
			}
		}))
		t.Cleanup(server.Close)
		ports = append(ports, server.Listener.Addr().(*net.TCPAddr).Port)
	}
	return ports, held
}

func TestEnvoyModel(t *testing.T) {
	const calls = 600
	even := []float64{1, 0.999, 0.998}
	cases := map[string]modelCase{
		"weights":     {[]float64{1, 0.3, 0.02}, 0.8, 0, []int{0, 0, 0}},
		"no-bias":     {even, 0, 0, []int{40, 0, 0}},
		"slow-pod":    {even, 0.8, 0, []int{40, 0, 0}},
		"busy":        {even, 2, 0, []int{40, 15, 15}},
		"fails-fast":  {[]float64{0.01, 1, 0.999}, 2, 0, []int{0, 20, 20}},
		"blind-picks": {even, 2, 0, []int{1, 0, 0}}, // the call has ended by the pod's next turn
		"all-choices": {[]float64{1, 1, 1}, 0.8, 9, []int{40, 10, 10}},
		"two-choices": {[]float64{1, 1, 1}, 0.8, 2, []int{40, 0, 0}},
	}
	ports, held := startHoldingPods(t, len(even))
	var clusters strings.Builder
	for name, c := range cases {
		var endpoints []string
		for pod, weight := range c.weights {
			endpoints = append(endpoints, fmt.Sprintf("{load_balancing_weight: %.0f, endpoint: {address: "+
				"{socket_address: {address: 127.0.0.1, port_value: %d}}}}", 1000*weight, ports[pod]))
		}
		fmt.Fprintf(&clusters, modelCluster, name, c.bias, strings.Join(endpoints, ", "), max(c.choices, 2))
	}
	port := rig.FreePort(t)
	rig.StartEnvoy(t, fmt.Sprintf(modelBootstrap, port, &clusters), rig.EnvoyOptions{}).WaitReady(t, time.Minute)
	transport := &http.Transport{MaxIdleConnsPerHost: 100}
	defer transport.CloseIdleConnections()

	for name, c := range cases {
		real := c.shares(calls, func() (int, func()) {
			request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, fmt.Sprintf("http://127.0.0.1:%d/", port), nil)
			request.Header.Set("cluster", name)
			response, err := transport.RoundTrip(request)
			if err != nil || response.StatusCode != http.StatusOK {
				t.Fatalf("%s: %v, %v", name, response, err)
			}
			pod, _ := strconv.Atoi(response.Header.Get("pod"))
			release := <-held
			return pod, func() {
				close(release)
				_, _ = io.Copy(io.Discard, response.Body)
				response.Body.Close()
			}
		})
		model := envoyModel{random: rand.New(rand.NewPCG(1, 1)), active: make([]int32, len(ports))}
		model.update(c.weights, c.bias, c.choices)
		modeled := c.shares(calls, func() (int, func()) {
			pod := model.pick()
			model.active[pod]++
			return pod, func() { model.active[pod]-- }
		})
		t.Logf("%s: Envoy %.3f, model %.3f", name, real, modeled)
		for pod := range real {
			if tolerance := 0.03 + 0.09*oneIf(c.choices > 0); math.Abs(real[pod]-modeled[pod]) > tolerance {
				t.Errorf("%s: the shares of pod %d differ by more than %.2f", name, pod, tolerance)
			}
		}
	}
}
