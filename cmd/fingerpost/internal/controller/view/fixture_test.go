//go:build integration

package view_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/view"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
)

func TestMain(m *testing.M) { testbed.Main(m) }

// world is a cluster with an API server, a controller behind it, and a node with an agent. The agent reads the pods of
// the shop and billing namespaces from a file. User dev may list pods only in shop, and user ops in all namespaces.
type world struct {
	t            *testing.T
	cluster      *controllertest.Cluster
	controller   *controllertest.Controller
	agent        *testbed.Agent
	users, proxy *harness.Authority // CAs for users and for the API server's proxy
}

const proxyName = "front-proxy-client"

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{t: t, users: harness.NewAuthority(t), proxy: harness.NewAuthority(t)}
	certificate, key := harness.WriteKeyPair(t, w.proxy.IssueUser(t, proxyName))
	writeCA := func(a *harness.Authority) string {
		path := filepath.Join(t.TempDir(), "ca.crt")
		must(t, os.WriteFile(path, a.PEM, 0o600))
		return path
	}
	w.cluster = controllertest.NewCluster(t, harness.StartAPIServerWith(t, "--enable-aggregator-routing=false",
		"--client-ca-file="+writeCA(w.users), "--requestheader-client-ca-file="+writeCA(w.proxy), "--requestheader-allowed-names="+proxyName,
		"--requestheader-username-headers=X-Remote-User", "--requestheader-group-headers=X-Remote-Group", "--requestheader-extra-headers-prefix=X-Remote-Extra-",
		"--proxy-client-cert-file="+certificate, "--proxy-client-key-file="+key))
	w.cluster.Install("../../../../../daemonset/chart", "", "controller", "view")
	w.controller, _ = w.cluster.StartControllerAs(w.cluster.ControllerConfig())
	w.cluster.WaitReady(w.controller)
	w.startAgent()
	w.createRights()
	w.connectAPIService()
	return w
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startAgent starts an agent with two clients. The controller reaches it at the address of its node.
func (w *world) startAgent() {
	t := w.t
	m := testbed.NewManifest(t)
	for _, p := range []struct{ namespace, id, service string }{
		{"shop", "web-1-a", "shop.v1.Web"}, {"shop", "cart-1-a", "shop.v1.Cart"}, {"billing", "pay-1-a", "bank.v1.Pay"},
	} {
		pod := testbed.NewPod(p.id, testbed.NextAddr(), 50051)
		pod.Namespace = p.namespace
		pod.Annotations = map[string]string{"fingerpost.dev/services": "50051=" + p.service, "fingerpost.dev/export-to": "shop"}
		m.Add(pod)
	}
	for _, namespace := range []string{"shop", "billing"} {
		pod := testbed.NewPod("slow-1-a", testbed.NextAddr(), 50051)
		pod.Namespace, pod.UID, pod.OwnerReferences[0].UID = namespace, types.UID(namespace+"-pod"), types.UID(namespace+"-owner")
		testbed.SetNotReady(m.Add(pod))
	}
	m.Write()
	address, node := testbed.NextAddr(), testbed.NewNode(t)
	cmd := exec.CommandContext(context.WithoutCancel(t.Context()), testbed.Program, node.AgentArgs("--source", m.Source(),
		"--client-address", net.JoinHostPort(address, strconv.Itoa(protocol.AgentPort)),
		"--controller-address", w.controller.Address(), "--controller-dir", w.cluster.AgentDir(w.createAgentPod(address)))...)
	cmd.Env = append(os.Environ(), "POD_NAMESPACE="+w.cluster.Namespace)
	w.agent = node.StartAgentCommand(t, cmd).WaitReady()
	w.agent.WaitPart("tls-clients", "on")
	for id, clusters := range map[string][]string{"shop/web-1-a": {"shop/bank.v1.Pay", "shop/shop.v1.Cart"}, "billing/pay-1-a": {"billing/bank.v1.Pay"}} {
		c := testbed.ConnectADS(t, node.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: id}})
		c.SubscribeAll(clusters...)
		c.WaitResources(xds.Endpoint, clusters...)
	}
}

