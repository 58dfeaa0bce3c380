//go:build linux

package admin

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

func TestEveryEndpointOfTheTableIsServed(t *testing.T) {
	mux := new(API).Handler().(*http.ServeMux)
	for _, e := range adminapi.All() {
		if new(API).handlers()[e] == nil {
			t.Errorf("%s has no handler", e.Path)
		}
		if _, pattern := mux.Handler(httptest.NewRequest(e.Method, e.Path, nil)); pattern != e.Method+" "+e.Path {
			t.Errorf("%s %s is routed to %q", e.Method, e.Path, pattern)
		}
	}
}

func TestHTTPAddressServesOnlyProbesAndMetrics(t *testing.T) {
	mux := new(API).PublicHandler().(*http.ServeMux)
	for _, e := range adminapi.All() {
		_, pattern := mux.Handler(httptest.NewRequest(e.Method, e.Path, nil))
		if want := e.Path == "/live" || e.Path == "/ready" || e.Path == "/metrics"; (pattern != "") != want {
			t.Errorf("%s is routed to %q", e.Path, pattern)
		}
	}
}
