//go:build integration

package conformance_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/gateway-api/conformance"
	meshtests "sigs.k8s.io/gateway-api/conformance/tests/mesh"
	"sigs.k8s.io/gateway-api/conformance/utils/config"
	"sigs.k8s.io/gateway-api/conformance/utils/suite"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// mesh is a node with the suite's pods and Services. The suite's client runs in a caller's network namespace, where the
// kernel redirects its connections as in a cluster. Only the exec endpoint of the API server is emulated.
type mesh struct {
	*testbed.RedirectNode
	callers map[string]*testbed.Caller // by namespace
	ips     map[string]netip.Addr      // the ClusterIP of each Service
}

// The suite's Service ports, their names and their target ports.
var ports = []struct {
	name         string
	port, target int32
}{{"http", 80, 8080}, {"http-alt", 8080, 8080}, {"tcp", 9090, 9090}, {"grpc", 7070, 7070}}

func TestMeshConformance(t *testing.T) { runMeshTests(t) }

func TestMeshConformanceWithRoutesOnDemand(t *testing.T) { runMeshTests(t, "--preload-no-routes") }

func runMeshTests(t *testing.T, flags ...string) {
	m := &mesh{RedirectNode: testbed.NewRedirectNode(t), callers: map[string]*testbed.Caller{}, ips: map[string]netip.Addr{}}
	one, two := m.startPod("v1", "10.77.5.1"), m.startPod("v2", "10.77.5.2")
	m.addService("echo", "10.96.0.1", one, two)
	m.addService("echo-v1", "10.96.0.2", one)
	m.addService("echo-v2", "10.96.0.3", two)
	var pods []corev1.Pod
	for i, namespace := range []string{suite.MeshNamespace, suite.MeshConsumerNamespace} {
		c := m.NewCallerIn(namespace, fmt.Sprintf("caller-%d-a", i+1), fmt.Sprintf("10.77.6.%d", i+1))
		m.callers[namespace] = c
		for _, version := range []string{"v1", "v2"} {
			pods = append(pods, corev1.Pod{ObjectMeta: metav1.ObjectMeta{
				Namespace: namespace, Name: "echo-" + version, Labels: map[string]string{"app": "echo", "version": version},
			}, Status: corev1.PodStatus{PodIP: map[string]string{"v1": one.Status.PodIP, "v2": two.Status.PodIP}[version]}})
		}
	}
	m.StartRedirectingAgent(flags...)
	for _, c := range m.callers {
		c.StartSidecar()
	}

	server := &http.Server{Handler: m}
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { server.Close() })
	api := &rest.Config{Host: "http://" + l.Addr().String()}
	s := &suite.ConformanceTestSuite{
		Client: podLister{pods: pods}, Clientset: kubernetes.NewForConfigOrDie(api), RestConfig: api,
		TimeoutConfig: config.DefaultTimeoutConfig(),
	}
	// With two pods, the expected one may serve several calls in a row by chance.
	s.TimeoutConfig.RequiredConsecutiveSuccesses = 10
	routeless := len(m.Objects)
	for _, test := range meshtests.MeshConformanceTests {
		t.Run(test.ShortName, func(t *testing.T) {
			m.Objects = m.Objects[:routeless]
			for _, name := range test.Manifests {
				text, err := conformance.Manifests.ReadFile(name)
				if err != nil {
					t.Fatal(err)
				}
				for _, document := range strings.Split(string(text), "\n---\n") {
					m.Objects = append(m.Objects, newRoute(t, document))
				}
			}
			m.Write()
			test.Test(t, s)
		})
	}
}

// podLister is the suite's client, with which the mesh tests only list pods.
type podLister struct {
	client.Client
	pods []corev1.Pod
}

func (l podLister) List(_ context.Context, into client.ObjectList, options ...client.ListOption) error {
	list, want := into.(*corev1.PodList), new(client.ListOptions).ApplyOptions(options)
	for _, p := range l.pods {
		if p.Namespace == want.Namespace && want.LabelSelector.Matches(labels.Set(p.Labels)) {
			list.Items = append(list.Items, p)
		}
	}
	return nil
}

// startPod starts the suite's server on a node address and adds its pod.
func (m *mesh) startPod(version, addr string) *corev1.Pod {
	m.Network.Claim(m.T, addr)
	id := "echo-" + version
	// The server includes its hostname in each response.
	cmd := exec.Command("sh", "-c", `hostname "$0" && exec "$@"`, id, harness.Tool(m.T, tools.EchoServer),
		"--metrics=0", "--port=8080", "--grpc=7070", "--tcp=9090", "--bind-ip=8080,7070,9090")
	cmd.Env = append(os.Environ(), "INSTANCE_IP="+addr)
	cmd.SysProcAttr = &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWUTS, Pdeathsig: unix.SIGKILL}
	cmd.Stderr = m.T.Output()
	if err := m.Network.Start(cmd); err != nil {
		m.T.Fatal(err)
	}
	m.T.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	rig.Eventually(m.T, testbed.Timeout, func() error {
		c, err := m.Network.Dial(m.T.Context(), "tcp", addr+":8080")
		if err == nil {
			c.Close()
		}
		return err
	})
	p := testbed.NewPod(id+"-1-a", addr, 8080)
	p.Namespace, p.Spec.Containers[0].Ports = suite.MeshNamespace, nil // as in the suite's manifests
	return m.Add(p)
}

