package fakecluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/authz"
)

// Unless a [Service] has other settings, its pods declare GRPCService at GRPCPort, so that no agent queries them.
const (
	GRPCService = "shop.Cart"
	GRPCPort    = 50051
)

const podsPerSlice = 100

// Service is a Deployment with its Service and EndpointSlices.
type Service struct {
	Namespace, Name, IP, PortName string
	Port, Revision                int
	TLS                           string
	Annotations                   map[string]string // of the pods
	Pods                          []*Pod
	// OnTerminate, if set, is called when a pod starts to terminate.
	OnTerminate func(*Pod)

	cluster *Cluster
}

// AddService creates a Service with some pods, and a ClusterIP from 10.96.0.0/11.
func (c *Cluster) AddService(namespace, name string, pods int, edits ...func(*Service)) *Service {
	c.services++
	s := &Service{Namespace: namespace, Name: name, IP: Address(96, c.services), PortName: "grpc", Port: GRPCPort, cluster: c}
	s.Annotations = map[string]string{annotations.Services: fmt.Sprint(GRPCPort, "=", GRPCService)}
	for _, edit := range edits {
		edit(s)
	}
	c.Put("services", namespace, name, Object{"spec": Object{"clusterIP": s.IP, "selector": Object{"app": name}, "ports": s.ports()}})
	for range pods {
		s.Pods = append(s.Pods, s.addPod())
	}
	for i := 0; i < pods; i += podsPerSlice {
		s.putSlice(i)
	}
	return s
}

// Address returns the ClusterIP and port.
func (s *Service) Address() string { return fmt.Sprint(s.IP, ":", s.Port) }

// Authority returns the name and port by which any namespace can call the Service.
func (s *Service) Authority() string { return fmt.Sprint(s.Name, ".", s.Namespace, ":", s.Port) }

func (s *Service) ports() []Object {
	return []Object{{"name": s.PortName, "port": s.Port, "protocol": "TCP"}}
}

func (s *Service) addPod() *Pod {
	return s.cluster.AddPod(Pod{
		Namespace:   s.Namespace,
		Kind:        "ReplicaSet",
		Owner:       fmt.Sprintf("%s-7d9c5%04d", s.Name, s.Revision),
		TLS:         s.TLS,
		Annotations: s.Annotations,
		Ports:       []Object{{"name": s.PortName, "containerPort": s.Port}},
	})
}

func (s *Service) sliceName(pod int) string { return fmt.Sprint(s.Name, "-", pod/podsPerSlice) }

// putSlice writes the EndpointSlice of a pod.
func (s *Service) putSlice(pod int, more ...*Pod) {
	var all []Object
	first := pod - pod%podsPerSlice
	for _, p := range slices.Concat(more, s.Pods[first:min(first+podsPerSlice, len(s.Pods))]) {
		all = append(all, Object{
			"addresses":  []string{p.IP},
			"nodeName":   p.Node,
			"conditions": Object{"ready": !p.IsTerminating, "serving": true, "terminating": p.IsTerminating},
			"targetRef":  Object{"kind": "Pod", "namespace": s.Namespace, "name": p.Name, "uid": UID(s.Namespace, p.Name)},
		})
	}
	s.cluster.Put("endpointslices", s.Namespace, s.sliceName(pod), Object{
		"metadata":    Object{"labels": Object{"kubernetes.io/service-name": s.Name}},
		"addressType": "IPv4",
		"ports":       s.ports(),
		"endpoints":   all,
	})
}

// Replace replaces a pod, and pauses after each step: the new pod is ready, the old pod terminates, and it is deleted.
func (s *Service) Replace(pod int, pause time.Duration) {
	old := s.Pods[pod]
	s.Pods[pod] = s.addPod()
	s.putSlice(pod, old)
	time.Sleep(pause)
	old.IsTerminating = true
	s.cluster.putPod(old)
	if s.putSlice(pod, old); s.OnTerminate != nil {
		s.OnTerminate(old)
	}
	time.Sleep(pause)
	s.putSlice(pod)
	s.cluster.DeletePod(old)
	time.Sleep(pause)
}

// RollOut replaces all pods with those of a new revision.
func (s *Service) RollOut(pause time.Duration) {
	s.Revision++
	for i := range s.Pods {
		s.Replace(i, pause)
	}
}

// Ref returns a reference to the Service's port, for a route in its namespace.
func (s *Service) Ref() Object {
	return Object{"group": "", "kind": "Service", "name": s.Name, "port": s.Port}
}

func (s *Service) routeResource() string { return s.PortName + "routes" }

// Route creates or replaces the Service's route. Without rules, it sends all calls to the Service itself.
func (s *Service) Route(rules ...Object) *Service { return s.RouteAs(s.routeResource(), rules...) }

// RouteAs is like Route, with a resource such as httproutes that need not match the port's name.
func (s *Service) RouteAs(resource string, rules ...Object) *Service {
	if len(rules) == 0 {
		rules = []Object{{"backendRefs": []Object{s.Ref()}}}
	}
	s.cluster.Put(resource, s.Namespace, s.Name, Object{"spec": Object{"parentRefs": []Object{s.Ref()}, "rules": rules}})
	return s
}

// Unroute deletes the Service's route.
func (s *Service) Unroute() { s.cluster.Delete(s.routeResource(), s.Namespace, s.Name) }

// Protect creates an AuthorizationPolicy that allows only calls to [GRPCService].
func (s *Service) Protect() *Service {
	policy := authz.New(s.Namespace, s.Name, authz.ModeEnforce, authz.Target{Kind: "Deployment", Name: s.Name})
	anyone := authz.Source{Type: authz.TypeServiceAccount, ServiceAccount: &authz.Reference{Namespace: authz.Any, Name: authz.Any}}
	policy.Spec.Rules = []authz.Rule{{Name: "cart", Sources: []authz.Source{anyone}, GRPC: []authz.GRPCService{{Service: GRPCService}}}}
	s.cluster.Put(authz.Resource, s.Namespace, s.Name, Object{"spec": policy.Spec})
	return s
}

// Unprotect deletes the policy.
func (s *Service) Unprotect() { s.cluster.Delete(authz.Resource, s.Namespace, s.Name) }

// Delete deletes the Service with all its objects.
func (s *Service) Delete() {
	s.Unroute()
	s.Unprotect()
	s.cluster.Delete("services", s.Namespace, s.Name)
	for i, p := range s.Pods {
		s.cluster.DeletePod(p)
		s.cluster.Delete("endpointslices", s.Namespace, s.sliceName(i))
	}
}
