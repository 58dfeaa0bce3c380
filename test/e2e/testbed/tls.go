package testbed

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
)

// TLSNode is node n1 of a cluster with an API server and a controller, for mTLS tests. This process's network namespace
// acts as the host network and routes between the pods' namespaces. The agent has redirection enabled. Tests that use a
// TLSNode must not run in parallel.
type TLSNode struct {
	*Node
	T              *testing.T
	API            *Cluster
	Control        *controllertest.Cluster
	Agent          *Agent
	AgentProgram   string // the binary that RestartAgent starts
	Address        string
	StopController func()

	name              string
	peerPod           string // the agent's pod, if it has a neighbor
	kernel            *RedirectNode
	options           func(*controller.Options)
	controllerAddress string
	agentDir          string
	stateDir          string
	pods              int
}

var tlsNodes int

// NewTLSNode starts a controller and an agent. options, if not nil, modifies the controller's options. The agent's pod
// is in the controller's namespace.
func NewTLSNode(t *testing.T, options func(*controller.Options)) *TLSNode {
	t.Helper()
	api := harness.SharedAPIServer(t) // before this process enters the cgroup of the pods
	pods, control := NewClusterIn(t, api), controllertest.NewCluster(t, api)
	kernel := NewRedirectNode(t)
	tlsNodes++
	n := &TLSNode{
		Node: kernel.Node, T: t, API: pods, Control: control, Address: fmt.Sprintf("10.97.%d.1", tlsNodes),
		name:         "n1",
		AgentProgram: Program, kernel: kernel, options: options, controllerAddress: fmt.Sprint("127.0.0.1:", harness.FreePort(t)), stateDir: t.TempDir(),
	}
	n.Network = harness.ThisNetwork(t)
	n.Network.Claim(t, podGateway)
	n.Network.Claim(t, n.Address)
	n.Network.Sysctl(t, "ipv4/ip_forward", "1")
	n.StartController()
	n.agentDir = n.Control.AgentDir(n.Control.Token(n.Control.Pod(n.Control.Namespace, "agent", controllertest.AgentAccount, "n1", n.Address)))
	n.RestartAgent()
	return n
}

// StartController starts the controller. A restarted controller keeps its address.
func (n *TLSNode) StartController() {
	n.T.Helper()
	_, n.StopController = n.Control.StartControllerWith(func(o *controller.Options) {
		o.Address = n.controllerAddress
		if n.options != nil {
			n.options(o)
		}
		n.Control.Namespace = o.Namespace
	})
}

// RestartAgent stops the agent, if running, and starts a new one with additional flags.
func (n *TLSNode) RestartAgent(args ...string) {
	n.T.Helper()
	if n.Agent != nil {
		n.Agent.Stop()
	}
	n.Agent = n.startAgent(args...).WaitReady()
}

// TakeOver starts an agent from another binary next to the running one, as in a rolling update, and then stops the old
// agent.
func (n *TLSNode) TakeOver(program string) {
	n.T.Helper()
	old := n.Agent
	n.AgentProgram = program
	n.Agent = n.startAgent("--takeover")
	n.UseOwnSocket(n.T, n.Agent)
	n.Agent.WaitReady()
	old.Stop()
	n.kernel.WaitRedirecting(n.Agent)
}

func (n *TLSNode) startAgent(args ...string) *Agent {
	n.T.Helper()
	n.Control.WriteCA(n.agentDir)
	cmd := exec.Command(n.AgentProgram, n.AgentArgs(append(append(n.API.SourceArgs(),
		"--state-dir", n.stateDir, "--client-address", net.JoinHostPort(n.Address, fmt.Sprint(protocol.AgentPort)),
		"--controller-address", n.controllerAddress, "--controller-dir", n.agentDir,
		"--redirect", "--redirect-cgroup", n.kernel.PodsCgroup, "--redirect-dir", n.kernel.PinDir,
	), args...)...)...)
	cmd.Env = append(os.Environ(), "POD_NAMESPACE="+n.Control.Namespace)
	if n.peerPod != "" {
		// The DaemonSet's permissions do not cover pods in the controller's test namespace.
		cmd.Args = append(cmd.Args, "--kubeconfig", n.API.Kubeconfig, "--node-name", n.name, "--peer-address", n.Address+":9642")
		cmd.Env = append(cmd.Env, "POD_NAME="+n.peerPod)
	}
	return n.StartAgentCommand(n.T, cmd)
}

