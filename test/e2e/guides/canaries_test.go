//go:build integration

package guides_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/internal/grpcworker"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const rolloutsHash = "rollouts-pod-template-hash"

func TestArgoRolloutsSteps(t *testing.T) {
	n := newNode(t, canaryGuide)
	prometheus := n.startPrometheus()
	n.apply(n.manifests("Service", "GRPCRoute", "AuthorizationPolicy")...)
	strategy := field[struct {
		StableService, CanaryService string
		Steps                        []struct{ SetWeight int }
		TrafficRouting               struct {
			Plugins map[string]struct{ GRPCRoute string }
		}
	}](n.guide, "Rollout", "spec.strategy.canary")
	// Argo Rollouts adds the revision's hash to the pods' labels and to the Services' selectors.
	revision := func(labels map[string]string, hash string) map[string]string {
		labels = maps.Clone(labels)
		labels[rolloutsHash] = hash
		return labels
	}
	labels := field[map[string]string](n.guide, "Rollout", "spec.template.metadata.labels")
	service := field[corev1.ServiceSpec](n.guide, "Service", "spec")
	selectRevision := func(name, hash string) string {
		return n.setService(name, service.Ports[0], revision(service.Selector, hash))
	}
	setWeight := func(weight int) {
		route := strategy.TrafficRouting.Plugins["argoproj-labs/gatewayAPI"].GRPCRoute
		n.run(fmt.Sprintf(`kubectl -n %s patch grpcroute %s --type json -p '[
			{"op": "replace", "path": "/spec/rules/0/backendRefs/0/weight", "value": %d},
			{"op": "replace", "path": "/spec/rules/0/backendRefs/1/weight", "value": %d}]'`, n.API.NS, route, 100-weight, weight), "")
	}

	n.pod("cart-old-a", labels[mtls.Label], revision(labels, "old")).StartSidecar().Serve(cartService)
	selectRevision(strategy.CanaryService, "old")
	address := selectRevision(strategy.StableService, "old")
	web := n.pod("web-1-a", mtls.Strict, nil).StartSidecar()
	conn := n.waitCode(web, address, codes.OK)
	_, stop := testbed.CallConstantly(t, conn, cartService)

	n.pod("cart-new-a", labels[mtls.Label], revision(labels, "new")).StartSidecar().Serve(cartService, failsOnRequest)
	// Argo Rollouts waits for an available canary. The agent watches pods, EndpointSlices and routes separately.
	canary := n.waitCode(web, selectRevision(strategy.CanaryService, "new"), codes.OK)
	testbed.WaitAnsweredBy(t, canary, cartService, "cart-new-a")
	for _, step := range strategy.Steps {
		if step.SetWeight > 0 {
			setWeight(step.SetWeight)
			waitShare(t, conn, "cart-new-a", step.SetWeight)
		}
	}
	query := n.argoQuery("new")
	prometheus.waitFor(query, func(rate float64) bool { return rate == 100 }, func() {})

	t.Log("promotion")
	setWeight(100)
	waitShare(t, conn, "cart-new-a", 100)
	selectRevision(strategy.StableService, "new")
	setWeight(0)
	waitShare(t, conn, "cart-new-a", 100)
	stop()

	prometheus.waitFor(query, func(rate float64) bool { return rate < 99 }, func() { requestFailures(t, conn) })
	n.waitCode(n.pod("ads-1-a", mtls.Strict, nil).StartSidecar(), address, codes.PermissionDenied)
}

