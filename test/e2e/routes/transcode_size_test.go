//go:build integration

package routes_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The transcoder buffers whole messages, and Envoy's default limit for that is the stream's window.
func TestTranscodedMessagesCanExceedTheStreamWindow(t *testing.T) {
	m := testbed.NewRouteNode(t)
	large := strings.Repeat("x", 900_000)
	pod := m.StartLibrary("books-1-"+large, "Books", "title") // responses contain this name
	pod.Name, pod.UID = "books-1-a", "books-1-a"
	m.AddService("books", pod)
	m.SetRoute("HTTPRoute", "prod", "library", "books", "  - backendRefs: [{name: books, port: 80}]")
	m.Apply()
	m.StartSidecar(t, "delta", "prod/me")
	m.WaitResponse(testbed.HTTPRequest{Host: "books.prod", Path: "/v1/Books/none"}, `404 {"code":5,"message":"no such item"}`)

	transport := &http.Transport{Protocols: &http.Protocols{}}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	url := fmt.Sprintf("http://127.0.0.1:%d/v1/Books/7", m.EgressPort)
	request, err := http.NewRequestWithContext(testbed.WithTimeout(t), http.MethodPut, url, strings.NewReader(`{"title":"`+large+`"}`))
	if err != nil {
		t.Fatal(err)
	}
	request.Host = "books.prod"
	response, err := transport.RoundTrip(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, err := io.ReadAll(response.Body); err != nil || !strings.Contains(string(body), large) {
		t.Errorf("got %s %.100s, %v", response.Status, body, err)
	}
}
