//go:build integration

package redirect_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// rawHandler echoes the request head verbatim, so that a test can see what a proxy changed.
func rawHandler(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			r := bufio.NewReader(conn)
			for {
				var head strings.Builder
				for {
					line, err := r.ReadString('\n')
					if err != nil {
						return
					}
					if line == "\r\n" {
						break
					}
					head.WriteString(line)
				}
				fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nX-mIxEd: 1\r\nContent-Length: %d\r\n\r\n%s", head.Len(), &head)
			}
		}()
	}
}

// webHandler has a path for each HTTP feature that gRPC does not use.
func webHandler(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/upgrade":
		conn, buffer, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer conn.Close()
		fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", r.Header.Get("Upgrade"))
		_, _ = io.Copy(conn, buffer)
	case "/refuse":
		http.Error(w, "too large", http.StatusExpectationFailed)
	case "/trailers":
		w.Header().Set("Trailer", "X-Sum")
		_, _ = io.WriteString(w, "body")
		w.Header().Set("X-Sum", "4")
	case "/empty":
		w.WriteHeader(http.StatusNoContent)
	case "/slow":
		_, _ = io.WriteString(w, "first")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done() // the caller disconnects after the first chunk
	default:
		n, err := io.Copy(io.Discard, r.Body)
		fmt.Fprintf(w, "%s %s %s: %d bytes, %v", r.Method, r.RequestURI, r.Header.Get("X-Test"), n, err)
	}
}

// exchange writes raw requests to a connection and reads one response per method.
func exchange(conn net.Conn, request string, methods ...string) string {
	var got []string
	_ = conn.SetDeadline(time.Now().Add(testbed.Timeout))
	go func() { _, _ = io.WriteString(conn, request) }()
	r := bufio.NewReader(conn)
	for _, method := range methods {
		resp, err := http.ReadResponse(r, &http.Request{Method: method})
		if err != nil {
			return strings.Join(append(got, err.Error()), "\n")
		}
		body, err := io.ReadAll(resp.Body)
		for _, name := range []string{"Date", "Connection", "Transfer-Encoding"} { // hop-by-hop
			resp.Header.Del(name)
		}
		var headers []string
		for _, name := range slices.Sorted(maps.Keys(resp.Header)) {
			headers = append(headers, name+"="+resp.Header.Get(name))
		}
		if len(body) > 1000 {
			body = fmt.Appendf(nil, "%d bytes", len(body))
		}
		got = append(got, fmt.Sprintf("%d %v %q trailer %v, %v", resp.StatusCode, headers, body, resp.Trailer, err))
	}
	return strings.Join(got, "\n")
}

