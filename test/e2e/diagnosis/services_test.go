//go:build integration

package diagnosis_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const serverPort = 50051

// serviceNode is a node with redirection, and with the controllers that an API server lacks.
type serviceNode struct {
	*testbed.TLSNode
	servers []*testbed.TLSPod
}

func newServiceNode(t *testing.T) *serviceNode {
	return &serviceNode{TLSNode: testbed.NewTLSNode(t, nil)}
}

// serve starts pods with the label app=NAME, and returns their names. Their container ports are unmarked.
func (n *serviceNode) serve(app, mode string, replicas int) (names []string) {
	for i := range replicas {
		pod := n.NewPod(fmt.Sprintf("%s-1-%d", app, i), mode, func(p *corev1.Pod) {
			p.Labels["app"] = app
			p.Spec.Containers[0].Ports[0].Name = "api"
		})
		if mode != mtls.Disabled {
			pod.StartSidecar()
		}
		n.servers = append(n.servers, pod.Serve(cartService))
		names = append(names, pod.Pod.Name)
	}
	return names
}

func (n *serviceNode) selected(s *corev1.Service) (pods []*testbed.TLSPod) {
	for _, p := range n.servers {
		if labels.SelectorFromSet(s.Spec.Selector).Matches(labels.Set(p.Pod.Labels)) {
			pods = append(pods, p)
		}
	}
	return pods
}

// newService returns a Service for the pods with the label app=NAME. It has no ports if portName is empty.
func newService(name, portName, clusterIP string) *corev1.Service {
	s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: name}}
	s.Spec.Selector = map[string]string{"app": name}
	s.Spec.ClusterIP = clusterIP
	if portName != "" {
		s.Spec.Ports = []corev1.ServicePort{{Name: portName, Port: serverPort}}
	}
	return s
}

// create creates a Service and its EndpointSlice, and waits until the agent has both.
func (n *serviceNode) create(s *corev1.Service) *corev1.Service {
	t, namespace := n.T, n.API.NS
	s.Namespace = namespace
	s, err := n.API.Client.CoreV1().Services(namespace).Create(t.Context(), s, metav1.CreateOptions{})
	must(t, err)
	n.createSlice(s)
	return s
}

// createSlice creates the EndpointSlice of a Service.
func (n *serviceNode) createSlice(s *corev1.Service) {
	t, namespace := n.T, n.API.NS
	slice := &discoveryv1.EndpointSlice{AddressType: discoveryv1.AddressTypeIPv4}
	slice.Name = s.Name
	slice.Labels = map[string]string{discoveryv1.LabelServiceName: s.Name}
	for _, p := range s.Spec.Ports {
		slice.Ports = append(slice.Ports, discoveryv1.EndpointPort{Name: &p.Name, Port: &p.TargetPort.IntVal})
	}
	for _, p := range n.selected(s) {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{p.IP},
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: p.Pod.Name, UID: p.Pod.UID},
		})
	}
	_, err := n.API.Client.DiscoveryV1().EndpointSlices(namespace).Create(t.Context(), slice, metav1.CreateOptions{})
	must(t, err)
}

func addressOf(s *corev1.Service) string {
	return fmt.Sprintf("%s:%d", s.Spec.ClusterIP, s.Spec.Ports[0].Port)
}

// dialPods connects to the addresses that DNS returns for a headless Service.
func (n *serviceNode) dialPods(from *testbed.TLSPod, s *corev1.Service, policy string) *grpc.ClientConn {
	var records resolver.State
	for _, p := range n.selected(s) {
		records.Addresses = append(records.Addresses, resolver.Address{Addr: fmt.Sprintf("%s:%d", p.IP, serverPort)})
	}
	dns := manual.NewBuilderWithScheme("headless")
	dns.InitialState(records)
	return testbed.Dial(n.T, fmt.Sprintf("headless:///%s:%d", s.Name, serverPort),
		grpc.WithResolvers(dns),
		grpc.WithDefaultServiceConfig(fmt.Sprintf(`{"loadBalancingConfig": [{%q: {}}]}`, policy)),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return from.Network.Dial(ctx, "tcp", address)
		}))
}

