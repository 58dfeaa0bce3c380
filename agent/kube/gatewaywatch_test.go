package kube_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/nodecache"
)

// routes returns the routes of the directory, sorted: kind, name, generation and whether the first
// backend is permitted.
func routes(d *nodecache.Directory) []string {
	var out []string
	for _, r := range d.Routes() {
		text := fmt.Sprintf("%s %s %d", r.Kind, r.Key(), r.Generation)
		for _, rule := range r.Rules {
			for _, b := range rule.Backends {
				text += fmt.Sprintf(" to %s %t%s", b.Service, b.Granted, b.Refused)
			}
		}
		out = append(out, text)
	}
	slices.Sort(out)
	return out
}

func (x *clusterFixture) waitRoutes(t *testing.T, state string, want ...string) {
	t.Helper()
	eventually(t, func() string {
		got, st := routes(x.dir), x.src.Status()
		if !slices.Equal(got, want) || st.Routes != state {
			return fmt.Sprintf("routes %q, state %q; want %q, %q; logged %q", got, st.Routes, want, state, x.log.get())
		}
		return ""
	})
}

const (
	toWeb   = `{"parentRefs":[{"group":"","kind":"Service","name":"web"}],"rules":[{"backendRefs":[{"name":"web","port":80}]}]}`
	toOther = `{"parentRefs":[{"name":"gw"}],"rules":[{"backendRefs":[{"name":"web","namespace":"kube-system","port":80}]}]}`
)

// Synced includes the routes, although their list comes last.
func TestRoutesAreThereWhenTheSourceHasSynced(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := newAPIServer(t)
		s.set(true, "ADDED", readyPod("a", "ua", "192.0.2.1"))
		applied := make(chan struct{})
		mux := http.NewServeMux()
		mux.Handle("/", s)
		mux.HandleFunc("/apis/gateway.networking.k8s.io", stringOf(gatewayGroup))
		mux.HandleFunc("/apis/gateway.networking.k8s.io/v1", stringOf(gatewayResources))
		mux.HandleFunc("/apis/gateway.networking.k8s.io/v1/httproutes", func(w http.ResponseWriter, r *http.Request) {
			switch q := r.URL.Query(); {
			case q.Get("watch") == "":
				select {
				case <-applied:
					stringOf(gatewayRoutes)(w, r)
				case <-r.Context().Done():
				}
			case q.Get("sendInitialEvents") != "":
				respondError(422, metav1.StatusReasonInvalid)(w, r)
			default:
				w.(http.Flusher).Flush()
				<-r.Context().Done()
			}
		})
		front := serveHTTP(t, mux)
		x := newCluster(t, front.URL)
		run(t, x.src)
		x.wait(t, "prod/a=192.0.2.1 serving")
		close(applied)
		waitSynced(t, x.src)
		if got := routes(x.dir); !slices.Equal(got, []string{"HTTPRoute a/b 0"}) {
			t.Errorf("synced with %q", got)
		}
	})
}

const (
	gatewayGroup     = `{"kind":"APIGroup","apiVersion":"v1","name":"gateway.networking.k8s.io","versions":[{"groupVersion":"gateway.networking.k8s.io/v1","version":"v1"}]}`
	gatewayResources = `{"kind":"APIResourceList","apiVersion":"v1","groupVersion":"gateway.networking.k8s.io/v1","resources":[{"name":"httproutes","kind":"HTTPRoute"},{"name":"httproutes/status","kind":"HTTPRoute"}]}`
	gatewayRoutes    = `{"kind":"HTTPRouteList","apiVersion":"gateway.networking.k8s.io/v1","metadata":{"resourceVersion":"5"},"items":[{"metadata":{"namespace":"a","name":"b","uid":"1"},"spec":{"rules":[{}]}}]}`
)

// respondError responds with a Status.
func respondError(code int, reason metav1.StatusReason) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(code)
		_ = json.NewEncoder(w).Encode(metav1.Status{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}, Status: "Failure", Code: int32(code), Reason: reason, Message: "it is " + string(reason),
		})
	}
}

func stringOf(body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write([]byte(body))
	}
}

