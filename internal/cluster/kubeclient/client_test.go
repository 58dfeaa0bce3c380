package kubeclient_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

// newClient returns a client of a server with the handler. Its URL has a path prefix, as behind some proxies. Its
// configuration has a rate limiter that rejects every request, which the client must ignore.
func newClient(t *testing.T, handler http.HandlerFunc) *kubeclient.Client {
	t.Helper()
	server := httptest.NewServer(http.StripPrefix("/prefix", handler))
	t.Cleanup(server.Close)
	c, err := kubeclient.New(&rest.Config{Host: server.URL + "/prefix", RateLimiter: flowcontrol.NewFakeNeverRateLimiter()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestErrorResponsesAreStatusErrorsAndAreNotRetried(t *testing.T) {
	const status = `{"kind":"Status","apiVersion":"v1","status":"Failure","code":%d,"message":%q}`
	for _, tc := range []struct {
		code                    int
		contentType, body, want string
	}{
		{403, "application/json", fmt.Sprintf(status, 403, "pods is forbidden"), "pods is forbidden"},
		{429, "application/json", fmt.Sprintf(status, 429, "slow down"), "slow down"},
		{409, "application/json", fmt.Sprintf(status, 409, ""), "409 Conflict"},
		{404, "text/plain", "404 page not found", "404 Not Found"},
		{503, "text/html", "<html></html>", "503 Service Unavailable"},
	} {
		t.Run(tc.want, func(t *testing.T) {
			var requests atomic.Int32
			c := newClient(t, func(w http.ResponseWriter, _ *http.Request) {
				requests.Add(1)
				w.Header().Set("Content-Type", tc.contentType)
				w.Header().Set("Retry-After", "0")
				w.WriteHeader(tc.code)
				fmt.Fprint(w, tc.body)
			})
			err := c.Get(t.Context(), "/api/v1/pods", nil)
			if _, ok := err.(*apierrors.StatusError); !ok || err.Error() != tc.want || kubeclient.Code(err) != tc.code {
				t.Errorf("got %#v, want a StatusError %d %q", err, tc.code, tc.want)
			}
			if n := requests.Load(); n != 1 {
				t.Errorf("got %d requests, want 1", n)
			}
		})
	}
}

func TestTransportErrorHasNoCodeAndNoURL(t *testing.T) {
	c := newClient(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	err := c.Get(t.Context(), "/version", nil)
	if err == nil || kubeclient.Code(err) != 0 || strings.Contains(err.Error(), "/version") {
		t.Errorf("got %v with code %d", err, kubeclient.Code(err))
	}
}

func TestEscapedNameStaysOnePathSegment(t *testing.T) {
	c := newClient(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL.Path) })
	for name, want := range map[string]string{"a b,c:d": "/roles/a b,c:d", "../secrets": "/roles/..%2Fsecrets"} {
		var got []byte
		if err := c.Get(t.Context(), "/roles/"+url.PathEscape(name), &got); err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v, want %q", name, got, err, want)
		}
	}
}

func TestWriteRequests(t *testing.T) {
	requests := make(chan string, 1)
	c := newClient(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- fmt.Sprintf("%s %s %s %s", r.Method, r.URL, r.Header.Get("Content-Type"), body)
		if r.Method == http.MethodDelete {
			w.WriteHeader(http.StatusNotFound)
		}
		fmt.Fprint(w, `{"status":{"allowed":true}}`)
	})
	check := func(err error, want string) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		if got := <-requests; got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
	check(c.Apply(t.Context(), "/a", "me", map[string]int{"n": 1}),
		`PATCH /a?fieldManager=me&force=true application/apply-patch+yaml {"n":1}`)
	check(c.Delete(t.Context(), "/a"), `DELETE /a?propagationPolicy=Background application/json `)
	allowed, err := c.CanI(t.Context(), authorizationv1.ResourceAttributes{Verb: "list", Resource: "pods"})
	check(err, `POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews application/json `+
		`{"apiVersion":"authorization.k8s.io/v1","kind":"SelfSubjectAccessReview",`+
		`"spec":{"resourceAttributes":{"verb":"list","resource":"pods"}}}`)
	if !allowed {
		t.Error("CanI returned false for an allowed action")
	}
}

func TestEachAgentPodReadsAllPages(t *testing.T) {
	for namespace, path := range map[string]string{"": "/api/v1/pods", "mesh": "/api/v1/namespaces/mesh/pods"} {
		c := newClient(t, func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path != path || r.FormValue("labelSelector") != "app.kubernetes.io/name=fingerpost":
				http.NotFound(w, r)
			case r.FormValue("continue") == "":
				fmt.Fprint(w, `{"metadata":{"continue":"next"},"items":[{"metadata":{"name":"a"}}]}`)
			default:
				fmt.Fprint(w, `{"items":[{"metadata":{"name":"b"}}]}`)
			}
		})
		var names []string
		err := c.EachAgentPod(t.Context(), namespace, func(p *corev1.Pod) { names = append(names, p.Name) })
		if err != nil || !slices.Equal(names, []string{"a", "b"}) {
			t.Errorf("namespace %q: got %v, %v", namespace, names, err)
		}
	}
}
