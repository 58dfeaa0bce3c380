//go:build integration

package report_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/harness"
)

// routeTest is a namespace of an API server with the Gateway API's CRDs.
type routeTest struct {
	t       *testing.T
	api     *harness.APIServer
	ns      string
	version string // the API version in which the test reads and writes routes

	patches atomic.Int32           // statuses that agents wrote
	reads   atomic.Int32           // routes that agents read
	onRead  atomic.Pointer[func()] // if set, called after each read
}

func newRouteTest(t *testing.T) *routeTest { return newRouteTestWithCRDs(t, harness.GatewayCRDs(t)...) }

func newRouteTestWithCRDs(t *testing.T, crds ...*unstructured.Unstructured) *routeTest {
	api := harness.SharedAPIServer(t)
	api.InstallCRDs(t, crds...)
	t.Cleanup(func() { api.RemoveCRDs(t, crds...) })
	return &routeTest{t: t, api: api, ns: api.Namespace(t), version: "v1"}
}

// countingTransport counts the requests of agents for routes.
type countingTransport struct {
	w    *routeTest
	next http.RoundTripper
}

func (c countingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := c.next.RoundTrip(r)
	if r.Method == http.MethodGet && strings.Contains(r.URL.Path, "routes/") {
		c.w.reads.Add(1)
		if f := c.w.onRead.Load(); f != nil {
			(*f)()
		}
	}
	if err == nil && r.Method == http.MethodPatch && resp.StatusCode == http.StatusOK {
		c.w.patches.Add(1)
	}
	return resp, err
}

// startAgent starts the agent components that write route statuses.
func (w *routeTest) startAgent(node string) *writer { return w.startAgentWithout(node, "") }

// startAgentWithout is like startAgent, but denies access to one resource, such as "v1/services".
func (w *routeTest) startAgentWithout(node, refuses string) *writer {
	w.t.Helper()
	log := slog.New(slog.DiscardHandler)
	dir := nodecache.New(nodecache.Options{})
	store := kube.NewStore(dir, log)
	a := startWriter(w.t, w.api, w.ns, node)
	a.network.refuses.Store(refuses)
	config := rest.CopyConfig(w.api.Config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return networkTransport{a.network, countingTransport{w, next}}
	})
	source, err := kube.NewCluster(config, "test", store, log)
	if err != nil {
		w.t.Fatal(err)
	}
	statuses, err := report.NewStatuses(config, report.StatusOptions{
		Directory: dir, Routes: store.Routes(), Writer: a.Writer, Current: func() bool { return source.Status().RoutesCurrent },
	})
	if err != nil {
		w.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(w.t.Context())
	done := make(chan struct{}, 2)
	go func() { _ = source.Run(ctx); done <- struct{}{} }()
	go func() {
		select {
		case <-source.Synced():
			statuses.Run(ctx)
		case <-ctx.Done():
		}
		done <- struct{}{}
	}()
	stop := a.stop
	a.stop = func() {
		stop()
		cancel()
		<-done
		<-done
		done <- struct{}{}
		done <- struct{}{}
		harness.CloseIdleConnections(config)
	}
	w.t.Cleanup(a.stop)
	return a
}

func (w *routeTest) routes(kind string) dynamic.ResourceInterface {
	gvr := schema.GroupVersionResource{Group: "gateway.networking.k8s.io", Version: w.version, Resource: strings.ToLower(kind) + "s"}
	return w.api.Dynamic(w.t).Resource(gvr).Namespace(w.ns)
}

// apply creates a route or replaces its spec.
func (w *routeTest) apply(kind, name, spec string) {
	w.t.Helper()
	o := &unstructured.Unstructured{}
	text := fmt.Sprintf("{apiVersion: gateway.networking.k8s.io/%s, kind: %s, metadata: {name: %s}, spec: %s}", w.version, kind, name, spec)
	if err := yaml.Unmarshal([]byte(text), &o.Object); err != nil {
		w.t.Fatal(err)
	}
	if _, err := w.routes(kind).Apply(w.t.Context(), name, o, metav1.ApplyOptions{FieldManager: "test", Force: true}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *routeTest) service(name string, ports ...int32) *corev1.Service {
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}}
	for _, p := range ports {
		s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Name: fmt.Sprintf("p%d", p), Port: p, AppProtocol: new("http")})
	}
	return s
}