// PodsCgroup returns the cgroup v2 directory that contains the node's pods.
func (n *TLSNode) PodsCgroup() string { return n.kernel.PodsCgroup }

// LabelNamespace sets the TLS label of the pods' namespace.
func (n *TLSNode) LabelNamespace(mode string) {
	n.T.Helper()
	patch := fmt.Appendf(nil, `{"metadata":{"labels":{%q:%q}}}`, mtls.Label, mode)
	if _, err := n.API.Client.CoreV1().Namespaces().Patch(n.T.Context(), n.API.NS, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		n.T.Fatal(err)
	}
}

// AddService creates a Service that selects the pods on port 80, and returns its ClusterIP and port once the agent
// and its clients have the change.
func (n *TLSNode) AddService(name string, pods ...*TLSPod) string {
	n.T.Helper()
	var endpoints []*corev1.Pod
	for _, p := range pods {
		endpoints = append(endpoints, p.Pod)
	}
	address := n.API.CreateService(name, endpoints...)
	n.sync()
	return address
}

// TLSPod is a pod on a [TLSNode]. Its service account is named after its workload.
type TLSPod struct {
	Pod     *corev1.Pod
	ID      string // NAMESPACE/NAME
	IP      string
	Link    string // the host's network interface to the pod
	Network *harness.Network
	// Token, Bootstrap and Envoy are used by StartSidecar.
	Token     string
	Bootstrap bootstrap.Options
	Envoy     *harness.EnvoyOptions
	// Sidecar and Server are nil until they are started.
	Sidecar *Sidecar
	Server  *demo.Sample

	node *TLSNode
}

// NewPod creates a pod that is not ready. id has the same format as for [NewPod]. mode is the pod's TLS label; if it is
// empty, the namespace's label applies.
func (n *TLSNode) NewPod(id, mode string, edits ...func(*corev1.Pod)) *TLSPod {
	n.T.Helper()
	return n.NewPodAt(id, mode, fmt.Sprint(strings.TrimSuffix(n.Address, "1"), 100+n.pods), edits...)
}

// NewPodAt is like NewPod, but uses the given IP address, taking it over from any pod that has it.
func (n *TLSNode) NewPodAt(id, mode, ip string, edits ...func(*corev1.Pod)) *TLSPod {
	t := n.T
	t.Helper()
	n.pods++
	p := &TLSPod{node: n, ID: n.API.NS + "/" + id, IP: ip, Link: fmt.Sprintf("t%d-%d", tlsNodes, n.pods), Network: harness.NewNetwork(t)}
	p.Envoy = &harness.EnvoyOptions{}
	n.Network.Wire(t, p.Link, p.Network, ip)
	p.Network.Default(t, podGateway)
	pod := NewPod(id, "", 50051)
	pod.OwnerReferences[0].UID += types.UID("-" + n.API.NS)
	pod.Spec.NodeName = n.name
	pod.Spec.ServiceAccountName, _, _ = strings.Cut(id, "-")
	if mode != "" {
		pod.Labels[mtls.Label] = mode
	}
	if mode != mtls.Disabled {
		pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{Name: "sidecar", Ports: []corev1.ContainerPort{
			{Name: mtls.PortName, ContainerPort: mtls.Port},
			{Name: redirection.TunnelPortName, ContainerPort: redirection.TunnelPort},
		}})
	}
	for _, edit := range edits {
		edit(pod)
	}
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: pod.Spec.ServiceAccountName}}
	if _, err := n.API.Client.CoreV1().ServiceAccounts(n.API.NS).Create(t.Context(), account, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		t.Fatal(err)
	}
	p.Pod = n.API.SetReady(t, n.API.Create(pod, ""), false, ip)
	p.Token, p.Bootstrap = n.Control.Token(p.Pod), bootstrap.Options{NodeID: p.ID, ADSSocket: n.ADSSocket, Redirect: true}
	if mode != mtls.Disabled {
		p.Bootstrap.PodUID = string(p.Pod.UID)
	}
	return p
}

