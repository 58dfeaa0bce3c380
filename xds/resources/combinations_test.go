//go:build integration

package resources_test

import (
	"fmt"
	"iter"
	"net/netip"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/model"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
)

// combination is a Service cart, whose route sends all calls to the Service canary, and a sidecar in the namespace shop.
type combination struct {
	kind      serviceKind
	namespace string // of the Services
	route     string // its namespace, or "" for none
	preloaded int    // see [resources.Options.MaxPreloadedBackends]
	usesTLS   bool
	policy    string // annotations of the pods
	isReady   bool
}

type serviceKind string

const (
	withClusterIP serviceKind = "ClusterIP"
	headless      serviceKind = "headless"
	// The Service stock has the same pod and another one, and is called first, through that other pod.
	sharesItsPod serviceKind = "headless with a shared pod"
)

func combinations() iter.Seq[combination] {
	policies := []string{
		"",
		`fingerpost.dev/load-balancer: "hash:x-user"`,
		"fingerpost.dev/hedge-delay: 20ms, fingerpost.dev/idempotent-methods: shop.Cart/Get",
	}
	places := [][2]string{{"shop", ""}, {"shop", "shop"}, {"bank", ""}, {"bank", "bank"}, {"bank", "shop"}}
	return func(yield func(combination) bool) {
		for _, kind := range []serviceKind{withClusterIP, headless, sharesItsPod} {
			for _, place := range places {
				for _, preloaded := range []int{0, 50, -1} {
					for _, policy := range policies {
						for _, flags := range [][2]bool{{false, false}, {false, true}, {true, false}, {true, true}} {
							if !yield(combination{kind, place[0], place[1], preloaded, flags[0], policy, flags[1]}) {
								return
							}
						}
					}
				}
			}
		}
	}
}

var (
	cartNumber, cartPod = netip.MustParseAddr("127.1.0.1"), netip.MustParseAddrPort("10.0.0.1:50051")
	otherNumber         = netip.MustParseAddr("127.1.0.2")
)

func (c combination) scenario() *scenario {
	var documents []string
	addPod := func(name string, n int) {
		const pod = `{apiVersion: v1, kind: Pod,
 metadata: {name: %[1]s, namespace: %[2]s, uid: %[1]s, annotations: {fingerpost.dev/services: "50051=shop.Cart", %[3]s}},
 spec: {nodeName: n2, containers: [{name: app, ports: [{name: grpc, containerPort: 50051}]}]},
 status: {phase: Running, podIP: 10.0.0.%[4]d, conditions: [{type: Ready, status: %[5]q}]}}`
		status := map[bool]string{true: "True", false: "False"}[c.isReady]
		documents = append(documents, fmt.Sprintf(pod, name, c.namespace, c.policy, n, status))
	}
	addService := func(name, clusterIP string, pods ...int) {
		const service = `{apiVersion: v1, kind: Service,
 metadata: {name: %[1]s, namespace: %[2]s, annotations: {fingerpost.dev/balance-headless: "%[3]t"}},
 spec: {clusterIP: %[4]s, selector: {app: %[1]s}, ports: [{name: grpc, port: 80, targetPort: 50051}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: grpc, port: 50051}],
 metadata: {name: %[1]s, namespace: %[2]s, labels: {kubernetes.io/service-name: %[1]s}}, endpoints: [%[5]s]}`
		var listed []string
		for _, n := range pods {
			const endpoint = "{addresses: [10.0.0.%[1]d], targetRef: {kind: Pod, uid: pod-%[1]d}, conditions: {ready: %[2]t, serving: %[2]t}}"
			listed = append(listed, fmt.Sprintf(endpoint, n, c.isReady))
		}
		documents = append(documents, fmt.Sprintf(service, name, c.namespace, clusterIP == "None", clusterIP, strings.Join(listed, ", ")))
	}
	for n := 1; n <= 3; n++ {
		addPod(fmt.Sprint("pod-", n), n)
	}
	s := &scenario{
		Options:   resources.Options{MaxPreloadedBackends: c.preloaded},
		Redirects: map[netip.Addr]netip.AddrPort{cartNumber: cartPod, otherNumber: netip.MustParseAddrPort("10.0.0.2:50051")},
	}
	addService("canary", "10.96.0.3", 3)
	if c.kind == withClusterIP {
		addService("cart", "10.96.0.1", 1)
		s.Redirects[cartNumber] = netip.MustParseAddrPort("10.96.0.1:80")
	} else {
		addService("cart", "None", 1)
	}
	if c.kind == sharesItsPod {
		addService("stock", "None", 1, 2)
	}
	if c.route != "" {
		const route = `{apiVersion: gateway.networking.k8s.io/v1, kind: GRPCRoute, metadata: {name: cart, namespace: %[1]s},
 spec: {parentRefs: [{group: "", kind: Service, name: cart, namespace: %[2]s}],
  rules: [{backendRefs: [{name: canary, namespace: %[2]s, port: 80}]}]}}`
		documents = append(documents, fmt.Sprintf(route, c.route, c.namespace))
	}
	s.manifests = []byte(strings.Join(documents, "\n---\n"))
	s.useRedirects()
	return s
}