func (w *routeTest) create(s *corev1.Service) *corev1.Service {
	w.t.Helper()
	s, err := w.api.Client.CoreV1().Services(w.ns).Create(w.t.Context(), s, metav1.CreateOptions{})
	if err != nil {
		w.t.Fatal(err)
	}
	return s
}

func (w *routeTest) get(kind, name string) *unstructured.Unstructured {
	w.t.Helper()
	o, err := w.routes(kind).Get(w.t.Context(), name, metav1.GetOptions{})
	if err != nil {
		w.t.Fatal(err)
	}
	return o
}

// conditions returns the conditions of a route in their order, as "CONTROLLER PARENT
// TYPE=STATUS/REASON@GENERATION". CONTROLLER is omitted for the agent.
func conditions(o *unstructured.Unstructured) []string {
	var out []string
	parents, _, _ := unstructured.NestedSlice(o.Object, "status", "parents")
	for _, p := range parents {
		p := p.(map[string]any)
		controller := ""
		if c := p["controllerName"].(string); c != "fingerpost.dev/agent" {
			controller = c + " "
		}
		cs, _ := p["conditions"].([]any)
		for _, c := range cs {
			c := c.(map[string]any)
			out = append(out, fmt.Sprintf("%s%s %s=%s/%s@%v", controller, p["parentRef"].(map[string]any)["name"], c["type"], c["status"], c["reason"], c["observedGeneration"]))
		}
	}
	return out
}