// Pods are served whatever is wrong with the Gateway API of the cluster.
func TestFailingGatewayAPIDoesNotDelayPods(t *testing.T) {
	hang := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	for _, c := range []struct {
		name              string
		discovery, routes http.HandlerFunc
		state             string
	}{
		{"discovery is forbidden", respondError(403, metav1.StatusReasonForbidden), nil, "off: it is Forbidden"},
		{"discovery fails", respondError(500, metav1.StatusReasonInternalError), nil, "off: it is InternalError"},
		{"discovery hangs", hang, nil, "off: API discovery has not run yet"},
		{"discovery is garbage", stringOf("<html>"), nil, "off: "},
		{"lists are forbidden", stringOf(gatewayGroup), respondError(403, metav1.StatusReasonForbidden), "on: CRDs not installed: GRPCRoute, ReferenceGrant; httproutes: not synced"},
		{"lists fail", stringOf(gatewayGroup), respondError(500, metav1.StatusReasonInternalError), "on: CRDs not installed: GRPCRoute, ReferenceGrant; httproutes: not synced"},
		{"lists hang", stringOf(gatewayGroup), hang, "on: CRDs not installed: GRPCRoute, ReferenceGrant; httproutes: not synced"},
		{"lists are garbage", stringOf(gatewayGroup), stringOf(`{"kind":"HTTPRouteList","apiVersion":"gateway.networking.k8s.io/v1","items":3}`), "on: CRDs not installed: GRPCRoute, ReferenceGrant; httproutes: not synced"},
		{"lists are not there", stringOf(gatewayGroup), respondError(404, metav1.StatusReasonNotFound), "on: CRDs not installed: GRPCRoute, ReferenceGrant; httproutes: not synced"},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				s := newAPIServer(t)
				s.set(true, "ADDED", readyPod("a", "ua", "192.0.2.1"))
				mux := http.NewServeMux()
				mux.Handle("/", s)
				mux.HandleFunc("/apis/gateway.networking.k8s.io", c.discovery)
				mux.HandleFunc("/apis/gateway.networking.k8s.io/v1", stringOf(gatewayResources))
				if c.routes != nil {
					mux.HandleFunc("/apis/gateway.networking.k8s.io/v1/httproutes", c.routes)
				}
				front := serveHTTP(t, mux)
				x := newCluster(t, front.URL)
				run(t, x.src)
				waitSynced(t, x.src)
				x.wait(t, "prod/a=192.0.2.1 serving")
				eventually(t, func() string {
					if st := x.src.Status(); !strings.HasPrefix(st.Routes, c.state) || st.Error != "" {
						return fmt.Sprintf("state %q, error %q", st.Routes, st.Error)
					}
					return ""
				})
			})
		})
	}
}

func (x *fileFixture) waitRoutes(t *testing.T, want ...string) {
	t.Helper()
	eventually(t, func() string {
		if got := routes(x.dir); !slices.Equal(got, want) {
			return fmt.Sprintf("routes %q, want %q; %+v", got, want, x.src.Status())
		}
		return ""
	})
}

func TestFileSourceReadsRoutesOfEveryVersion(t *testing.T) {
	object := func(kind, version, meta, spec string) string {
		return fmt.Sprintf("---\n{apiVersion: gateway.networking.k8s.io/%s, kind: %s, metadata: {%s}, spec: %s}\n", version, kind, meta, spec)
	}
	const grant = `{"from":[{"group":"gateway.networking.k8s.io","kind":"HTTPRoute","namespace":"prod"}],"to":[{"group":"","kind":"Service"}]}`
	http := object("HTTPRoute", "v1beta1", "name: a, namespace: prod, uid: u1, generation: 2", toOther)
	grpc := object("GRPCRoute", "v1alpha2", "name: a", toWeb)
	grants := object("ReferenceGrant", "v1beta1", "name: g, namespace: kube-system", grant)
	path := filepath.Join(t.TempDir(), "world.yaml")
	write(t, path, http+grpc+grants)
	x := newFile(path)
	run(t, x.src)
	waitSynced(t, x.src)
	const granted, refused = "HTTPRoute prod/a 2 to kube-system/web true", "HTTPRoute prod/a 2 to kube-system/web falseRefNotPermitted"
	const web = "GRPCRoute default/a 0 to default/web true"
	x.waitRoutes(t, web, granted)
	if st := x.src.Status(); st.Routes != "on" || len(st.Ignored) > 0 {
		t.Errorf("status %+v", st)
	}
	replace(t, path, http+grpc)
	x.waitRoutes(t, web, refused)
	// After an edit was undone the generation is an earlier one.
	replace(t, path, strings.Replace(http, "generation: 2", "generation: 1", 1)+grants)
	x.waitRoutes(t, "HTTPRoute prod/a 1 to kube-system/web true")
	// A version with other fields is an unknown kind. Invalid YAML is an error.
	for text, want := range map[string]string{
		object("HTTPRoute", "v1", "namespace: b", `{}`):                                       "HTTPRoute has no metadata.name",
		http + object("GRPCRoute", "v1", "name: b, uid: u1", `{}`):                            "GRPCRoute default/b has the same metadata.uid as HTTPRoute prod/a",
		object("HTTPRoute", "v1", `name: b, creationTimestamp: "yesterday"`, `{rules: [{}]}`): "invalid HTTPRoute",
	} {
		replace(t, path, text)
		eventually(t, func() string {
			if st := x.src.Status(); !strings.Contains(st.Error, want) {
				return fmt.Sprintf("error %q, want %q", st.Error, want)
			}
			return ""
		})
		x.waitRoutes(t, "HTTPRoute prod/a 1 to kube-system/web true")
	}
	// A route that cannot be read keeps its last good state.
	odd := object("HTTPRoute", "v1", "name: b", `{rules: 7}`) + object("HTTPRoute", "v1", "name: a, namespace: prod, uid: u1, generation: 3", `{rules: 7}`)
	replace(t, path, odd+grpc+grants)
	x.waitRoutes(t, web, "HTTPRoute prod/a 1 to kube-system/web true")
	// The directory changes shortly before the status.
	says := func(ok func(kube.Status) bool) {
		t.Helper()
		eventually(t, func() string {
			if st := x.src.Status(); !ok(st) {
				return fmt.Sprintf("status %+v", st)
			}
			return ""
		})
	}
	says(func(st kube.Status) bool { return st.Error == "" })
	replace(t, path, object("HTTPRoute", "v1alpha1", "name: c", `{rules: 7}`))
	x.waitRoutes(t)
	says(func(st kube.Status) bool {
		return fmt.Sprint(st.Ignored) == "map[HTTPRoute.gateway.networking.k8s.io:1]"
	})
}

