//go:build integration

// Package neighbors_test checks that one namespace cannot harm another, with a real API server, agent and sidecars.
package neighbors_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/internal/testing/testcgroup"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/internal/mtlsfixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestMain(m *testing.M) { testbed.Main(m) }

const (
	cart = "shop.v1.Cart"
	// The agent's memory limit in the chart, and in its preset for kind.
	chartMemory, kindMemory = 1 << 30, 256 << 20
)

type object = map[string]any

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// resources has the kinds that a namespace can create and agents read.
var resources = map[string]schema.GroupVersionResource{
	"Pod":                  {Version: "v1", Resource: "pods"},
	"Service":              {Version: "v1", Resource: "services"},
	"EndpointSlice":        {Group: "discovery.k8s.io", Version: "v1", Resource: "endpointslices"},
	gateway.HTTPRoute:      {Group: gateway.Group, Version: "v1", Resource: "httproutes"},
	gateway.GRPCRoute:      {Group: gateway.Group, Version: "v1", Resource: "grpcroutes"},
	gateway.ReferenceGrant: {Group: gateway.Group, Version: "v1beta1", Resource: "referencegrants"},
	authz.Kind:             {Group: authz.Group, Version: authz.Version, Resource: authz.Resource},
}

// crds has the installed CRDs, by kind.
var crds map[string]*unstructured.Unstructured

func installCRDs(t *testing.T) {
	if crds != nil {
		return
	}
	text, err := os.ReadFile("../../../daemonset/components/controller/authorization.yaml")
	must(t, err)
	all := harness.GatewayCRDs(t)
	for doc := range strings.SplitSeq(string(text), "\n---\n") {
		o := &unstructured.Unstructured{}
		must(t, yaml.Unmarshal([]byte(doc), &o.Object))
		switch kind := o.GetKind(); kind {
		case "CustomResourceDefinition":
			all = append(all, o)
		case "ClusterRole", "ClusterRoleBinding":
			resource := rbacv1.SchemeGroupVersion.WithResource(strings.ToLower(kind) + "s")
			_, err := harness.SharedAPIServer(t).Dynamic(t).Resource(resource).Create(t.Context(), o, metav1.CreateOptions{})
			must(t, err)
		}
	}
	harness.SharedAPIServer(t).InstallCRDs(t, all...)
	crds = map[string]*unstructured.Unstructured{}
	for _, crd := range all {
		kind, _, _ := unstructured.NestedString(crd.Object, "spec", "names", "kind")
		crds[kind] = crd
	}
}

// startNode starts an agent with a memory limit and with redirection.
func startNode(t *testing.T, memoryLimit int) *testbed.TLSNode {
	fixture.WithoutRaceDetector(t)
	installCRDs(t)
	t.Setenv("MEMORY_LIMIT", fmt.Sprint(memoryLimit))
	t.Setenv("FINGERPOST_COLLECT_SCOPE", "node") // the other nodes do not exist
	t.Setenv("FINGERPOST_EXPORT_FROM", "*")      // so that a neighbor's exports reach the others
	n := testbed.NewTLSNode(t, nil)
	mtlsfixture.AllowLease(n)
	n.RestartAgent()
	limitMemory(t, n.Agent, memoryLimit)
	return n
}

// limitMemory moves the agent into a cgroup with a memory limit.
func limitMemory(t *testing.T, a *testbed.Agent, memoryLimit int) {
	own, err := os.ReadFile("/proc/self/cgroup")
	must(t, err)
	parent, file := "/sys/fs/cgroup", "memory.max"
	for line := range strings.Lines(string(own)) {
		if _, path, isV1 := strings.Cut(strings.TrimSpace(line), ":memory:"); isV1 {
			parent, file = filepath.Join("/sys/fs/cgroup/memory", path), "memory.limit_in_bytes"
		}
	}
	if _, err := os.Stat(parent); err != nil {
		parent = "/sys/fs/cgroup/memory" // a container sees its own cgroup as the root
	}
	if file == "memory.max" {
		_ = testcgroup.EnableController(parent, "memory") // otherwise the limit cannot be written
	}
	dir, err := os.MkdirTemp(parent, "fingerpost-test-")
	if err == nil {
		t.Cleanup(func() {
			a.Stop()
			rig.Eventually(t, testbed.Timeout, func() error { return os.Remove(dir) })
		})
		err = os.WriteFile(filepath.Join(dir, file), fmt.Append(nil, memoryLimit), 0)
	}
	if err != nil {
		rig.Missing(t, "failed to create a cgroup with a memory limit", err)
	}
	must(t, os.WriteFile(filepath.Join(dir, "cgroup.procs"), fmt.Append(nil, a.Process.Process.Pid), 0))
}

// peakMiB returns the most memory that a process has had.
func peakMiB(t *testing.T, pid int) int { return testbed.ProcStatus(t, pid, "VmHWM") >> 10 }

// namespace creates the objects and pods of one namespace. They are deleted when the test ends.
type namespace struct {
	*testbed.Cluster
	node    *testbed.TLSNode
	dynamic dynamic.Interface
	remote  int      // the number of pods on other nodes
	parents []string // the Services that createRoute has created
}

func newNamespace(t *testing.T, n *testbed.TLSNode) *namespace {
	ns := &namespace{Cluster: testbed.NewClusterIn(t, n.API.APIServer), node: n, dynamic: n.API.Dynamic(t)}
	t.Cleanup(ns.clear)
	return ns
}