// requestInBackground sends HTTP/1.1 requests to a new server in a pod, until the test ends.
func requestInBackground(t *testing.T, from, to *testbed.TLSPod) {
	address := to.IP + ":8080"
	listener := rig.Listen(t, to.Network, address)
	server := &http.Server{Handler: testbed.EchoHandler(to.Pod.Name)}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { server.Close() })
	client := &http.Client{Transport: &http.Transport{DialContext: from.Network.Dial}, Timeout: testbed.Timeout}
	t.Cleanup(client.CloseIdleConnections)
	answered, _ := testbed.RepeatCall(t, func(int64) error {
		response, err := client.Head("http://" + address)
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
	testbed.WaitMoreCalls(t, answered)
}

// followGuide runs the guide's command for the Service cart. It then replaces a client, and checks that all servers get
// the calls of one connection.
func (n *serviceNode) followGuide(cart *corev1.Service, old *testbed.TLSPod, mode string, servers []string) *testbed.TLSPod {
	page, err := os.ReadFile("../../../docs/guides/headless-services.md")
	must(n.T, err)
	command := regexp.MustCompile(`kubectl annotate .*`).FindString(string(page))
	runShell(n.T, n.API.APIServer, strings.Replace(command, "-n shop", "-n "+n.API.NS, 1))
	client := n.NewPod("web-2-a", mode).StartSidecar()
	for _, server := range n.selected(cart) {
		client.WaitRedirected(fmt.Sprintf("%s:%d", server.IP, serverPort))
	}
	old.Sidecar.Stop()
	n.API.Remove(n.T, old.Pod)
	conn := n.dialPods(client, cart, "pick_first")
	testbed.WaitAnsweredBy(n.T, conn, cartService, servers...)
	callInBackground(n.T, conn)
	return client
}

// markingAdvice is wrong for a headless Service, because marking a port alone changes nothing.
var markingAdvice = []string{"appProtocol", "mark the port", "unmarked"}

// In the healthy scene, the pod steady sends HTTP/1.1 to a headless Service, and gRPC to a ClusterIP.
func headlessServices(t *testing.T) *scene {
	n := newServiceNode(t)
	carts := n.serve("cart", mtls.Disabled, 2)
	n.serve("stock", mtls.Disabled, 2)
	n.serve("shard", mtls.Disabled, 1)
	n.serve("orders", mtls.Disabled, 1)
	marked := n.create(newService("cart", "grpc", corev1.ClusterIPNone))
	unmarked := n.create(newService("stock", "api", corev1.ClusterIPNone))
	portless := n.create(newService("shard", "", corev1.ClusterIPNone))
	orders := addressOf(n.create(newService("orders", "grpc", "")))

	steady := n.NewPod("steady-1-a", mtls.Disabled).StartSidecar()
	steady.WaitRedirected(orders)
	callInBackground(t, steady.Dial(orders))
	requestInBackground(t, steady, n.selected(marked)[0])

	client := n.NewPod("web-1-a", mtls.Disabled).StartSidecar()
	client.WaitRedirected(orders)
	s := &scene{target: podTarget(n.TLSNode, client), omits: markingAdvice, spares: []string{"steady", "orders"}}
	for _, name := range []string{"cart", "stock", "shard"} {
		s.says = append(s.says, "headless Service "+n.API.NS+"/"+name)
	}
	var stops []func()
	s.cause = func() {
		stops = []func(){
			callInBackground(t, n.dialPods(client, marked, "round_robin")),
			callInBackground(t, n.dialPods(client, unmarked, "pick_first")),
			callInBackground(t, n.dialPods(client, portless, "round_robin")),
		}
	}
	s.remedy = func() {
		for _, stop := range stops {
			stop()
		}
		s.explained = "pod " + n.followGuide(marked, client, mtls.Disabled, carts).ID
	}
	return s
}

func headlessWithMTLS(t *testing.T) *scene {
	n := newServiceNode(t)
	carts := n.serve("cart", mtls.Permissive, 2)
	headless := n.create(newService("cart", "grpc", corev1.ClusterIPNone))
	client := n.NewPod("web-1-a", mtls.Permissive).StartSidecar()
	for _, server := range n.servers {
		client.WaitRedirected(fmt.Sprintf("%s:%d", server.IP, serverPort))
	}
	s := &scene{target: podTarget(n.TLSNode, client), omits: markingAdvice}
	s.says = []string{"headless Service " + n.API.NS + "/cart"}
	var stop func()
	s.cause = func() { stop = callInBackground(t, n.dialPods(client, headless, "round_robin")) }
	s.remedy = func() {
		stop()
		s.explained = "pod " + n.followGuide(headless, client, mtls.Permissive, carts).ID
	}
	return s
}

// unmarkedPort dials the ClusterIP of an unmarked port. A server at that address stands in for kube-proxy. With one
// endpoint, the agent may balance detected ports, but has no reason to.
func unmarkedPort(replicas int) func(*testing.T) *scene {
	return func(t *testing.T) *scene {
		n := newServiceNode(t)
		n.RestartAgent(fmt.Sprint("--balance-detected-ports=", replicas == 1))
		carts := n.serve("cart", mtls.Disabled, replicas)
		service := n.create(newService("cart", "api", ""))
		n.Network.Claim(t, service.Spec.ClusterIP)
		proxy, err := demo.StartSample("kube-proxy", addressOf(service), []string{cartService})
		must(t, err)
		t.Cleanup(proxy.Stop)
		client := n.NewPod("web-1-a", mtls.Disabled).StartSidecar()
		s := &scene{target: podTarget(n.TLSNode, client)}
		s.says = []string{fmt.Sprintf("port %d of Service %s/cart", serverPort, n.API.NS)}
		var stop func()
		s.cause = func() { stop = callInBackground(t, client.Dial(addressOf(service))) }
		s.remedy = func() {
			stop()
			output, _ := s.run(t, "top")
			command := regexp.MustCompile(`kubectl .*`).FindString(output)
			if command == "" {
				t.Fatalf("top prints no command:\n%s", output)
			}
			runShell(t, n.API.APIServer, command)
			client.WaitRedirected(addressOf(service))
			testbed.WaitAnsweredBy(t, client.Dial(addressOf(service)), cartService, carts...)
		}
		return s
	}
}

// The client's target does not resolve, so it opens no connection. The server's sidecar is idle too, which is normal.
func clientWithoutCalls(t *testing.T) *scene {
	n := newServiceNode(t)
	carts := n.serve("cart", mtls.Disabled, 1)
	service := n.create(newService("cart", "grpc", ""))
	n.servers[0].StartSidecar()
	client := n.NewPod("web-1-a", mtls.Disabled)
	return &scene{
		target: podTarget(n.TLSNode, client),
		cause: func() {
			client.StartSidecar()
			time.Sleep(25 * time.Second) // most of the time for which a new sidecar may be idle
		},
		says:   []string{"no connection has reached the sidecar"},
		spares: carts,
		remedy: func() {
			client.WaitRedirected(addressOf(service))
			testbed.WaitAnsweredBy(t, client.Dial(addressOf(service)), cartService, carts...)
		},
	}
}

// Loops stand in for the calls that use up the sidecar's CPU limit.
func throttledSidecar(t *testing.T) *scene {
	n := newServiceNode(t)
	kubepods := mtlsfixture.StartPriority(n.TLSNode)
	carts := n.serve("cart", mtls.Disabled, 1)
	service := n.create(newService("cart", "grpc", ""))
	client := mtlsfixture.NewContainers(n.TLSNode, kubepods, "web-1-a", mtls.Disabled)
	client.StartProxy().ReportProxy().WaitPrioritized().WaitRedirected(addressOf(service))
	testbed.WaitAnsweredBy(t, client.Dial(addressOf(service)), cartService, carts...)
	var loops *rig.Loops
	return &scene{
		target: podTarget(n.TLSNode, client.TLSPod),
		cause: func() {
			client.Proxy.Limit(50)
			loops = client.Proxy.KeepBusy()
			time.Sleep(20 * time.Second) // the agent's window
		},
		says:   []string{"CPU limit"},
		spares: carts,
		remedy: func() {
			client.Proxy.Limit(0)
			loops.Stop()
		},
	}
}

// runShell runs kubectl commands against a cluster.
func runShell(t *testing.T, api *harness.APIServer, script string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
	path := []string{filepath.Dir(harness.Tool(t, "kubectl")), filepath.Dir(harness.Tool(t, "helm")), os.Getenv("PATH")}
	cmd.Env = []string{"PATH=" + strings.Join(path, ":"), "KUBECONFIG=" + api.Kubeconfig, "HOME=" + t.TempDir()}
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, output)
	}
}