// A port with a route is redirected even if it speaks plain HTTP. Everything that works directly must also work through
// the sidecar.
func TestPlainHTTPIsTheSameThroughTheSidecar(t *testing.T) {
	n, one, _ := redirectedShop(t)
	add := func(name, addr, ip string, serve func(net.Listener)) {
		n.Network.Claim(t, addr)
		l := rig.Listen(t, n.Network, addr+":8080")
		t.Cleanup(func() { l.Close() })
		go serve(l)
		p := testbed.NewPod(name+"-1-a", addr, 8080)
		p.Spec.Containers[0].Ports[0].Name = "http"
		objects := testbed.NewService(name, 0, "http", n.Add(p))
		objects[0].(*corev1.Service).Spec.ClusterIP = ip
		n.Objects = append(n.Objects, append(objects, testbed.NewRoute(t, "HTTPRoute", "prod", name, name, "  - backendRefs: [{name: "+name+", port: 80}]\n"))...)
	}
	server := &http.Server{Handler: http.HandlerFunc(webHandler)}
	t.Cleanup(func() { server.Close() })
	add("web", "10.77.5.11", "10.96.0.20", func(l net.Listener) { _ = server.Serve(l) })
	add("raw", "10.77.5.12", "10.96.0.21", rawHandler)
	n.StartRedirectingAgent()
	one.StartSidecar()
	waitGet(one, "10.96.0.20:80", "web", "/", "200 GET / : 0 bytes, <nil>")
	waitGet(one, "10.96.0.21:80", "raw", "/", get(one, "10.96.0.21:80", "raw", "/"))

	dial := func(addr string) net.Conn {
		conn, err := one.Network.Dial(t.Context(), "tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	head := func(line string, more ...string) string {
		return line + "\r\nHost: web\r\n" + strings.Join(append(more, "", ""), "\r\n")
	}
	large := strings.Repeat("x", 8<<20)
	for _, c := range []struct {
		what, request string
		methods       []string
	}{
		{"three requests on one connection", head("GET /1 HTTP/1.1") + head("GET /2 HTTP/1.1") + head("GET /3 HTTP/1.1"), []string{"GET", "GET", "GET"}},
		{"HEAD", head("HEAD /head HTTP/1.1"), []string{"HEAD"}},
		{"HTTP/1.0", "GET /old HTTP/1.0\r\nHost: web\r\n\r\n", []string{"GET"}},
		{"a method of its own", head("PURGE /cache HTTP/1.1"), []string{"PURGE"}},
		{"a path that could be normalized", head("GET /a//b/%2e%2e/c%2Fd?x=/../y HTTP/1.1"), []string{"GET"}},
		{"a large body", head("POST /large HTTP/1.1", fmt.Sprintf("Content-Length: %d", len(large))) + large, []string{"POST"}},
		{"a body in chunks", head("PUT /chunks HTTP/1.1", "Transfer-Encoding: chunked") + "3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n", []string{"PUT"}},
		{"no content", head("GET /empty HTTP/1.1"), []string{"GET"}},
		{"trailers", head("GET /trailers HTTP/1.1", "TE: trailers"), []string{"GET"}},
	} {
		direct, through := exchange(dial("10.77.5.11:8080"), c.request, c.methods...), exchange(dial("10.96.0.20:80"), c.request, c.methods...)
		if direct != through {
			t.Errorf("%s: directly\n%s\nthrough the sidecar\n%s", c.what, direct, through)
		}
	}

	for _, addr := range []string{"10.77.5.11:8080", "10.96.0.20:80"} {
		// The server refuses a body before the client has sent it.
		conn := dial(addr)
		if got := exchange(conn, head("POST /refuse HTTP/1.1", "Expect: 100-continue", "Content-Length: 100"), "POST"); !strings.HasPrefix(got, "417 ") {
			t.Errorf("%s: a body that was not sent yet is answered %s", addr, got)
		}
		// WebSocket starts with an upgrade, after which either side may send.
		conn = dial(addr)
		_ = conn.SetDeadline(time.Now().Add(testbed.Timeout))
		if _, err := io.WriteString(conn, head("GET /upgrade HTTP/1.1", "Connection: Upgrade", "Upgrade: websocket")); err != nil {
			t.Fatal(err)
		}
		r := bufio.NewReader(conn)
		resp, err := http.ReadResponse(r, nil)
		if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
			t.Errorf("%s: the upgrade is answered %+v, %v", addr, resp, err)
			continue
		}
		for _, text := range []string{"one", "two"} {
			buffer := make([]byte, len(text))
			if _, err := io.WriteString(conn, text); err != nil {
				t.Error(err)
			}
			if _, err := io.ReadFull(r, buffer); err != nil || string(buffer) != text {
				t.Errorf("%s: %q comes back as %q, %v", addr, text, buffer, err)
			}
		}
		// Response chunks are streamed.
		conn = dial(addr)
		_ = conn.SetDeadline(time.Now().Add(testbed.Timeout))
		if _, err := io.WriteString(conn, head("GET /slow HTTP/1.1")); err != nil {
			t.Fatal(err)
		}
		if resp, err = http.ReadResponse(bufio.NewReader(conn), nil); err != nil {
			t.Fatal(err)
		}
		part := make([]byte, 5)
		if _, err := io.ReadFull(resp.Body, part); err != nil || string(part) != "first" {
			t.Errorf("%s: the first part is %q, %v", addr, part, err)
		}
		conn.Close()
	}

	request := "GET /raw HTTP/1.1\r\nHost: Raw.Example\r\nX-lower-UPPER: a\r\nUser-agent: test\r\nConnection: close\r\n\r\n"
	read := func(addr string) (lines []string) {
		conn := dial(addr)
		_ = conn.SetDeadline(time.Now().Add(testbed.Timeout))
		if _, err := io.WriteString(conn, request); err != nil {
			t.Fatal(err)
		}
		var all bytes.Buffer
		r := bufio.NewReader(conn)
		for !bytes.Contains(all.Bytes(), []byte("User-agent")) && !bytes.Contains(all.Bytes(), []byte("user-agent")) {
			line, err := r.ReadString('\n')
			if err != nil {
				t.Fatalf("%v after %q", err, &all)
			}
			all.WriteString(line)
		}
		return strings.Split(strings.TrimSpace(all.String()), "\r\n")
	}
	seen := read("10.96.0.21:80")
	for _, want := range []string{"X-mIxEd: 1", "GET /raw HTTP/1.1", "Host: Raw.Example", "X-lower-UPPER: a", "User-agent: test"} {
		if !slices.Contains(seen, want) {
			t.Errorf("through the sidecar %q is missing in %q", want, seen)
		}
	}
}
