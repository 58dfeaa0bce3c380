package ui_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/ui"
)

// serve starts a server and returns its URL and token.
func serve(t *testing.T, a *agents, opts ui.Options) (address, token string) {
	opts.Agents = a.client
	server := ui.New(opts)
	s := httptest.NewServer(server)
	t.Cleanup(s.Close)
	address = server.Address(s.Listener.Addr())
	_, token, _ = strings.Cut(address, "#token=")
	return address, token
}

// request sends a request and returns the response.
func request(t *testing.T, method, address, host, token string) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, address, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Host = host
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(body)
}

func TestDataNeedTheTokenAndANameOfThisMachine(t *testing.T) {
	a := shop()
	address, token := serve(t, a, ui.Options{})
	base, _, _ := strings.Cut(address, "/#")
	for _, row := range []struct {
		what, method, path, host, token string
		want                            int
	}{
		{"the page", http.MethodGet, "/", "", "", http.StatusOK},
		{"the data", http.MethodGet, "/data/calls", "", token, http.StatusOK},
		{"the data behind ssh -L", http.MethodGet, "/data/calls", "localhost:8080", token, http.StatusOK},
		{"no token", http.MethodGet, "/data/calls", "", "", http.StatusUnauthorized},
		{"another token", http.MethodGet, "/data/explain", "", token + "x", http.StatusUnauthorized},
		{"a name that was made to resolve to this machine", http.MethodGet, "/data/calls", "rebound.example:80", token, http.StatusMisdirectedRequest},
		{"the page by such a name", http.MethodGet, "/", "127.0.0.1.example", "", http.StatusMisdirectedRequest},
		{"POST", http.MethodPost, "/data/calls", "", token, http.StatusMethodNotAllowed},
		{"the question of a browser before a request of another page", http.MethodOptions, "/data/calls", "", "", http.StatusMethodNotAllowed},
	} {
		resp, body := request(t, row.method, base+row.path, row.host, row.token)
		if resp.StatusCode != row.want {
			t.Errorf("%s: %s: %s", row.what, resp.Status, body)
		}
		if h := resp.Header; h.Get("Access-Control-Allow-Origin") != "" || !strings.Contains(h.Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s: headers %v", row.what, h)
		}
	}
}

func TestAgentsAreAskedOnceForAllPages(t *testing.T) {
	a := shop()
	address, token := serve(t, a, ui.Options{})
	base, _, _ := strings.Cut(address, "/#")
	for range 10 {
		request(t, http.MethodGet, base+"/data/calls", "", token)
	}
	if len(a.asked) != 3 { // call metrics, failed calls and demoted pods
		t.Errorf("asked %q", a.asked)
	}
}

func TestDataStayWhenTheAgentDoesNotAnswer(t *testing.T) {
	a := shop()
	address, token := serve(t, a, ui.Options{Pause: 1})
	base, _, _ := strings.Cut(address, "/#")
	request(t, http.MethodGet, base+"/data/calls", "", token)
	a.set(func(a *agents) { a.err = errors.New("no agent answers") })
	var got struct {
		Age   float64
		Error string
		Edges []any
	}
	for got.Error == "" { // the first response is cached briefly
		_, body := request(t, http.MethodGet, base+"/data/calls", "", token)
		if err := json.Unmarshal([]byte(body), &got); err != nil {
			t.Fatal(err)
		}
	}
	if got.Error != "no agent answers" || got.Age <= 0 || len(got.Edges) == 0 {
		t.Errorf("%+v", got)
	}
}

func TestAddressForTheBrowserHasNoTokenAndWorksOnce(t *testing.T) {
	s := ui.New(ui.Options{})
	listener := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 8080}
	_, token, _ := strings.Cut(s.Address(listener), "#token=")
	open := func(address string) *httptest.ResponseRecorder {
		response := httptest.NewRecorder()
		s.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, address, nil))
		return response
	}
	checkRefused := func(address string) {
		t.Helper()
		if got := open(address); got.Code != http.StatusUnauthorized || strings.Contains(fmt.Sprint(got.Header(), got.Body), token) {
			t.Errorf("%s: %d %v %s", address, got.Code, got.Header(), got.Body)
		}
	}
	address := s.AddressForBrowser(listener)
	if strings.Contains(address, token) {
		t.Fatalf("%s has the token", address)
	}
	checkRefused(address + "x")
	if got := open(address).Header().Get("Location"); got != "/#token="+token {
		t.Errorf("the first request is sent to %q", got)
	}
	checkRefused(address)
}