func (ns *namespace) client(kind string) dynamic.ResourceInterface {
	return ns.dynamic.Resource(resources[kind]).Namespace(ns.NS)
}

// try creates an object, and returns the error if the API server rejects it as invalid or too large.
func (ns *namespace) try(kind, name string, fields object) error {
	ns.T.Helper()
	o := &unstructured.Unstructured{Object: fields}
	o.SetAPIVersion(resources[kind].GroupVersion().String())
	o.SetKind(kind)
	o.SetName(name)
	_, err := ns.client(kind).Create(ns.T.Context(), o, metav1.CreateOptions{})
	isTooLarge := err != nil && (strings.Contains(err.Error(), "too large") || strings.Contains(err.Error(), "larger than max"))
	if err != nil && !apierrors.IsInvalid(err) && !apierrors.IsBadRequest(err) && !isTooLarge {
		ns.T.Fatalf("%s %s: %.1000s", kind, name, err)
	}
	return err
}

func (ns *namespace) create(kind, name string, fields object) {
	ns.T.Helper()
	if err := ns.try(kind, name, fields); err != nil {
		ns.T.Fatalf("%s %s: %.1000s", kind, name, err)
	}
}

func (ns *namespace) patch(kind, name, patch string, subresources ...string) error {
	_, err := ns.client(kind).Patch(ns.T.Context(), name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}, subresources...)
	return err
}

// localPod creates a pod on the agent's node, in its own network namespace.
func (ns *namespace) localPod(id string, edits ...func(*corev1.Pod)) *testbed.TLSPod {
	own := ns.node.API
	defer func() { ns.node.API = own }()
	ns.node.API = ns.Cluster
	return ns.node.NewPod(id, mtls.Disabled, edits...)
}

// serve starts the cart service in a local pod, and makes the pod ready.
func (ns *namespace) serve(id string, edits ...func(*corev1.Pod)) *testbed.TLSPod {
	p := ns.localPod(id, edits...)
	serveAt(ns.T, p, 50051, []string{cart})
	p.Pod = ns.SetReady(ns.T, p.Pod, true, p.IP)
	return p
}

// remotePod creates a ready pod on another node. It returns its address, or "" if the API server rejects the pod.
func (ns *namespace) remotePod(name string, metadata, container object) string {
	container["name"], container["image"] = "app", "app"
	if ns.try("Pod", name, object{"metadata": metadata, "spec": object{"nodeName": "n2", "containers": []any{container}}}) != nil {
		return ""
	}
	ns.remote++
	ip := fmt.Sprintf("10.200.%d.%d", ns.remote/250, 1+ns.remote%250)
	status := `{"status":{"phase":"Running","podIP":%q,"podIPs":[{"ip":%[1]q}],"conditions":[{"type":"Ready","status":"True"}]}}`
	must(ns.T, ns.patch("Pod", name, fmt.Sprintf(status, ip), "status"))
	return ip
}

// service creates a Service with the gRPC port 80, and a slice with the given number of endpoints that are not pods.
func (ns *namespace) service(name string, endpoints int) {
	ns.create("Service", name, object{"spec": object{"ports": []any{object{"name": "grpc", "port": 80}}}})
	if endpoints > 0 {
		ns.slice(name, endpoints, []any{object{"name": "grpc", "port": 80}})
	}
}

func (ns *namespace) slice(service string, endpoints int, ports []any) {
	ns.create("EndpointSlice", service, object{
		"metadata":    object{"labels": object{"kubernetes.io/service-name": service}},
		"addressType": "IPv4", "ports": ports,
		"endpoints": repeat(endpoints, func(i int) any {
			return object{"addresses": []any{fmt.Sprintf("10.201.%d.%d", i/250, 1+i%250)}}
		}),
	})
}

// route returns the fields of a route for a Service of its namespace.
func route(parent string, rules ...any) object {
	return object{"spec": object{"parentRefs": []any{object{"group": "", "kind": "Service", "name": parent}}, "rules": rules}}
}

func backends(names ...string) []any {
	return repeat(len(names), func(i int) any { return object{"name": names[i], "port": 80} })
}

// usualRoute returns a canary: one rule for a header, and one that splits the other calls.
func usualRoute(service, canary string) object {
	return route(service,
		object{"matches": []any{object{"headers": []any{object{"name": "x-canary", "value": "true"}}}}, "backendRefs": backends(canary)},
		object{"backendRefs": backends(service, canary)})
}

func repeat[T any](n int, item func(i int) T) []T {
	items := make([]T, n)
	for i := range items {
		items[i] = item(i)
	}
	return items
}

func (ns *namespace) clear() {
	for kind := range resources {
		options := metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}
		if err := ns.client(kind).DeleteCollection(context.Background(), options, metav1.ListOptions{}); err != nil {
			ns.T.Error(err)
		}
	}
}

// serveAt starts a gRPC server with reflection in a pod.
func serveAt(t *testing.T, p *testbed.TLSPod, port int, services []string, opts ...grpc.ServerOption) {
	must(t, p.Network.Do(func() (err error) {
		p.Server, err = demo.StartSample(p.Pod.Name, fmt.Sprint(p.IP, ":", port), services, opts...)
		return err
	}))
	t.Cleanup(p.Server.Stop)
}