// createAgentPod creates the pod of the agent, and returns its token.
func (w *world) createAgentPod(address string) string {
	t := w.t
	_, err := w.cluster.Client.CoreV1().ServiceAccounts(w.cluster.Namespace).Create(t.Context(), &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: controllertest.AgentAccount}}, metav1.CreateOptions{})
	must(t, err)
	pod := w.cluster.CreatePod(t, podtest.NewAgent(w.cluster.Namespace, "fingerpost-a", "n1",
		podtest.OwnedBy("DaemonSet", "fingerpost", "uid-1"), podtest.HostNetwork, podtest.Account(controllertest.AgentAccount)))
	w.cluster.SetStatus(t, pod.Namespace, pod.Name, func(s *corev1.PodStatus) {
		s.HostIP, s.HostIPs = address, []corev1.HostIP{{IP: address}}
		s.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	})
	return w.cluster.Token(pod)
}

// createRights grants the users their RBAC permissions.
func (w *world) createRights() {
	t, ctx, rbac := w.t, w.t.Context(), w.cluster.Client.RbacV1()
	for _, name := range []string{"shop", "billing"} {
		_, err := w.cluster.Client.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
		must(t, err)
	}
	_, err := rbac.ClusterRoles().Create(ctx, &rbacv1.ClusterRole{
		ObjectMeta: metav1.ObjectMeta{Name: "pods"}, Rules: []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"get", "list"}}},
	}, metav1.CreateOptions{})
	must(t, err)
	ref := rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "pods"}
	_, err = rbac.RoleBindings("shop").Create(ctx, &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "pods"}, RoleRef: ref, Subjects: []rbacv1.Subject{{Kind: "User", APIGroup: rbacv1.GroupName, Name: "dev"}},
	}, metav1.CreateOptions{})
	must(t, err)
	_, err = rbac.ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "pods"}, RoleRef: ref, Subjects: []rbacv1.Subject{{Kind: "User", APIGroup: rbacv1.GroupName, Name: "ops"}},
	}, metav1.CreateOptions{})
	must(t, err)
}

// connectAPIService points the API server at the controller, which runs outside the cluster, and waits until it is
// available.
func (w *world) connectAPIService() {
	t, ctx, services := w.t, w.t.Context(), w.cluster.Client.CoreV1().Services(w.cluster.Namespace)
	must(t, services.Delete(ctx, protocol.ControllerName, metav1.DeleteOptions{}))
	_, err := services.Create(ctx, &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: protocol.ControllerName}, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName, ExternalName: "localhost"},
	}, metav1.CreateOptions{})
	must(t, err)
	_, port, err := net.SplitHostPort(w.controller.Address())
	must(t, err)
	apis := w.cluster.Dynamic(t).Resource(schema.GroupVersionResource{Group: "apiregistration.k8s.io", Version: "v1", Resource: "apiservices"})
	name := view.Version + "." + view.Group
	_, err = apis.Patch(ctx, name, types.MergePatchType, fmt.Appendf(nil, `{"spec": {"service": {"port": %s}}}`, port), metav1.PatchOptions{})
	must(t, err)
	rig.Eventually(t, testbed.Timeout, func() error {
		s, err := apis.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		conditions, _, _ := unstructured.NestedSlice(s.Object, "status", "conditions")
		if !strings.Contains(fmt.Sprint(conditions), "status:True") {
			return fmt.Errorf("the APIService is not available: %v", conditions)
		}
		return nil
	})
}

// config returns a user's client configuration and the path of an equivalent kubeconfig.
func (w *world) config(user string) (config *rest.Config, kubeconfig string) {
	t := w.t
	t.Helper()
	certificate, key := harness.WriteKeyPair(t, w.users.IssueUser(t, user))
	api := w.cluster.Config
	kubeconfig = filepath.Join(t.TempDir(), "kubeconfig")
	must(t, os.WriteFile(kubeconfig, fmt.Appendf(nil, `{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: k, user: u}}],
clusters: [{name: k, cluster: {server: %q, certificate-authority: %q}}], users: [{name: u, user: {client-certificate: %q, client-key: %q}}]}`,
		api.Host, api.CAFile, certificate, key), 0o600))
	config = &rest.Config{Host: api.Host, QPS: -1, TLSClientConfig: rest.TLSClientConfig{CAFile: api.CAFile}}
	var err error
	config.CertData, err = os.ReadFile(certificate) // client-go would watch a file until the process exits
	must(t, err)
	config.KeyData, err = os.ReadFile(key)
	must(t, err)
	return config, kubeconfig
}

// client returns the command line's client for a user and a namespace.
func (w *world) client(user, namespace string) *view.Client {
	w.t.Helper()
	config, _ := w.config(user)
	api, err := kubeclient.New(config)
	must(w.t, err)
	w.t.Cleanup(api.Close)
	return &view.Client{API: api, Namespace: namespace}
}
