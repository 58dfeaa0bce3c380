package tlsclients

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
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
		{"many addresses", 20, 20 * maxAddressHandshakes},
	} {
		d, admitted := &dispatcher{handshakes: map[netip.Addr]int{}}, 0
		for n := range 40 * maxAddressHandshakes {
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

func TestLongHandshakeIsRefused(t *testing.T) {
	budget := intake.NewBudget(nil)
	d := &dispatcher{config: &tls.Config{}, budget: budget, tenantAt: func(netip.Addr) intake.Tenant { return intake.Tenant{} }}
	client, server := net.Pipe()
	defer client.Close()
	defer server.Close()
	go func() {
		record := append([]byte{22, 3, 1, 16, 0}, make([]byte, 16<<8)...)
		copy(record[5:], []byte{1, 0, 255, 255}) // a ClientHello of 64 KiB
		for range 15 {
			_, _ = client.Write(record)
		}
	}()
	if _, err := d.handshake(server, netip.Addr{}); !errors.Is(err, errHandshakeTooLarge) || budget.Used() != 0 {
		t.Errorf("got %v, and %d bytes remain charged", err, budget.Used())
	}
}
