//go:build integration

package sidecars_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// startWebServer starts a server for HTTP/1.1 and HTTP/2 that responds with the protocol and path of a request, and adds
// a pod for it that declares the gRPC service shop.Web. It returns the server's address.
func startWebServer(t *testing.T, n *testbed.RouteNode) string {
	return fixture.AddHTTPServer(t, n, "web", "shop.Web", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Proto, " ", r.RequestURI)
	}))
}

func TestContentTypeDecidesWhetherARequestIsGRPC(t *testing.T) {
	testbed.ForEachClusterMode(t, func(t *testing.T, api string) {
		n := testbed.NewRouteNode(t)
		podAddress := startWebServer(t, n)
		anyMethod := grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error { return s.SendMsg(&emptypb.Empty{}) })
		odd, _ := n.Serve("odd-1-a", []string{"shop.Odd"}, anyMethod)
		n.AddService("odd", odd)
		n.Apply()
		sidecar := n.StartSidecar(t, api, "prod/caller")
		check := func(host, path, contentType, protocol string) {
			t.Helper()
			headers := map[string]string{"Content-Type": contentType}
			n.WaitResponse(testbed.HTTPRequest{Method: "POST", Host: host, Path: path, Headers: headers}, "200 "+protocol+" "+path)
		}
		// gRPC is always sent as HTTP/2. It comes first, so that a cached result would affect the others.
		for _, contentType := range []string{"application/grpc", "application/grpc+proto", "application/grpc;v=1"} {
			check("web:80", "/shop.Web/Get", contentType, "HTTP/2.0")
		}
		for _, contentType := range []string{"", "application/json", "application/grpc-web+proto", "application/grpcx"} {
			for _, path := range []string{"/", "/api/status", "/shop.Web/Get", "/api/v1/status?all"} {
				check("web:80", path, contentType, "HTTP/1.1")
			}
			check("localhost", "/shop.Web/Get", contentType, "HTTP/2.0")
		}
		if api == "delta" {
			check(podAddress, "/api/status", "", "HTTP/1.1")
		}
		conn := n.DialAuthority("odd:80")
		for _, path := range []string{"/shop.Odd/with-dash", "/prefix/shop.Odd/Say", "/" + strings.Repeat("x", 300) + "/Say"} {
			rig.Eventually(t, testbed.Timeout, func() error {
				return conn.Invoke(testbed.WithTimeout(t), path, &emptypb.Empty{}, &emptypb.Empty{})
			})
		}
		for host, want := range map[string]string{"web:80": "OK", "nothing:80": "415"} {
			out, _, _ := testbed.RunCommand(t, "explain", "call", "-o", "wide", "--admin-socket", n.AdminSocket,
				"--from", "prod/caller", "--authority", host, "--http-method", "GET", "/api/status")
			if verdict, _, _ := strings.Cut(out, "\n"); !strings.Contains(verdict, ": "+want+": ") {
				t.Errorf("explain call to %s does not predict %s:\n%s", host, want, out)
			}
		}
		n.WaitResponse(testbed.HTTPRequest{Host: "nothing:80", Path: "/api/status"}, "415")
		sidecar.CheckInSync()
	})
}

func TestUpgradesAndClientCertificateHeaderReachTheServer(t *testing.T) {
	const certificate = "X-Forwarded-Client-Cert"
	n := testbed.NewRouteNode(t)
	n.AddService("web", n.StartHTTPServer("web-1-a", testbed.EchoHandler("web", "Upgrade", certificate)))
	n.Apply()
	n.StartSidecar(t, "delta", "prod/caller")
	request := func(headers map[string]string) testbed.HTTPRequest {
		return testbed.HTTPRequest{Host: "web:80", Path: "/", Headers: headers}
	}
	n.WaitResponse(request(map[string]string{certificate: "Hash=abc"}), "200 web GET / Upgrade=- "+certificate+"=Hash=abc")
	for offered, received := range map[string]string{"SPDY/3.1": "SPDY/3.1", "tcp": "tcp", "TLS/1.2": "-", "h2c": "-"} {
		n.WaitResponse(request(map[string]string{"Connection": "Upgrade", "Upgrade": offered}),
			"200 web GET / Upgrade="+received+" "+certificate+"=-")
	}
	n.WaitResponse(request(map[string]string{"Connection": "Upgrade", "Upgrade": "other"}), "403")
}
