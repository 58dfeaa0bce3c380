//go:build integration

package scale_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/fakecluster"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// retention is how long the clusters and metrics of deleted objects can stay. Only the benchmarks wait for it.
const retention = 6*time.Minute + 15*time.Second

func TestDeletedNamespacesCost(t *testing.T) {
	n := newNode(t)
	s := n.addUnrelated(49, 3, 48)
	cart := n.startWithCaller()
	record(t, "deleted-namespaces/control", n.podCost(s))
	for i := range sized(100, 1) {
		t.Run("preview", func(t *testing.T) {
			namespace := fmt.Sprint("pr-", i)
			n.cluster.Put("namespaces", "", namespace, nil)
			t.Cleanup(func() { n.cluster.Delete("namespaces", "", namespace) })
			mustCall(t, n.addCaller(t, fakecluster.Pod{Namespace: namespace}).dial(cart), 1)
		})
	}
	record(t, "deleted-namespaces", n.podCost(s))
}

func TestDeletedServicesCost(t *testing.T) {
	const batch = 25
	n := newNode(t)
	n.serve("")
	n.start()
	c := n.addWeb()
	callFirst := func(s *fakecluster.Service) {
		_ = c.dial(s).Close() // the agent knows the Service
		for way, dial := range ways {
			conn := dial(c, s)
			if ip, err := call(conn, 0); ip != s.Pods[0].IP {
				t.Fatalf("the first %s call to %s got %q, %v", way, s.Name, ip, err)
			}
			_ = conn.Close()
		}
	}
	before := countClusters(t, c.Envoy)
	var all []*fakecluster.Service
	for range sized(300, 100) / batch {
		for range batch {
			all = append(all, n.cluster.AddService("shop", fmt.Sprint("job-", len(all)), 1))
		}
		n.waitForRefusals(c, all[len(all)-1])
		for _, s := range all[len(all)-batch:] {
			callFirst(s)
			s.Delete()
		}
	}
	record(t, "deleted-services/control", countClusters(t, c.Envoy)-before)
	time.Sleep(sized(retention, 0))
	left := countClusters(t, c.Envoy)
	callFirst(n.waitForRefusals(c, n.cluster.AddService("shop", "job-0", 1)))
	returned := countClusters(t, c.Envoy) - left
	n.start()
	n.agent.WaitAccepted("shop/"+c.ID, "cds")
	record(t, "deleted-services", max(left, countClusters(t, c.Envoy)-returned)-before)
	callFirst(n.waitForRefusals(c, n.cluster.AddService("shop", "job-1", 1)))
	callFirst(n.waitForRefusals(c, n.cluster.AddService("shop", "new", 1)))

	// The first call brings back the placeholder, which explains its failure.
	if _, err := call(ways["explicit"](c, all[2]), 0); !strings.Contains(fmt.Sprint(err), "no Service") {
		t.Errorf("a call to a deleted Service got: %v", err)
	}
}

// An mTLS client dials pods that are then deleted, as a scraper does.
func TestDeletedPodsCost(t *testing.T) {
	n, web, cart := newTLSPair(t, 0)
	n.Network.Local(t, "10.64.0.0/11")
	before := countClusters(t, web.Sidecar.Envoy)
	var pods []*corev1.Pod
	for i := range sized(300, 3) {
		pods = append(pods, addReplica(n, cart, i))
	}
	for i, p := range pods {
		web.WaitRedirected(p.Status.PodIP + ":50051")
		rig.Until(t, testbed.Timeout, "the pod has a cluster", func() bool { return countClusters(t, web.Sidecar.Envoy) > before+float64(i) })
		n.API.Remove(t, p)
	}
	record(t, "deleted-pods/control", countClusters(t, web.Sidecar.Envoy)-before)
	time.Sleep(sized(retention, 0))
	record(t, "deleted-pods", countClusters(t, web.Sidecar.Envoy)-before)
	web.WaitRedirected(cart.IP + ":50051")
	_, err := testbed.Call(t, web.Dial(cart.IP+":50051"), fakecluster.GRPCService)
	must(t, err)
}

const methods = 5

// deploy rolls out a Service with one pod, and calls each method of the new revision.
func deploy(t *testing.T, s *fakecluster.Service, conn *grpc.ClientConn) {
	s.RollOut(0)
	rig.Until(t, testbed.Timeout, "the new pod responds", func() bool {
		text, err := call(conn, 0)
		must(t, err)
		return text == s.Pods[0].IP
	})
	callMethods(t, conn)
}

func callMethods(t testing.TB, conn *grpc.ClientConn) {
	for m := range methods {
		_, err := call(conn, m)
		must(t, err)
	}
}

// waitCounted waits until each method of a Service's current revision has a series.
func (n *node) waitCounted(s *fakecluster.Service, conn *grpc.ClientConn) {
	n.T.Helper()
	rig.Eventually(n.T, 2*testbed.Timeout, func() error {
		callMethods(n.T, conn) // calls have no revision if the EndpointSlice overtakes the pod
		series := n.series(`grpc_client_calls_total.*destination_revision="` + s.Pods[0].Owner + `".*source_workload="web"`)
		if len(series) != methods {
			return fmt.Errorf("the revision has the series %q", series)
		}
		return nil
	})
}

const unattributed = `grpc_client_calls_total.*(?:grpc_method="other"|_workload="(?:unknown)?")`

func TestDeploymentsCost(t *testing.T) {
	n := newNode(t)
	n.serve("")
	s := n.cluster.AddService("shop", "cart", 1)
	n.start("--call-series", sized("5000", "80"))
	conn := n.addWeb().dial(s)
	n.waitCounted(s, conn)
	_, series := n.sum("grpc_")
	record(t, "metric-series/control", series)
	for i := range sized(500, 8) {
		deploy(t, s, conn)
		t.Run("Job", func(t *testing.T) {
			mustCall(t, n.addCaller(t, fakecluster.Pod{Kind: "Job", Owner: fmt.Sprint("report-", 29979360+i)}).dial(s), 1)
		})
	}
	n.waitCounted(s, conn)
	lost, _ := n.sum(unattributed)
	_, runs := n.sum(`grpc_client_calls_total.*source_workload="report-`)
	if record(t, "unattributed-calls", lost); lost+runs > 0 {
		t.Errorf("%v calls have no method or workload, and %v series are named after a run of the CronJob:\n%s",
			lost, runs, strings.Join(n.series(unattributed), "\n"))
	}
	time.Sleep(sized(retention, 0))
	_, series = n.sum("grpc_")
	record(t, "metric-series", series)
}
