package testbed

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/test/harness"
)

// Cluster is a namespace of a real API server. There is no kubelet: a pod runs only if the
// test starts a server for it.
type Cluster struct {
	*harness.APIServer
	T    *testing.T
	NS   string
	Pods []*corev1.Pod
}

// NewCluster creates a namespace on the shared API server.
func NewCluster(t *testing.T) *Cluster { return NewClusterIn(t, harness.SharedAPIServer(t)) }

// NewClusterIn creates a namespace on the given API server.
func NewClusterIn(t *testing.T, api *harness.APIServer) *Cluster {
	return &Cluster{APIServer: api, T: t, NS: api.Namespace(t)}
}

// Create creates the pod in the namespace. The pod is Ready at addr, unless addr is empty.
// It is deleted at the end of the test, so that agents of later tests do not query it.
func (c *Cluster) Create(p *corev1.Pod, addr string) *corev1.Pod {
	c.T.Helper()
	p = p.DeepCopy()
	p.Namespace, p.UID, p.Status = c.NS, "", corev1.PodStatus{}
	p = c.CreatePod(c.T, p)
	c.T.Cleanup(func() { c.Remove(c.T, p) })
	if addr != "" {
		p = c.SetReady(c.T, p, true, addr)
	}
	c.Pods = append(c.Pods, p)
	return p
}

// CreateService creates a Service that selects the pods on port 80, and returns its ClusterIP and port.
func (c *Cluster) CreateService(name string, pods ...*corev1.Pod) string {
	c.T.Helper()
	objects := NewService(name, 0, "grpc", pods...)
	service, slice := objects[0].(*corev1.Service), objects[1].(*discoveryv1.EndpointSlice)
	service.Namespace, service.UID, service.Spec.ClusterIP, slice.Namespace = c.NS, "", "", c.NS
	service, err := c.Client.CoreV1().Services(c.NS).Create(c.T.Context(), service, metav1.CreateOptions{})
	if err == nil {
		_, err = c.Client.DiscoveryV1().EndpointSlices(c.NS).Create(c.T.Context(), slice, metav1.CreateOptions{})
	}
	if err != nil {
		c.T.Fatal(err)
	}
	return service.Spec.ClusterIP + ":80"
}

// Serve starts a gRPC server and creates a Ready pod for it, owned by a ReplicaSet.
func (c *Cluster) Serve(id string, services []string, opts ...grpc.ServerOption) (*corev1.Pod, *demo.Sample) {
	c.T.Helper()
	p := NewPod(id, "", 0)
	s := StartServer(c.T, id, PortOfTemplate(c.Pods, p), services, opts...)
	return c.Create(NewPod(id, "", s.Port()), s.IP()), s
}

// SourceArgs returns the flags for an agent that watches the API server with exactly the DaemonSet's RBAC permissions.
func (c *Cluster) SourceArgs() []string {
	return []string{"--source", "kube", "--kubeconfig", c.AgentKubeconfig()}
}

// AgentKubeconfig returns the path of a kubeconfig with the DaemonSet's RBAC permissions.
func (c *Cluster) AgentKubeconfig() string {
	t := c.T
	t.Helper()
	exists := func(err error) {
		if err != nil && !apierrors.IsAlreadyExists(err) {
			t.Fatal(err)
		}
	}
	const ns = "fingerpost"
	_, err := c.Client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: ns}}, metav1.CreateOptions{})
	exists(err)
	text, err := os.ReadFile("../../../daemonset/base/rbac.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for doc := range bytes.SplitSeq(text, []byte("\n---\n")) {
		var kind metav1.TypeMeta
		if err := yaml.Unmarshal(doc, &kind); err != nil {
			t.Fatal(err)
		}
		switch kind.Kind {
		case "ServiceAccount":
			_, err = c.Client.CoreV1().ServiceAccounts(ns).Create(t.Context(), parse[corev1.ServiceAccount](t, doc), metav1.CreateOptions{})
		case "ClusterRole":
			_, err = c.Client.RbacV1().ClusterRoles().Create(t.Context(), parse[rbacv1.ClusterRole](t, doc), metav1.CreateOptions{})
		case "ClusterRoleBinding":
			_, err = c.Client.RbacV1().ClusterRoleBindings().Create(t.Context(), parse[rbacv1.ClusterRoleBinding](t, doc), metav1.CreateOptions{})
		case "Role":
			_, err = c.Client.RbacV1().Roles(ns).Create(t.Context(), parse[rbacv1.Role](t, doc), metav1.CreateOptions{})
		case "RoleBinding":
			_, err = c.Client.RbacV1().RoleBindings(ns).Create(t.Context(), parse[rbacv1.RoleBinding](t, doc), metav1.CreateOptions{})
		default:
			t.Fatalf("daemonset/base/rbac.yaml contains unsupported kind %s", kind.Kind)
		}
		exists(err)
	}
	hour := int64(3600)
	token, err := c.Client.CoreV1().ServiceAccounts(ns).CreateToken(t.Context(), "fingerpost",
		&authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{ExpirationSeconds: &hour}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	config, err := clientcmd.LoadFromFile(c.Kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	config.AuthInfos = map[string]*clientcmdapi.AuthInfo{"admin": {Token: token.Status.Token}}
	path := filepath.Join(t.TempDir(), "kubeconfig")
	if err := clientcmd.WriteToFile(*config, path); err != nil {
		t.Fatal(err)
	}
	return path
}

func parse[T any](t *testing.T, doc []byte) *T {
	t.Helper()
	v := new(T)
	if err := yaml.UnmarshalStrict(doc, v); err != nil {
		t.Fatal(err)
	}
	return v
}

// CreateRoute creates a route for a Service, with the same name. rules is YAML, as for [NewRoute].
func (c *Cluster) CreateRoute(t *testing.T, kind, service, rules string) {
	t.Helper()
	resource := schema.GroupVersionResource{Group: "gateway.networking.k8s.io", Version: "v1", Resource: strings.ToLower(kind) + "s"}
	text := fmt.Sprintf(`
apiVersion: %s
kind: %s
metadata: {name: %s}
spec:
  parentRefs: [{group: "", kind: Service, name: %[3]s}]
  rules:
%s`, resource.GroupVersion(), kind, service, rules)
	route := &unstructured.Unstructured{}
	err := yaml.Unmarshal([]byte(text), &route.Object)
	if err == nil {
		_, err = c.Dynamic(t).Resource(resource).Namespace(c.NS).Create(t.Context(), route, metav1.CreateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
}