// waitConditions waits until a route has exactly these conditions, and returns the route.
func (w *routeTest) waitConditions(kind, name string, want ...string) *unstructured.Unstructured {
	w.t.Helper()
	var o *unstructured.Unstructured
	rig.Eventually(w.t, waitTimeout, func() error {
		o = w.get(kind, name)
		if got := conditions(o); !slices.Equal(got, want) {
			return fmt.Errorf("%s %s has the conditions\n%s\nwant\n%s", kind, name, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		return nil
	})
	return o
}

// checkNotWrittenAgain checks that no agent writes the status of a route again. It creates two
// other routes, one after the other, and waits for their statuses, which come after any that is
// still pending.
func (w *routeTest) checkNotWrittenAgain(kind, name string) {
	w.t.Helper()
	before := w.get(kind, name).GetResourceVersion()
	for i := range 2 {
		mark := fmt.Sprintf("mark-%d-%s", i, before)
		w.apply("HTTPRoute", mark, toMissingService)
		w.waitConditions("HTTPRoute", mark, "missing Accepted=False/NoMatchingParent@1", "missing ResolvedRefs=True/ResolvedRefs@1")
		if err := w.routes("HTTPRoute").Delete(w.t.Context(), mark, metav1.DeleteOptions{}); err != nil {
			w.t.Fatal(err)
		}
	}
	if after := w.get(kind, name).GetResourceVersion(); after != before {
		w.t.Errorf("%s %s was written again: %v", kind, name, conditions(w.get(kind, name)))
	}
}

const toMissingService = `{parentRefs: [{group: "", kind: Service, name: missing}], rules: [{}]}`

// routeEvents returns the Events about routes, as "REASON KIND/NAME: MESSAGE".
func (w *routeTest) routeEvents() []string {
	w.t.Helper()
	l, err := w.api.Client.CoreV1().Events(w.ns).List(w.t.Context(), metav1.ListOptions{FieldSelector: "source=fingerpost"})
	if err != nil {
		w.t.Fatal(err)
	}
	var out []string
	for _, e := range l.Items {
		if e.Type != corev1.EventTypeWarning || e.InvolvedObject.APIVersion != "gateway.networking.k8s.io/"+w.version {
			w.t.Errorf("event %+v", e)
		}
		if !strings.HasPrefix(e.InvolvedObject.Name, "mark") {
			out = append(out, fmt.Sprintf("%s %s/%s: %s", e.Reason, e.InvolvedObject.Kind, e.InvolvedObject.Name, e.Message))
		}
	}
	slices.Sort(out)
	return out
}

func TestRouteStatusFollowsServicesAndRoutes(t *testing.T) {
	w := newRouteTest(t)
	w.startAgent("n1").waitState("on: writer")
	spec := func(backend string) string {
		return fmt.Sprintf(`{parentRefs: [{name: gw}, {group: "", kind: Service, name: web}], rules: [{backendRefs: [{name: %s, port: 80}]}]}`, backend)
	}
	// The route is created first, and then its Services.
	w.apply("HTTPRoute", "r", spec("api"))
	first := w.waitConditions("HTTPRoute", "r", "web Accepted=False/NoMatchingParent@1", "web ResolvedRefs=False/BackendNotFound@1")
	refs, _, _ := unstructured.NestedSlice(first.Object, "spec", "parentRefs")
	entries, _, _ := unstructured.NestedSlice(first.Object, "status", "parents")
	if got, want := fmt.Sprint(entries[0].(map[string]any)["parentRef"]), fmt.Sprint(refs[1]); got != want {
		t.Errorf("the parentRef of the status is %s, want %s as in the spec", got, want)
	}
	web := w.create(w.service("web", 80, 81))
	w.waitConditions("HTTPRoute", "r", "web Accepted=True/Accepted@1", "web ResolvedRefs=False/BackendNotFound@1")
	w.create(w.service("api", 80))
	o := w.waitConditions("HTTPRoute", "r", "web Accepted=True/Accepted@1", "web ResolvedRefs=True/ResolvedRefs@1")
	w.checkNotWrittenAgain("HTTPRoute", "r")
	since := transitions(o)

	// A new generation with the same conditions keeps their lastTransitionTime, which has whole
	// seconds.
	rig.Eventually(t, waitTimeout, func() error {
		for _, at := range since {
			if s, err := time.Parse(time.RFC3339, at); err != nil || time.Since(s) < 2*time.Second {
				return fmt.Errorf("transition at %s, %v", at, err)
			}
		}
		return nil
	})
	w.apply("HTTPRoute", "r", `{parentRefs: [{group: "", kind: Service, name: web}], rules: [{name: x, backendRefs: [{name: api, port: 80}]}]}`)
	o = w.waitConditions("HTTPRoute", "r", "web Accepted=True/Accepted@2", "web ResolvedRefs=True/ResolvedRefs@2")
	if now := transitions(o); !slices.Equal(now, since) {
		t.Errorf("the lastTransitionTime of unchanged conditions was %v, is %v", since, now)
	}

	// The Service loses its port. Later a GRPCRoute conflicts with the HTTPRoute, and is deleted.
	web.Spec.Ports = web.Spec.Ports[1:]
	if _, err := w.api.Client.CoreV1().Services(w.ns).Update(t.Context(), web, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	w.apply("HTTPRoute", "r", `{parentRefs: [{group: "", kind: Service, name: web, port: 80}], rules: [{backendRefs: [{name: web, port: 80}]}]}`)
	o = w.waitConditions("HTTPRoute", "r", "web Accepted=False/NoMatchingParent@3", "web ResolvedRefs=False/BackendNotFound@3")
	if now := transitions(o); slices.Contains(now, since[0]) {
		t.Errorf("the lastTransitionTime of changed conditions was %v, is %v", since, now)
	}
	w.apply("HTTPRoute", "r", spec("api"))
	w.waitConditions("HTTPRoute", "r", "web Accepted=True/Accepted@4", "web ResolvedRefs=True/ResolvedRefs@4")
	w.apply("GRPCRoute", "g", spec("web"))
	w.waitConditions("GRPCRoute", "g", "web Accepted=True/Accepted@1", "web ResolvedRefs=False/BackendNotFound@1")
	w.waitConditions("HTTPRoute", "r", "web Accepted=False/Conflicted@4", "web ResolvedRefs=True/ResolvedRefs@4")
	if err := w.routes("GRPCRoute").Delete(t.Context(), "g", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	w.waitConditions("HTTPRoute", "r", "web Accepted=True/Accepted@4", "web ResolvedRefs=True/ResolvedRefs@4")

	// A route without a Service as parent has no status of the agent.
	w.apply("HTTPRoute", "r", `{parentRefs: [{name: gw}], rules: [{}]}`)
	w.waitConditions("HTTPRoute", "r")
	w.checkNotWrittenAgain("HTTPRoute", "r")

	rig.Eventually(t, waitTimeout, func() error {
		ns := w.ns
		want := []string{
			"RefsNotResolved GRPCRoute/g: BackendNotFound: rule 0, backend 0: Service " + ns + "/web has no TCP port 80 (available: 81 p81); fix backendRefs or the Service. Calls routed to these backends fail",
			"RefsNotResolved HTTPRoute/r: BackendNotFound: rule 0, backend 0: Service " + ns + "/api not found; create it or fix backendRefs. Calls routed to these backends fail",
			"RefsNotResolved HTTPRoute/r: BackendNotFound: rule 0, backend 0: Service " + ns + "/web has no TCP port 80 (available: 81 p81); fix backendRefs or the Service. Calls routed to these backends fail",
			"RouteNotAccepted HTTPRoute/r: Not accepted by Service " + ns + "/web 80: NoMatchingParent: Service " + ns + "/web has no TCP port 80 (available: 81 p81); fix parentRefs or the Service",
			"RouteNotAccepted HTTPRoute/r: Not accepted by Service " + ns + "/web: Conflicted: GRPCRoute " + ns + "/g is attached to port 81 of Service " + ns + "/web and takes precedence over HTTPRoutes; attach the routes to different ports, or use only GRPCRoutes",
			"RouteNotAccepted HTTPRoute/r: Not accepted by Service " + ns + "/web: NoMatchingParent: Service " + ns + "/web not found; create it or fix parentRefs",
		}
		if got := w.routeEvents(); !slices.Equal(got, want) {
			return fmt.Errorf("events\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		return nil
	})
}

// transitions returns the lastTransitionTime of each condition of a route.
func transitions(o *unstructured.Unstructured) []string {
	var out []string
	parents, _, _ := unstructured.NestedSlice(o.Object, "status", "parents")
	for _, p := range parents {
		for _, c := range p.(map[string]any)["conditions"].([]any) {
			out = append(out, c.(map[string]any)["lastTransitionTime"].(string))
		}
	}
	return out
}

// The agent keeps the statuses of other controllers, also those that are written at the same
// time. If another client changes the agent's own status, the agent corrects it.
func TestStatusesOfOtherControllersStay(t *testing.T) {
	w := newRouteTest(t)
	w.startAgent("n1").waitState("on: writer")
	w.create(w.service("web", 80))
	w.apply("HTTPRoute", "r", `{parentRefs: [{name: gw}], rules: [{}]}`)
	at := "2026-01-02T03:04:05Z"
	other := func(controller, parent string, more map[string]any) map[string]any {
		return map[string]any{"controllerName": controller, "parentRef": reference(parent), "conditions": []any{
			map[string]any{"type": "Accepted", "status": "Unknown", "reason": "Pending", "message": "m", "lastTransitionTime": at, "observedGeneration": int64(1)},
			more,
		}}
	}
	special := map[string]any{"type": "example.org/Special", "status": "True", "reason": "R", "message": "m", "lastTransitionTime": at, "observedGeneration": int64(9)}
	set := func(entries ...any) {
		t.Helper()
		rig.Eventually(t, waitTimeout, func() error {
			o := w.get("HTTPRoute", "r")
			if err := unstructured.SetNestedSlice(o.Object, entries, "status", "parents"); err != nil {
				t.Fatal(err)
			}
			_, err := w.routes("HTTPRoute").UpdateStatus(t.Context(), o, metav1.UpdateOptions{})
			return err
		})
	}
	foreign := other("example.org/gateway", "gw", special)
	// An earlier agent left statuses for a Gateway and for a Service.
	set(foreign, other("fingerpost.dev/agent", "gw", special), other("fingerpost.dev/agent", "web", special))
	kept := []string{"example.org/gateway gw Accepted=Unknown/Pending@1", "example.org/gateway gw example.org/Special=True/R@9"}
	w.waitConditions("HTTPRoute", "r", kept...)

	w.apply("HTTPRoute", "r", `{parentRefs: [{name: gw}, {group: "", kind: Service, name: web}], rules: [{}]}`)
	own := []string{"web Accepted=True/Accepted@2", "web ResolvedRefs=True/ResolvedRefs@2"}
	w.waitConditions("HTTPRoute", "r", append(slices.Clone(kept), own...)...)

	// The other controller changes its status between the agent's read and write. A condition of
	// another type in the agent's own entry stays too.
	spoilt, later := other("fingerpost.dev/agent", "web", special), other("example.org/gateway", "gw", special)
	later["conditions"].([]any)[0].(map[string]any)["status"] = "True"
	var once atomic.Bool
	changes := func() {
		if !once.Swap(true) {
			set(spoilt, later)
		}
	}
	w.onRead.Store(&changes)
	set(spoilt, foreign)
	o := w.waitConditions("HTTPRoute", "r", "example.org/gateway gw Accepted=True/Pending@1", kept[1], own[0], "web example.org/Special=True/R@9", own[1])
	parents, _, _ := unstructured.NestedSlice(o.Object, "status", "parents")
	if got, want := fmt.Sprint(parents[0]), fmt.Sprint(later); got != want {
		t.Errorf("the entry of the other controller is\n%s\nwas\n%s", got, want)
	}
	w.checkNotWrittenAgain("HTTPRoute", "r")
}

func reference(name string) map[string]any {
	if name == "gw" {
		return map[string]any{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "gw"}
	}
	return map[string]any{"group": "", "kind": "Service", "name": name}
}

// One of two agents writes the statuses. The next leader finds them correct and rewrites none.
func TestElectionRewritesNoStatus(t *testing.T) {
	w := newRouteTest(t)
	a := w.startAgent("n1").waitState("on: writer")
	b := w.startAgent("n2").waitState("on: follower of n1-")
	w.create(w.service("web", 80))
	for _, name := range []string{"r", "s", "t"} {
		w.apply("HTTPRoute", name, `{parentRefs: [{group: "", kind: Service, name: web}], rules: [{}]}`)
	}
	own := []string{"web Accepted=True/Accepted@1", "web ResolvedRefs=True/ResolvedRefs@1"}
	versions := map[string]string{}
	for _, name := range []string{"r", "s", "t"} {
		versions[name] = w.waitConditions("HTTPRoute", name, own...).GetResourceVersion()
	}
	// The API server shows a status before the agent has its answer.
	rig.Eventually(t, waitTimeout, func() error {
		if n := w.patches.Load(); n != 3 {
			return fmt.Errorf("%d statuses written, want 3", n)
		}
		return nil
	})
	w.checkNotWrittenAgain("HTTPRoute", "r")
	a.stop()
	b.waitState("on: writer")
	// The next agent has checked all routes once it has written the status of a new one.
	w.checkNotWrittenAgain("HTTPRoute", "r")
	for name, before := range versions {
		if after := w.get("HTTPRoute", name).GetResourceVersion(); after != before {
			t.Errorf("%s was written again", name)
		}
	}
	if n, m := w.reads.Load(), w.patches.Load(); n >= 3+4+3 || m != 3+4 { // checkNotWrittenAgain made four routes
		t.Errorf("%d statuses read and %d written, want 7", n, m)
	}
}

// An agent without RBAC permission to write statuses reports the error. Once permission is granted, it writes the
// missing statuses.
func TestMissingRightToWriteStatusesIsReported(t *testing.T) {
	w := newRouteTest(t)
	a := w.startAgent("n1").waitState("on: writer")
	w.create(w.service("web", 80))
	a.network.refuses.Store("httproutes/r/status")
	w.apply("HTTPRoute", "r", `{parentRefs: [{group: "", kind: Service, name: web}], rules: [{}]}`)
	a.waitState("off: failed to write route statuses: httproutes/r/status is forbidden")
	w.apply("HTTPRoute", "s", toMissingService) // is not delayed by r
	w.waitConditions("HTTPRoute", "s", "missing Accepted=False/NoMatchingParent@1", "missing ResolvedRefs=True/ResolvedRefs@1")
	a.network.refuses.Store("")
	w.waitConditions("HTTPRoute", "r", "web Accepted=True/Accepted@1", "web ResolvedRefs=True/ResolvedRefs@1")
	a.waitState("on: writer")
	a.stop()
	if n := strings.Count(a.log.String(), "level=WARN"); n != 1 {
		t.Errorf("the log has %d warnings, want 1:\n%s", n, a.log)
	}
}

// The agent reads a route and writes its status in the same API version.
func TestStatusIsWrittenInAnOlderAPIVersion(t *testing.T) {
	crds := harness.GatewayCRDs(t)
	for _, crd := range crds {
		versions, _, _ := unstructured.NestedSlice(crd.Object, "spec", "versions")
		old := versions[0].(map[string]any) // v1 and v1beta1 have the same schema
		old["name"], old["storage"], old["served"] = "v1beta1", true, true
		if err := unstructured.SetNestedSlice(crd.Object, []any{old}, "spec", "versions"); err != nil {
			t.Fatal(err)
		}
	}
	w := newRouteTestWithCRDs(t, crds...)
	w.version = "v1beta1"
	w.startAgent("n1").waitState("on: writer")
	for _, kind := range []string{"HTTPRoute", "GRPCRoute"} {
		w.apply(kind, "r", toMissingService)
		w.waitConditions(kind, "r", "missing Accepted=False/NoMatchingParent@1", "missing ResolvedRefs=True/ResolvedRefs@1")
	}
	rig.Eventually(t, waitTimeout, func() error {
		if got := w.routeEvents(); len(got) != 2 {
			return fmt.Errorf("events %q", got)
		}
		return nil
	})
}

// An agent that cannot read Services or GRPCRoutes writes no statuses, since they could be wrong.
func TestNoStatusIsWrittenFromAnIncompleteDirectory(t *testing.T) {
	w := newRouteTest(t)
	const route = `{parentRefs: [{group: "", kind: Service, name: web}], rules: [{}]}`
	w.create(w.service("web", 80))
	w.apply("HTTPRoute", "r", route)
	w.apply("GRPCRoute", "r", route)
	for _, refuses := range []string{"v1/services", "v1/grpcroutes"} {
		a := w.startAgentWithout("n1", refuses)
		a.waitState("on: writer")
		rig.Eventually(t, waitTimeout, func() error {
			if n := a.network.refused.Load(); n < 3 {
				return fmt.Errorf("requests for %s were refused only %d times", refuses, n)
			}
			return nil
		})
		if n := w.patches.Load(); n != 0 {
			t.Errorf("%d statuses written without knowing %s", n, refuses)
		}
		a.stop()
	}
	w.startAgent("n2").waitState("on: writer")
	w.waitConditions("GRPCRoute", "r", "web Accepted=True/Accepted@1", "web ResolvedRefs=True/ResolvedRefs@1")
	w.waitConditions("HTTPRoute", "r", "web Accepted=False/Conflicted@1", "web ResolvedRefs=True/ResolvedRefs@1")
	if n, got := w.patches.Load(), w.routeEvents(); n != 2 || len(got) > 1 {
		t.Errorf("%d statuses written, want 2; events %q", n, got)
	}
}
