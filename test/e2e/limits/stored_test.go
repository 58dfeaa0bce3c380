//go:build integration

package limits_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// Only an agent with an API server stores objects. One of each objectsPerProbe objects applies to the called workload, and
// the others to the workload wide.
const objectsPerProbe = 25

// createWideService creates a Service with so many ports that none of its routes fits in the limit routes. Otherwise that
// limit would be the first to ignore the probes.
func createWideService(n *testbed.TLSNode) {
	ports := repeat(500, func(i int) corev1.ServicePort {
		return corev1.ServicePort{Name: fmt.Sprint("p", i), Port: int32(1 + i)}
	})
	service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "wide"}, Spec: corev1.ServiceSpec{Ports: ports}}
	_, err := n.API.Client.CoreV1().Services(n.API.NS).Create(n.T.Context(), service, metav1.CreateOptions{})
	must(n.T, err)
}

func installCRDs(t *testing.T) {
	api := harness.SharedAPIServer(t)
	text, err := os.ReadFile("../../../daemonset/components/controller/authorization.yaml")
	must(t, err)
	crds := harness.GatewayCRDs(t)
	for doc := range strings.SplitSeq(string(text), "\n---\n") {
		o := &unstructured.Unstructured{}
		must(t, yaml.Unmarshal([]byte(doc), &o.Object))
		switch kind := o.GetKind(); kind {
		case "CustomResourceDefinition":
			crds = append(crds, o)
		case "ClusterRole", "ClusterRoleBinding":
			resource := rbacv1.SchemeGroupVersion.WithResource(strings.ToLower(kind) + "s")
			_, err := api.Dynamic(t).Resource(resource).Create(t.Context(), o, metav1.CreateOptions{})
			must(t, err)
		}
	}
	api.InstallCRDs(t, crds...)
}

// createTooMany creates objects in the order of their numbers. newObject gets the target, which is the given one for the
// last object of each probe.
func createTooMany(n *testbed.TLSNode, l *budget.Limit, target string, newObject func(name, target string, probe int) object) {
	client := n.API.Dynamic(n.T)
	var requests errgroup.Group
	requests.SetLimit(4)
	for i := range tooMany(l, objectsPerProbe) * objectsPerProbe {
		of := "wide"
		if i%objectsPerProbe == objectsPerProbe-1 {
			of = target
		}
		o := &unstructured.Unstructured{Object: newObject(fmt.Sprintf("object-%05d", i), of, i/objectsPerProbe)}
		version, err := schema.ParseGroupVersion(o.GetAPIVersion())
		must(n.T, err)
		resource := version.WithResource(strings.TrimPrefix(l.Name, "stored-"))
		requests.Go(func() error {
			_, err := client.Resource(resource).Namespace(n.API.NS).Create(n.T.Context(), o, metav1.CreateOptions{})
			return err
		})
	}
	must(n.T, requests.Wait())
}

func TestCapacityOfStoredObjects(t *testing.T) {
	useSmallestLimits(t)
	installCRDs(t)
	n := testbed.NewTLSNode(t, nil)
	n.Agent.Stop()
	stable, canary := n.NewPod("stable-1-a", mtls.Disabled).Serve(cart), n.NewPod("canary-1-a", mtls.Disabled).Serve(cart)
	n.API.CreateService("stable", stable.Pod)
	n.API.CreateService("canary", canary.Pod)
	createWideService(n)
	routed := map[*budget.Limit]string{budget.StoredHTTPRoutes: gateway.HTTPRoute, budget.StoredGRPCRoutes: gateway.GRPCRoute}
	for l, kind := range routed {
		n.API.CreateService(l.Name, stable.Pod)
		createTooMany(n, l, l.Name, func(name, parent string, probe int) object {
			return newRoute(kind, n.API.NS, name, parent, tenantRule(probe, "canary"), ruleTo("stable"))
		})
	}
	createTooMany(n, budget.StoredPolicies, "guarded", func(name, workload string, probe int) object {
		return newPolicy(name, workload, fmt.Sprint(cart, probe))
	})
	n.RestartAgent()
	web := n.NewPod("web-1-a", mtls.Permissive).StartSidecar()

	for l := range routed {
		conn := n.DialSidecar(t, web.Network, l.Name)
		probes := countWorking(t, tooMany(l, objectsPerProbe), func(i int) (bool, error) {
			server, err := call(t, conn, cart, tenantHeader, fmt.Sprint(i))
			return server == canary.Pod.Name, err
		})
		t.Run(l.Name, func(t *testing.T) { checkCapacity(t, n.Agent, l, probes*objectsPerProbe) })
	}

	guarded := n.NewPod("guarded-1-a", mtls.Strict).StartSidecar()
	serveIn(t, guarded)
	n.AddService("guarded", guarded)
	conn := n.DialSidecar(t, web.Network, "guarded")
	waitWorks(t, conn, cart+"0")
	probes := countWorking(t, tooMany(budget.StoredPolicies, objectsPerProbe), func(i int) (bool, error) {
		_, err := call(t, conn, fmt.Sprint(cart, i))
		if status.Code(err) == codes.PermissionDenied {
			return false, nil
		}
		return err == nil, err
	})
	checkCapacity(t, n.Agent, budget.StoredPolicies, probes*objectsPerProbe)
}

// newPolicy returns a policy like the guide's: one rule for some methods of a caller, and one for operators.
func newPolicy(name, workload, service string) object {
	fromWeb := object{
		"name":    "from-web",
		"sources": []any{object{"type": authz.TypeWorkload, "workload": object{"name": "web"}}},
		"grpc": []any{
			object{"service": service, "methods": []any{"Say", "Watch"}},
			object{"service": "grpc.health.v1.Health", "methods": []any{"*"}},
		},
	}
	fromOps := object{
		"name":     "from-ops",
		"sources":  []any{object{"type": "ServiceAccount", "serviceAccount": object{"namespace": "ops", "name": "*"}}},
		"allCalls": true,
	}
	return object{
		"apiVersion": authz.Group + "/" + authz.Version, "kind": authz.Kind, "metadata": object{"name": name},
		"spec": object{
			"action": authz.ActionAllow, "mode": authz.ModeEnforce,
			"targetRefs": []any{object{"kind": "Deployment", "name": workload}}, "rules": []any{fromWeb, fromOps},
		},
	}
}

// serveIn starts an [anyService] in a pod, and makes the pod ready.
func serveIn(t *testing.T, p *testbed.TLSPod) {
	s := anyService(func(context.Context) string { return p.Pod.Name })
	var l net.Listener
	must(t, p.Network.Do(func() (err error) {
		l, err = net.Listen("tcp", p.IP+":50051")
		return err
	}))
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	p.SetReady()
}