func TestFlaggerSteps(t *testing.T) {
	n := newNode(t, canaryGuide)
	prometheus := n.startPrometheus()
	n.apply(n.manifests("AuthorizationPolicy")...)
	canary := field[struct {
		TargetRef struct{ Name string }
		Service   struct {
			Port                  int32
			PortName, AppProtocol string
			GatewayRefs           []any
		}
		Analysis struct {
			StepWeight, MaxWeight int
			Metrics               []struct {
				Interval       string
				ThresholdRange struct{ Min float64 }
			}
		}
	}](n.guide, "Canary", "spec")
	name, metric := canary.TargetRef.Name, canary.Analysis.Metrics[0]
	port := corev1.ServicePort{Name: canary.Service.PortName, Port: canary.Service.Port, AppProtocol: &canary.Service.AppProtocol}
	setWeight := func(weight int) {
		n.apply(&unstructured.Unstructured{Object: map[string]any{
			"apiVersion": "gateway.networking.k8s.io/v1",
			"kind":       "HTTPRoute",
			"metadata":   map[string]any{"name": name, "namespace": n.API.NS},
			"spec": map[string]any{
				"parentRefs": canary.Service.GatewayRefs,
				"rules": []any{map[string]any{
					"matches": []any{map[string]any{"path": map[string]any{"type": "PathPrefix", "value": "/"}}},
					"backendRefs": []any{
						map[string]any{"name": name + "-primary", "port": port.Port, "weight": 100 - weight},
						map[string]any{"name": name + "-canary", "port": port.Port, "weight": weight},
					},
				}},
			},
		}})
	}

	t.Log("between releases, the canary has no pods")
	n.pod(name+"-primary-1-a", mtls.Strict, app(name+"-primary")).StartSidecar().Serve(cartService)
	n.setService(name+"-primary", port, app(name+"-primary"))
	n.setService(name+"-canary", port, app(name))
	address := n.setService(name, port, app(name+"-primary"))
	setWeight(0)
	web := n.pod("web-1-a", mtls.Strict, nil).StartSidecar()
	conn := n.waitCode(web, address, codes.OK)
	_, stop := testbed.CallConstantly(t, conn, cartService)
	n.waitCode(n.pod("ads-1-a", mtls.Strict, nil).StartSidecar(), address, codes.PermissionDenied)

	n.pod(name+"-2-a", mtls.Strict, app(name)).StartSidecar().Serve(cartService, failsOnRequest)
	// Flagger waits for a ready canary. The agent watches routes and EndpointSlices separately, in no particular order.
	n.waitCode(web, n.setService(name+"-canary", port, app(name)), codes.OK)
	for weight := canary.Analysis.StepWeight; weight <= canary.Analysis.MaxWeight; weight += canary.Analysis.StepWeight {
		setWeight(weight)
		waitShare(t, conn, name+"-2-a", weight)
	}
	query := n.flaggerQuery(name, metric.Interval)
	prometheus.waitFor(query, func(rate float64) bool { return rate == 100 }, func() {})
	stop()

	t.Log("rollback")
	prometheus.waitFor(query, func(rate float64) bool { return rate < metric.ThresholdRange.Min }, func() { requestFailures(t, conn) })
	setWeight(0)
	waitShare(t, conn, name+"-2-a", 0)
}

func (n *node) argoQuery(hash string) string {
	metric := field[[]struct {
		Provider struct{ Prometheus struct{ Query string } }
	}](n.guide, "AnalysisTemplate", "spec.metrics")[0]
	return strings.ReplaceAll(metric.Provider.Prometheus.Query, "{{args.hash}}", hash)
}

func (n *node) flaggerQuery(target, interval string) string {
	return strings.NewReplacer("{{ namespace }}", n.API.NS, "{{ target }}", target, "{{ interval }}", interval).
		Replace(field[string](n.guide, "MetricTemplate", "spec.query"))
}