// Every call gets its rule, waits or fails, whatever else applies to its destination.
func TestNoCombinationSkipsARule(t *testing.T) {
	for c := range combinations() {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			t.Parallel()
			s := newSimulatedSidecar(t, c.scenario(), c.usesTLS)
			const path = "/shop.Cart/Get"
			authority := "cart." + c.namespace + ":80"
			call := redirectedCall{cartNumber, authority, path}

			// The calls of a Service without rules go to its own cluster.
			withAgent := "to/127.1.0.1"
			if c.kind != withClusterIP {
				withAgent = "at/cart." + c.namespace + ":50051"
			}
			choice, isRouted := s.c.Choose(scenarioNamespace, authority, routetable.Call{Path: path, Verb: "POST"}, true)
			if isRouted != (c.route != "") {
				t.Fatalf("explain finds a route: %t", isRouted)
			}
			if isRouted {
				withAgent = choice.Shares[0].Cluster
			}
			outcomes := map[model.WithoutAgent]string{
				model.Original: dialedAddress, model.Keep: withAgent, model.Wait: waits, model.Refuse: fails,
			}
			withoutAgent := func(isKnown bool) string { // as the manual and explain call promise
				return outcomes[model.Call{
					IsRedirected: true, IsMember: c.kind != withClusterIP, HasRules: isRouted, UsesTLS: c.usesTLS, IsKnown: isKnown,
				}.WithoutAgent()]
			}
			isPreloaded := isRouted && (c.preloaded == 0 || c.preloaded > 0 && c.route == scenarioNamespace)
			check := func(when string, call redirectedCall, hasAgent bool, want string) {
				t.Helper()
				if got := s.send(call, hasAgent); !strings.HasPrefix(got, want) {
					t.Errorf("%s: got %q, want %q", when, got, want)
				}
			}

			check("a first call without an agent", call, false, withoutAgent(isPreloaded))
			if c.kind == sharesItsPod {
				check("a call to the other Service", redirectedCall{otherNumber, "stock." + c.namespace, path}, true, "at/stock.")
				outcomes[model.Refuse] = waits
				check("a first call without an agent, after that", call, false, withoutAgent(isPreloaded))
			}
			check("a first call", call, true, withAgent)
			check("a second call", call, true, withAgent)
			check("a later call without an agent", call, false, withoutAgent(true))
			if c.kind != withClusterIP {
				check("a call by address", redirectedCall{cartNumber, cartPod.String(), path}, true, "member/127.1.0.1")
				check("a health stream", redirectedCall{cartNumber, authority, envoy.HealthWatch}, true, "member/127.1.0.1")
			}
		})
	}
}
