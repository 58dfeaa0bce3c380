package tlsclients

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
)

func TestControllerHasReadOnlyAccessToTheAdminAPI(t *testing.T) {
	handler := readOnly(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for _, tt := range []struct {
		method, path string
		want         int
	}{
		{http.MethodGet, "/status", http.StatusOK},
		{http.MethodPost, "/recollect", http.StatusForbidden},
		{http.MethodDelete, "/status", http.StatusForbidden},
		{http.MethodGet, "/debug", http.StatusForbidden},
		{http.MethodGet, "/debug/pprof/heap", http.StatusForbidden},
	} {
		response := httptest.NewRecorder()
		if handler.ServeHTTP(response, httptest.NewRequest(tt.method, tt.path, nil)); response.Code != tt.want {
			t.Errorf("%s %s: status %d, want %d", tt.method, tt.path, response.Code, tt.want)
		}
	}
}

func TestConcurrentHandshakesAreBounded(t *testing.T) {
	address := func(n int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(n)}) }
	for _, tt := range []struct {
		name            string
		addresses, want int
	}{
		{"one address", 1, maxAddressHandshakes},
		{"many addresses", 200, maxHandshakes},
	} {
		d, admitted := &dispatcher{handshakes: map[netip.Addr]int{}}, 0
		for n := range 2 * maxHandshakes {
			if d.begin(address(n % tt.addresses)) {
				admitted++
			}
		}
		if admitted != tt.want {
			t.Errorf("%s: %d handshakes were admitted, want %d", tt.name, admitted, tt.want)
		}
		if d.end(address(0)); !d.begin(address(0)) {
			t.Errorf("%s: a finished handshake did not free its slot", tt.name)
		}
	}
}