// StartSidecar starts the pod's Envoy, and waits until it is ready.
func (p *TLSPod) StartSidecar() *TLSPod {
	p.node.T.Helper()
	p.StartSidecarEarly().Sidecar.WaitReady(p.node.T, Timeout)
	return p
}

// StartSidecarEarly starts the pod's Envoy without waiting for readiness.
func (p *TLSPod) StartSidecarEarly() *TLSPod {
	n, t := p.node, p.node.T
	t.Helper()
	dir, err := os.MkdirTemp("", "fp-")
	if err == nil {
		err = os.Chown(dir, sidecarUser, sidecarUser)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	o, files := p.Bootstrap, map[string][]byte{bootstrap.TokenFile: []byte(p.Token)}
	o.TokenDir, o.AdminSocket = dir, filepath.Join(dir, "admin.sock")
	if o.AgentAddress != "" {
		o.ADSSocket = filepath.Join(dir, "ads.sock")
		if files[bootstrap.SDSFile], err = os.ReadFile(filepath.Join(n.agentDir, bootstrap.SDSFile)); err != nil {
			t.Fatal(err)
		}
	}
	harness.ProjectVolume(t, dir, files)
	conf, err := bootstrap.Envoy(o)
	if err != nil {
		t.Fatal(err)
	}
	options := *p.Envoy
	options.Network, options.User = p.Network, sidecarUser
	options.Args = injectedArgs(options.Args)
	e := harness.StartEnvoy(t, p.versioned(string(conf)), options)
	p.Sidecar = &Sidecar{Envoy: e, T: t, Conn: n.DialSidecar(t, p.Network, "")}
	return p
}

// DisableModule makes the pod's sidecar lack an extension that the module needs, once it starts.
func (p *TLSPod) DisableModule() {
	p.Envoy.Args = append(p.Envoy.Args, "--disable-extensions", "envoy.filters.network/envoy.filters.network.dynamic_modules")
}

// WithBootstrapVersion gives a pod's sidecar an earlier bootstrap version.
func WithBootstrapVersion(version string) func(*corev1.Pod) {
	return func(p *corev1.Pod) { p.Labels[oldSidecarLabel] = version }
}

const oldSidecarLabel = "old-sidecar"

// versioned applies [WithBootstrapVersion] to a bootstrap.
func (p *TLSPod) versioned(conf string) string {
	if p.Pod.Labels[oldSidecarLabel] == "" {
		return conf
	}
	version := func(v any) string { return fmt.Sprintf(`%s: "%v"`, bootstrapversion.MetadataKey, v) }
	return strings.Replace(conf, version(bootstrapversion.Latest), version(p.Pod.Labels[oldSidecarLabel]), 1)
}

// Serve starts a gRPC server at port 50051, and makes the pod ready.
func (p *TLSPod) Serve(service string, opts ...grpc.ServerOption) *TLSPod {
	t := p.node.T
	t.Helper()
	if err := p.Network.Do(func() (err error) {
		p.Server, err = demo.StartSample(p.Pod.Name, p.IP+":50051", []string{service}, opts...)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Server.Stop)
	return p.SetReady()
}

// SetReady makes the pod ready.
func (p *TLSPod) SetReady() *TLSPod {
	p.node.T.Helper()
	p.Pod = p.node.API.SetReady(p.node.T, p.Pod, true, p.IP)
	return p
}

// Dial connects from the pod to addr, like an application that is unaware of the proxy.
func (p *TLSPod) Dial(addr string) *grpc.ClientConn {
	p.node.T.Helper()
	conn := DialFrom(p.node.T, p.Network, addr)
	p.node.T.Cleanup(func() { conn.Close() })
	return conn
}