// addService adds a Service. Like kube-proxy, it forwards connections that are not redirected to a pod.
func (m *mesh) addService(name, ip string, pods ...*corev1.Pod) {
	m.ips[name] = netip.MustParseAddr(ip)
	m.Network.Claim(m.T, ip)
	s := &corev1.Service{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Service"},
		ObjectMeta: metav1.ObjectMeta{Namespace: suite.MeshNamespace, Name: name, UID: types.UID(name), CreationTimestamp: metav1.Now()},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, ClusterIP: ip, Selector: map[string]string{"app": "echo"}},
	}
	slice := &discoveryv1.EndpointSlice{
		TypeMeta:    metav1.TypeMeta{APIVersion: "discovery.k8s.io/v1", Kind: "EndpointSlice"},
		ObjectMeta:  metav1.ObjectMeta{Namespace: s.Namespace, Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}},
		AddressType: discoveryv1.AddressTypeIPv4,
	}
	for _, p := range ports {
		port := corev1.ServicePort{Name: p.name, Port: p.port, Protocol: corev1.ProtocolTCP}
		if strings.HasPrefix(p.name, "http") {
			port.AppProtocol = new("http")
		}
		s.Spec.Ports = append(s.Spec.Ports, port)
		slice.Ports = append(slice.Ports, discoveryv1.EndpointPort{Name: &p.name, Port: &p.target, Protocol: &port.Protocol})
		m.forward(fmt.Sprintf("%s:%d", ip, p.port), p.target, pods)
	}
	for _, p := range pods {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{p.Status.PodIP}, Conditions: discoveryv1.EndpointConditions{Ready: new(true)},
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID},
		})
	}
	m.Objects = append(m.Objects, s, slice)
}

// forward forwards each connection to addr to one of the pods.
func (m *mesh) forward(addr string, target int32, pods []*corev1.Pod) {
	l := rig.Listen(m.T, m.Network, addr)
	m.T.Cleanup(func() { l.Close() })
	go func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer from.Close()
				to, err := m.Network.Dial(context.Background(), "tcp", fmt.Sprintf("%s:%d", pods[rand.IntN(len(pods))].Status.PodIP, target))
				if err != nil {
					return
				}
				defer to.Close()
				go func() { _, _ = io.Copy(to, from); _ = to.(*net.TCPConn).CloseWrite() }()
				_, _ = io.Copy(from, to)
			}()
		}
	}()
}

// newRoute returns a route of the suite as the API server would return it.
func newRoute(t *testing.T, document string) any {
	var o struct {
		metav1.TypeMeta   `json:",inline"`
		metav1.ObjectMeta `json:"metadata"`
		Spec              map[string]any `json:"spec"`
	}
	if err := yaml.Unmarshal([]byte(document), &o); err != nil {
		t.Fatal(err)
	}
	o.UID, o.Generation, o.CreationTimestamp = types.UID(t.Name()+o.Name), 1, metav1.Now()
	return o
}

// ServeHTTP emulates the API server's /api/v1/namespaces/NAMESPACE/pods/POD/exec.
func (m *mesh) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	remotecommand.ServeExec(w, r, m, strings.Split(r.URL.Path, "/")[4], "", "", r.URL.Query()["command"], &remotecommand.Options{Stdout: true, Stderr: true},
		time.Minute, time.Minute, []string{remotecommand.StreamProtocolV4Name})
}

// ExecInContainer runs the suite's client in a namespace's caller, resolving Service names in place of DNS.
func (m *mesh) ExecInContainer(ctx context.Context, namespace, _, _ string, command []string, _ io.Reader, out, errs io.WriteCloser, _ bool, _ <-chan remotecommand.TerminalSize, _ time.Duration) error {
	if len(command) < 2 || command[0] != "client" {
		return fmt.Errorf("%q is not the suite's client", command)
	}
	u, err := url.Parse(command[1])
	if err != nil {
		return err
	}
	args := command[2:]
	name, _, _ := strings.Cut(u.Hostname(), "."+suite.MeshNamespace)
	if ip, ok := m.ips[name]; ok {
		hasHost := false
		for _, a := range args {
			hasHost = hasHost || strings.HasPrefix(a, "Host:")
		}
		if !hasHost {
			args = append(args[:len(args):len(args)], "-H", "Host:"+u.Host)
		}
		port := u.Port()
		if port == "" {
			port = "80"
		}
		u.Host = net.JoinHostPort(ip.String(), port)
	}
	path, err := tools.Path(tools.EchoClient)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, path, append([]string{u.String()}, args...)...)
	cmd.Stdout, cmd.Stderr = out, errs
	return errors.Join(m.callers[namespace].Network.Start(cmd), cmd.Wait())
}
