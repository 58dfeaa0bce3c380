package kube

import (
	"cmp"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// fileState is the cluster state described by the files.
type fileState struct {
	pods       map[nodecache.Name]*podrecord.Pod
	services   map[nodecache.Name]*nodecache.KubeService
	slices     map[nodecache.Name]*nodecache.EndpointSlice
	gateway    map[gatewayKey]*gateway.Object
	policies   []*authz.Policy
	namespaces map[string]podrecord.Namespace
	nodes      map[string]podrecord.Topology
	ignored    map[string]int // objects of other kinds, by kind
	isDump     bool           // an ignored object has a UID, so the files came from a cluster
	problems   []string       // settings that have no effect; see filecheck.go

	positions map[nodecache.Name]string // where each pod is defined
	podUIDs   map[string]nodecache.Name
	routeUIDs map[string]gatewayKey
}

// gatewayKey identifies a Gateway API object.
type gatewayKey struct {
	kind string
	nodecache.Name
}

func newFileState() *fileState {
	return &fileState{
		pods:       map[nodecache.Name]*podrecord.Pod{},
		services:   map[nodecache.Name]*nodecache.KubeService{},
		slices:     map[nodecache.Name]*nodecache.EndpointSlice{},
		gateway:    map[gatewayKey]*gateway.Object{},
		namespaces: map[string]podrecord.Namespace{},
		nodes:      map[string]podrecord.Topology{},
		ignored:    map[string]int{},
		positions:  map[nodecache.Name]string{},
		podUIDs:    map[string]nodecache.Name{},
		routeUIDs:  map[string]gatewayKey{},
	}
}

// add adds an object. For duplicate Services or EndpointSlices, the last one wins. The state must not be used after an
// error.
func (s *fileState) add(o *manifest.Object) error {
	if err := s.check(o); err != nil {
		return err
	}
	if o.Group() == gateway.Group {
		if _, version, _ := strings.Cut(o.APIVersion, "/"); gateway.Reads(o.Kind, version) {
			return s.addGatewayObject(o)
		}
	}
	switch o.Kind + "." + o.Group() {
	case "Pod.":
		return s.addPod(o)
	case "Namespace.":
		ns := &corev1.Namespace{}
		err := s.decodeObject(o, ns)
		before, now := s.namespaces[ns.Name], podrecord.ConvertNamespace(ns)
		s.namespaces[ns.Name] = podrecord.Namespace{
			CollectOff: before.CollectOff || now.CollectOff,
			Strict:     before.Strict || now.Strict,
			TLS:        cmp.Or(now.TLS, before.TLS),
			Inject:     cmp.Or(now.Inject, before.Inject),
			Ignored:    cmp.Or(now.Ignored, before.Ignored),
		}
		return err
	case authz.Kind + "." + authz.Group:
		p, err := authz.Decode(o.JSON)
		if err == nil && p.Name == "" {
			err = fmt.Errorf("%s has no metadata.name", o.Kind)
		}
		s.policies = append(s.policies, p)
		return err
	case "Node.":
		node := &metav1.PartialObjectMetadata{}
		err := s.decodeObject(o, node)
		s.nodes[node.Name] = podrecord.TopologyOf(node.Labels)
		return err
	case "Service.":
		svc := &corev1.Service{}
		err := s.decodeObject(o, svc)
		s.services[nodecache.Name{Namespace: svc.Namespace, Name: svc.Name}] = podrecord.ConvertService(svc)
		return err
	case "EndpointSlice.discovery.k8s.io":
		slice := &discoveryv1.EndpointSlice{}
		err := s.decodeObject(o, slice)
		s.slices[nodecache.Name{Namespace: slice.Namespace, Name: slice.Name}] = podrecord.ConvertEndpointSlice(slice)
		return err
	}
	s.ignored[strings.TrimSuffix(o.Kind+"."+o.Group(), ".")]++
	s.isDump = s.isDump || o.UID != ""
	return nil
}

// decodeObject decodes the object, and sets the default namespace.
func (s *fileState) decodeObject(o *manifest.Object, into metav1.Object) error {
	if err := s.unmarshal(o, into); err != nil {
		return fmt.Errorf("invalid %s: %s", o.Kind, manifest.OneLine(err))
	}
	if into.GetName() == "" {
		return fmt.Errorf("%s has no metadata.name", o.Kind)
	}
	if into.GetNamespace() == "" {
		into.SetNamespace(metav1.NamespaceDefault)
	}
	return nil
}

func (s *fileState) addPod(o *manifest.Object) error {
	pod := &corev1.Pod{}
	if err := s.decodeObject(o, pod); err != nil {
		return err
	}
	r := podrecord.Convert(pod)
	name := r.Key()
	if r.UID == "" {
		return fmt.Errorf("%s %s has no metadata.uid", o.Kind, name)
	}
	if first, known := s.positions[name]; known {
		return fmt.Errorf("duplicate %s %s, first defined in %s", o.Kind, name, first)
	}
	if first, known := s.podUIDs[r.UID]; known {
		return fmt.Errorf("%s %s has the same metadata.uid as Pod %s", o.Kind, name, first)
	}
	s.pods[name], s.podUIDs[r.UID], s.positions[name] = r, name, o.File+": "+o.Place()
	return nil
}

// addGatewayObject adds a Gateway API object even if its spec is invalid. The table then ignores the object, as it
// would for the API server, so that a bad route does not block pod updates.
func (s *fileState) addGatewayObject(o *manifest.Object) error {
	decoded, err := gateway.Decode(o.Kind, o.JSON)
	if err != nil {
		return err
	}
	if decoded.Name.Name == "" {
		return fmt.Errorf("%s has no metadata.name", o.Kind)
	}
	key := gatewayKey{o.Kind, decoded.Name}
	if first, known := s.routeUIDs[decoded.UID]; known && first != key {
		return fmt.Errorf("%s %s has the same metadata.uid as %s %s", o.Kind, key, first.kind, first)
	}
	s.gateway[key], s.routeUIDs[decoded.UID] = decoded, key
	return nil
}

// applyNodeLabels copies each node's topology labels to its pods.
func (s *fileState) applyNodeLabels() {
	for _, r := range s.pods {
		if node := s.nodes[r.Node]; node.Zone != "" {
			r.SetNode(node)
		}
	}
}

// workloadKinds are the kinds whose controllers create pods.
var workloadKinds = []string{"Deployment.apps", "StatefulSet.apps", "DaemonSet.apps", "ReplicaSet.apps", "Job.batch", "CronJob.batch"}

// warning returns a single-line explanation if the files contain no pods, and "" otherwise.
func (s *fileState) warning() string {
	if len(s.pods) > 0 {
		return ""
	}
	var found []string
	for _, kind := range workloadKinds {
		name, _, _ := strings.Cut(kind, ".")
		switch n := s.ignored[kind]; {
		case n == 1:
			found = append(found, "1 "+name)
		case n > 1:
			found = append(found, fmt.Sprintf("%d %ss", n, name))
		}
	}
	text := "no pods"
	if len(found) > 0 {
		text = strings.Join(found, ", ") + " but no pods"
		if !s.isDump {
			text += ": the files look like manifests, not a cluster dump"
		}
	}
	return text + "; create a dump with kubectl get pods,services,endpointslices -A -o yaml"
}
