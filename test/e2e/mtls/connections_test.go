//go:build integration

package mtls_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// serveEcho starts an echo server in a pod, and returns its address.
func serveEcho(t *testing.T, p *testbed.TLSPod, port int) string {
	l := rig.Listen(t, p.Network, fmt.Sprint(p.IP, ":", port))
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	context.AfterFunc(t.Context(), func() { l.Close() })
	running.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			context.AfterFunc(t.Context(), func() { c.Close() })
			running.Go(func() { _, _ = io.Copy(c, c); c.Close() })
		}
	})
	return l.Addr().String()
}

// exchange connects, sends size bytes that are not HTTP, and reads as many. It closes the connection only if that fails.
func exchange(t *testing.T, from *testbed.TLSPod, address string, size int) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // a strict pod drops plaintext
	defer cancel()
	c, err := from.Network.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { c.Close() })
	must(t, c.SetDeadline(time.Now().Add(testbed.Timeout)))
	if _, err = c.Write(make([]byte, size)); err == nil {
		_, err = io.ReadFull(c, make([]byte, size))
	}
	if err != nil {
		c.Close()
	}
	return c, err
}

func TestTunnelsAreShownAndExplained(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	db := n.NewPod("db-1-a", mtls.Strict, func(p *corev1.Pod) {
		ports := &p.Spec.Containers[0].Ports
		*ports = append(*ports, corev1.ContainerPort{ContainerPort: 5432}, corev1.ContainerPort{ContainerPort: 5433})
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.ExcludePorts, "9091")
	}).StartSidecar()
	serveEcho(t, db, 5432)
	serveEcho(t, db, 7000) // not declared
	cart := startServer(n, "cart-1-a", mtls.Permissive, cartService)
	stock := startServer(n, "stock-1-a", mtls.Disabled, stockService)
	grpcPort := corev1.ServiceSpec{Ports: []corev1.ServicePort{{Name: "grpc", Port: 50051}}}
	cartIP, stockIP := n.Expose("cart", grpcPort, cart)+":50051", n.Expose("stock", grpcPort, stock)+":50051"
	web, legacy := n.NewPod("web-1-a", mtls.Permissive).StartSidecar(), n.NewPod("legacy-1-a", mtls.Disabled).StartSidecar()
	explain := func(from *testbed.TLSPod, authority string, patterns ...string) {
		t.Helper()
		waitOutput(n, "explain call -o wide /shop.v1.Cart/Say --from "+from.ID+" --authority "+authority, patterns...)
	}

	t.Log("explain, while db is not ready")
	explain(web, db.IP+":5432", `Say: OK: the connection is tunneled over mTLS: .*no per-method metrics`, `mTLS to 1 of 1`)
	explain(web, db.IP+":7000", `Say: UNAVAILABLE: .*port 7000 is not among the declared ports`, `do +.*declare it`)
	explain(web, db.IP+":9091", `bypasses the sidecar: port 9091 is in the annotation \S+exclude-ports`)
	explain(legacy, db.IP+":5432", `Say: UNAVAILABLE: .*redirected only for mTLS`, `do +give the caller a sidecar`)
	explain(web, cartIP, `are redirected to the sidecar`)
	explain(web, stockIP, `are redirected to the sidecar`)
	waitOutput(n, "explain pod -o wide "+db.ID, `ready or not`, `accepted on port 5432, 5433, 50051`, `9091 are never redirected`)
	waitOutput(n, "explain call /a.B/C --from "+web.ID+"x", `not found; did you mean `+web.ID)

	t.Log("count")
	open, err := exchange(t, web, db.IP+":5432", 100_000)
	must(t, err)
	probe, err := exchange(t, web, db.IP+":5432", 0) // like a health check, which gets no response but has not failed
	must(t, err)
	must(t, probe.(*net.TCPConn).CloseWrite())
	_, _ = exchange(t, web, db.IP+":7000", 100)
	// A gRPC server reads only a preface of 24 bytes. With more, it would reset the connection.
	_, _ = exchange(t, web, cartIP, 24)   // hops into a tunnel
	_, _ = exchange(t, web, stockIP, 100) // is passed through
	waitConnections := func(want ...string) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			var got []string
			var reports []callstats.Report
			_, body, err := n.Agent.Get("/calls")
			must(t, err)
			must(t, json.Unmarshal([]byte(body), &reports))
			report := reports[0]
			for _, c := range report.Connections {
				got = append(got, fmt.Sprintf("%s:%d tls=%t open=%d opened=%d failed=%d kB=%d/%d", c.Callee.Workload, c.Port,
					c.Encrypted, c.Open, c.Opened.Total, c.AllFailed().Total, c.Sent.Total/1000, c.Received.Total/1000))
			}
			if strings.Join(got, "\n") != strings.Join(want, "\n") || len(report.Rows) > 0 {
				return fmt.Errorf("got\n%s\nand the calls %v, want\n%s", strings.Join(got, "\n"), report.Rows, strings.Join(want, "\n"))
			}
			return nil
		})
	}
	want := []string{
		"Deployment/cart:50051 tls=true open=0 opened=1 failed=0 kB=0/0",
		"Deployment/db:5432 tls=true open=1 opened=2 failed=0 kB=100/100",
		"Deployment/db:7000 tls=false open=0 opened=0 failed=1 kB=0/0", // strict mode dropped it
		"Deployment/stock:50051 tls=false open=0 opened=1 failed=0 kB=0/0",
	}
	waitConnections(want...)
	waitOutput(n, "top -A", `Deployment/db +5432 +\S+/web +yes +1 `)
	waitOutput(n, "tls status -A", `db-1-a +strict .* 5432,5433,50051`,
		`web-1-a on port 7000.*not among the declared ports`, `would reject its calls to \S+/stock`)
	waitOutput(n, "proxies -A", `web-1-a .* redirected`)

	t.Log("the open connection continues across a restart")
	n.RestartAgent()
	_, err = open.Write(make([]byte, 50_000))
	must(t, err)
	want[1] = "Deployment/db:5432 tls=true open=1 opened=2 failed=0 kB=150/150"
	waitConnections(want...)
	waitCounted(n, `tcp_client_open_connections{destination_port="5432",destination_service="",destination_workload="db",`+
		fmt.Sprintf(`destination_workload_namespace=%q,source_workload="web",source_workload_namespace=%[1]q,tls="true"}`, n.API.NS))

	// The agent infers a rejection from two statistics, and misses one that a report separates.
	retry := func(port string) (stop func()) {
		_, stop = testbed.RepeatCall(t, func(int64) error {
			time.Sleep(200 * time.Millisecond)
			_, _ = exchange(t, web, db.IP+port, 100)
			return nil
		})
		return stop
	}
	t.Log("refused")
	defer retry(":5433")()
	waitOutput(n, "top -A", `Deployment/db +5433 .* \d+ refused`)

	t.Log("denied")
	installPolicies(n)
	policy, err := json.Marshal(authz.New(n.API.NS, "db", authz.ModeEnforce, authz.TargetOf("Deployment/db")))
	must(t, err)
	kubectl(n, string(policy), "apply", "-f", "-")
	rig.Eventually(t, testbed.Timeout, func() error {
		if c, err := exchange(t, web, db.IP+":5432", 1); err == nil {
			return fmt.Errorf("the connection from %s was allowed", c.LocalAddr())
		}
		return nil
	})
	defer retry(":5432")()
	explain(web, db.IP+":5432", `^FAILING: connections in the last minute: \d+ denied.*Say: UNAVAILABLE: .*denied by`)
}
