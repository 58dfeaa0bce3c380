//go:build integration

package diagnosis_test

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	allAccept    = "clients accept their configuration"
	stockService = "shop.v1.Stock"
	rejection    = "unknown load balancer"
)

// correction changes the cluster of a pod's service.
var correction = map[string]string{annotations.LoadBalancer: "hash:x-user"}

// connectRejecting connects an xDS client that rejects the first version of the cluster of stockService. It stands in
// for Envoy, which accepts all that the agent generates. The result lacks the cause and the remedy.
func connectRejecting(t *testing.T, n *testbed.Node, pod string) *scene {
	var rejectedVersion string
	reply := func(r client.Response) client.Reply {
		for _, cluster := range r.Resources {
			if !strings.HasSuffix(cluster.Name, stockService) {
				continue
			}
			rejectedVersion = cmp.Or(rejectedVersion, cluster.Version)
			if cluster.Version == rejectedVersion {
				return client.Reply{Nack: rejection}
			}
		}
		return client.Reply{}
	}
	c := testbed.ConnectADS(t, n.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: pod}, Reply: reply})
	c.MustSubscribe(xds.Cluster)
	return &scene{target: localTarget(n, "pod "+pod), says: []string{rejection}, omits: []string{allAccept}}
}

func rejectingClient(t *testing.T) *scene { return startShop(t).rejectStock() }

func (s *shop) rejectStock() *scene {
	rejecting := connectRejecting(s.t, s.Node, webPod)
	var stock *corev1.Pod
	rejecting.cause = func() {
		stock, _ = s.Serve("stock-1-a", []string{stockService})
		s.write()
	}
	rejecting.remedy = func() {
		stock.Annotations = correction
		s.write()
	}
	return rejecting
}

func rejectingPod(t *testing.T) *scene {
	cluster, node := testbed.NewCluster(t), testbed.NewNode(t)
	cluster.Serve("web-1-a", []string{"shop.v1.Web"})
	node.StartAgent(t, cluster.SourceArgs()...).WaitReady()
	s := connectRejecting(t, node, cluster.NS+"/web-1-a")
	s.cluster = cluster
	var stock *corev1.Pod
	s.cause = func() { stock, _ = cluster.Serve("stock-1-a", []string{stockService}) }
	s.remedy = func() {
		stock.Annotations = correction
		_, err := cluster.Client.CoreV1().Pods(cluster.NS).Update(t.Context(), stock, metav1.UpdateOptions{})
		must(t, err)
	}
	return s
}

func frozenSidecar(t *testing.T) *scene {
	s := startShop(t)
	sidecar, _ := s.connectWeb()
	var resume func()
	return &scene{
		target: localTarget(s.Node, explainWeb),
		cause: func() {
			resume = harness.Pause(t, sidecar.Pid())
			s.addCart("cart-1-d")
			s.write()
		},
		says:   []string{"has not acknowledged"},
		omits:  []string{allAccept},
		remedy: func() { resume() },
	}
}

func untestedEnvoy(t *testing.T) *scene {
	s := startShop(t)
	sidecar, _ := s.connectWeb()
	restartWith := func(edit func(map[string]any)) {
		sidecar.Stop()
		s.EditBootstrap = edit
		sidecar, _ = s.connectWeb()
	}
	return &scene{
		target: localTarget(s.Node, explainWeb),
		cause: func() {
			restartWith(func(bootstrap map[string]any) {
				bootstrap["node"].(map[string]any)["metadata"].(map[string]any)[resources.MetaCallStats] = "1.0"
			})
		},
		says:   []string{"call metrics fall back to the access log"},
		remedy: func() { restartWith(nil) },
	}
}

// Without /proc, Envoy rejects the module. Its calls succeed all the same.
func sidecarWithoutProc(t *testing.T) *scene {
	s := startShop(t)
	sidecar, _ := s.connectWeb()
	restartWith := func(options rig.EnvoyOptions) {
		sidecar.Stop()
		s.EnvoyOptions = options
		sidecar, _ = s.connectWeb()
	}
	hideProc := []string{"unshare", "--map-root-user", "--mount", "sh", "-c", `mount -t tmpfs none /proc && exec "$@"`, "sh"}
	return &scene{
		target: localTarget(s.Node, explainWeb),
		cause:  func() { restartWith(rig.EnvoyOptions{Wrapper: hideProc, Refuses: true}) },
		says:   []string{"rejected the module", "/proc/self/fd"},
		remedy: func() { restartWith(rig.EnvoyOptions{}) },
	}
}

func unsupportedBootstrap(t *testing.T) *scene {
	cluster, node := testbed.NewCluster(t), testbed.NewNode(t)
	cluster.Serve("web-1-a", []string{"shop.v1.Web"})
	node.StartAgent(t, cluster.SourceArgs()...).WaitReady()
	pod := cluster.NS + "/web-1-a"
	sidecar := node.StartSidecar(t, "delta", pod)
	listeners := func() string {
		return sidecar.Admin(t, "/config_dump?resource=dynamic_listeners&mask=active_state.listener")
	}
	current := listeners()
	restartWith := func(version int) {
		sidecar.Stop()
		fixture.SetBootstrapVersion(node, version)
		sidecar = node.StartSidecar(t, "delta", pod)
		testbed.WaitAnsweredBy(t, sidecar.Conn, "shop.v1.Web", "web-1-a")
		if got := listeners(); got != current || !strings.Contains(got, "filter_chains") {
			t.Errorf("bootstrap version %d has the listeners\n%s\nwant\n%s", version, got, current)
		}
	}
	s := &scene{
		target: localTarget(node, "pod "+pod),
		says:   []string{"bootstrap version 4"},
		remedy: func() { restartWith(bootstrapversion.Oldest) },
	}
	s.cluster = cluster
	s.cause = func() {
		restartWith(bootstrapversion.Oldest - 1)
		restart := "kubectl -n " + cluster.NS + " rollout restart deployment/web"
		if out, failed := s.run(t, "check", s.checkFlags...); !failed || !strings.Contains(unwrap(out), restart) {
			t.Errorf("check must fail and show %q:\n%s", restart, out)
		}
	}
	return s
}

func workloadThatExportsTooMuch(t *testing.T) *scene {
	s := startShop(t)
	services := make([]string, 1000)
	for i := range services {
		services[i] = fmt.Sprint("shop.v1.Stock", i)
	}
	var stock *corev1.Pod
	return &scene{
		target: localTarget(s.Node, "workload prod/stock"),
		cause: func() {
			stock, _ = s.Serve("stock-1-a", []string{stockService})
			port := netip.MustParseAddrPort(testbed.AddressOf(stock)).Port()
			stock.Annotations = map[string]string{
				annotations.Export:   "*",
				annotations.Services: fmt.Sprint(port, "=", strings.Join(services, ",")),
			}
			s.write()
		},
		says:   []string{"prod", "budget"},
		spares: []string{"cart"},
		remedy: func() {
			delete(stock.Annotations, annotations.Export)
			s.write()
		},
	}
}

func podThatDoesNotListen(t *testing.T) *scene {
	s := startShop(t)
	pod := testbed.NewPod("stock-1-a", testbed.NextAddr(), 50051)
	return &scene{
		target: localTarget(s.Node, "workload prod/stock"),
		cause: func() {
			s.Add(pod)
			s.apply()
		},
		says:   []string{"prod/Deployment/stock", "no process is listening"},
		spares: []string{"cart"},
		remedy: func() {
			server, err := demo.StartSample(pod.Name, testbed.AddressOf(pod), []string{stockService})
			must(t, err)
			t.Cleanup(server.Stop)
		},
	}
}