// The client is grpc-js, which has hedging. It ends its calls by canceling them, so the sidecar knows no deadline.
func TestCanaryQueriesRejectOnlyAHungCanary(t *testing.T) {
	const say, watch = "/" + cartService + "/Say", "/" + cartService + "/Watch"
	type call struct{ path, limit, ms, header string }
	hedged := []call{{say, "hedge", "20000", grpcworker.HangFirst}, {say, "hedge", "20000", grpcworker.HangHedge}}
	watches := []call{{watch, "cancel", "3000", "do=respond"}, {watch, "deadline", "3000", "do=respond"}}
	hangs := []call{{say, "cancel", "1000", grpcworker.Hang}, {say, "hedge", "1000", grpcworker.Hang}}

	n := newNode(t, canaryGuide)
	prometheus := n.startPrometheus()
	web := n.pod("web-1-a", mtls.Strict, nil).StartSidecar()
	worker := grpcworker.Start(t, "grpc-js", grpcworker.Node("grpc-js-xds")(t), web.Network)
	canaries := []struct {
		revision, query string
		calls           []call
		want            float64
		target          string
	}{
		{revision: "cart-good", query: n.argoQuery("good"), calls: slices.Concat(hedged, watches), want: 100},
		{revision: "cart-feed", query: n.argoQuery("feed"), calls: watches, want: 100},
		{revision: "cart-hung", query: n.argoQuery("hung"), calls: hangs, want: 0},
		{revision: "good-1", query: n.flaggerQuery("good", "2m"), calls: slices.Concat(hedged, watches), want: 100},
		{revision: "feed-1", query: n.flaggerQuery("feed", "2m"), calls: watches, want: 100},
		{revision: "hung-1", query: n.flaggerQuery("hung", "2m"), calls: hangs, want: 0},
	}
	for i, c := range canaries {
		n.pod(c.revision+"-a", mtls.Strict, app(c.revision)).StartSidecar().Serve(cartService, grpcworker.Obeying()...)
		address := n.setService(c.revision, grpcPort, app(c.revision))
		n.waitCode(web, address, codes.OK)
		canaries[i].target = "ipv4:///" + address
	}
	callAll := func() {
		var pending []<-chan grpcworker.Response
		for _, canary := range canaries {
			for _, c := range canary.calls {
				pending = append(pending, worker.Send("limited", canary.target, c.path, c.limit, c.ms, c.header))
			}
		}
		for _, responses := range pending {
			if _, ok := worker.Next(responses); !ok {
				t.Fatalf("the client has exited: %v", worker.Err)
			}
		}
	}

	// Each canary has cancellations, which are counted late. rate() needs them in two reports.
	const canceling = `count(sum by (destination_revision) (rate(grpc_client_calls_total{grpc_status="CANCELLED"}[2m])) > 0)`
	prometheus.waitFor(canceling, func(revisions float64) bool { return int(revisions) == len(canaries) }, callAll)
	for _, c := range canaries {
		prometheus.waitFor(c.query, func(rate float64) bool { return rate == c.want }, func() {})
	}
}

// failsOnRequest makes a server fail the calls of requestFailures.
var failsOnRequest = grpc.UnaryInterceptor(func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	if len(metadata.ValueFromIncomingContext(ctx, "fail")) > 0 {
		return nil, status.Error(codes.Internal, "as requested")
	}
	return handle(ctx, request)
})

func requestFailures(t *testing.T, conn *grpc.ClientConn) {
	ctx := metadata.AppendToOutgoingContext(testbed.WithTimeout(t), "fail", "true")
	for range 20 {
		if _, err := demo.Say(ctx, conn, cartService); status.Code(err) != codes.Internal {
			must(t, err)
		}
	}
}

// waitShare waits until a pod answers a percentage of the calls.
func waitShare(t *testing.T, conn *grpc.ClientConn, pod string, percent int) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		return rig.CheckShares(fixture.CountCalls(t, conn, cartService, 1300), map[string]float64{pod: float64(percent) / 100})
	})
}

type prometheus struct {
	t       *testing.T
	address string
}

// startPrometheus restarts the agent with a metrics port, and scrapes it.
func (n *node) startPrometheus() prometheus {
	t, dir := n.t, n.t.TempDir()
	metrics, address := fmt.Sprint("127.0.0.1:", harness.FreePort(t)), fmt.Sprint("127.0.0.1:", harness.FreePort(t))
	n.RestartAgent("--http-address", metrics)
	config := fmt.Sprintf("scrape_configs: [{job_name: agent, scrape_interval: 1s, static_configs: [{targets: [%q]}]}]", metrics)
	must(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o644))
	n.Network.StartDaemon(t, "prometheus", dir, harness.Tool(t, "prometheus"), "--config.file", filepath.Join(dir, "prometheus.yml"),
		"--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", address)
	return prometheus{t, address}
}

// waitFor repeats an action until a query has one acceptable value.
func (p prometheus) waitFor(query string, isAcceptable func(float64) bool, action func()) {
	p.t.Helper()
	client := http.Client{Timeout: testbed.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	rig.Eventually(p.t, 2*testbed.Timeout, func() error {
		action()
		response, err := client.PostForm("http://"+p.address+"/api/v1/query", url.Values{"query": {query}})
		if err != nil {
			return err
		}
		defer response.Body.Close()
		var body struct {
			Error string
			Data  struct{ Result []struct{ Value [2]any } }
		}
		if err := json.NewDecoder(response.Body).Decode(&body); err != nil || len(body.Data.Result) != 1 {
			return fmt.Errorf("%s returned %+v: %v", query, body, err)
		}
		value, err := strconv.ParseFloat(fmt.Sprint(body.Data.Result[0].Value[1]), 64)
		if err == nil && !isAcceptable(math.Round(value*1000)/1000) {
			return fmt.Errorf("%s returned %v", query, value)
		}
		return err
	})
}