// Objects are deleted only if neither discovery nor a list finds their kind, twice in a row.
func TestKindIsKeptUntilItsRemovalIsConfirmed(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := newAPIServer(t)
		var absent, lists atomic.Int32
		var watching atomic.Bool
		var listError atomic.Int32 // the HTTP status of the list that follows a 404 from discovery; 0 means success
		mux := http.NewServeMux()
		mux.Handle("/", s)
		mux.HandleFunc("/apis/gateway.networking.k8s.io", func(w http.ResponseWriter, r *http.Request) {
			if absent.Add(-1) >= 0 {
				respondError(404, metav1.StatusReasonNotFound)(w, r)
			} else {
				stringOf(gatewayGroup)(w, r)
			}
		})
		mux.HandleFunc("/apis/gateway.networking.k8s.io/v1", stringOf(gatewayResources))
		mux.HandleFunc("/apis/gateway.networking.k8s.io/v1/httproutes", func(w http.ResponseWriter, r *http.Request) {
			if code := listError.Load(); code != 0 && r.FormValue("limit") == "1" {
				w.WriteHeader(int(code))
			} else if r.URL.Query().Get("watch") == "" {
				if r.URL.Query().Get("limit") != "1" {
					lists.Add(1)
				}
				stringOf(gatewayRoutes)(w, r)
			} else if r.URL.Query().Get("sendInitialEvents") != "" {
				respondError(422, metav1.StatusReasonInvalid)(w, r)
			} else {
				watching.Store(true)
				w.(http.Flusher).Flush()
				<-r.Context().Done()
			}
		})
		front := serveHTTP(t, mux)
		x := newCluster(t, front.URL)
		x.src.SetDiscoverInterval(5 * time.Millisecond)
		run(t, x.src)
		waitSynced(t, x.src)
		const on, route = "on: CRDs not installed: GRPCRoute, ReferenceGrant", "HTTPRoute a/b 0"
		x.waitRoutes(t, on, route)
		eventually(t, func() string {
			if !watching.Load() {
				return "not watching"
			}
			return ""
		})
		for _, c := range []struct{ discoveries, listError int32 }{
			{1, http.StatusNotFound},
			{1, http.StatusNotFound},
			// The API server is starting.
			{5, http.StatusServiceUnavailable},
			{5, http.StatusForbidden},
			{5, http.StatusTooManyRequests},
			{5, 0},
		} {
			listError.Store(c.listError)
			absent.Store(c.discoveries)
			eventually(t, func() string {
				if absent.Load() > -2 { // until a complete discovery has found the kind again
					return "not asked"
				}
				return ""
			})
			x.waitRoutes(t, on, route)
		}
		if n := lists.Load(); n != 1 {
			t.Errorf("listed %d times", n)
		}
		listError.Store(http.StatusNotFound)
		absent.Store(1 << 30)
		x.waitRoutes(t, "off: CRDs not installed: HTTPRoute, GRPCRoute, ReferenceGrant")
		listError.Store(0)
		absent.Store(0)
		x.waitRoutes(t, on, route)
	})
}
