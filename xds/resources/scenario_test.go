package resources_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unique"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes/transcode"
)

// scenario is the first document of a file in testdata/scenarios. The other documents are Kubernetes manifests. The
// agent runs on node n1, and the clients are in namespace shop.
type scenario struct {
	Include []string // further manifests, from testdata/manifests
	Options resources.Options
	Clients []clientKind
	// Pod is the clients' pod, for its declared dependencies and its inbound mTLS resources.
	Pod string
	// Listeners adds the sidecars' listeners to the output.
	Listeners bool

	Clusters  []string                      // that on-demand sidecars request
	Targets   []string                      // that proxyless clients dial
	Redirects map[netip.Addr]netip.AddrPort // destinations by redirect address

	// Reflection has the FileDescriptorProto that a pod returns on port 50051, by pod name.
	Reflection       map[string]json.RawMessage
	LostNodes        []string
	UncertifiedSince time.Time
	SpillOver        bool // in the pools of Adjustments
	// Adjustments has the load balancer's findings, by cluster and pod name.
	Adjustments map[string]map[string]resources.Adjustment

	manifests []byte
}

const scenarioNamespace = "shop"

func readScenario(t testing.TB, name string) *scenario {
	t.Helper()
	read := func(dir, name string) []byte {
		text, err := os.ReadFile(filepath.Join("testdata", dir, name+".yaml"))
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	separator := []byte("\n---\n")
	head, manifests, _ := bytes.Cut(read("scenarios", name), separator)
	s := &scenario{manifests: manifests}
	if err := yaml.UnmarshalStrict(head, s); err != nil {
		t.Fatal(err)
	}
	for _, name := range s.Include {
		s.manifests = slices.Concat(read("manifests", name), separator, s.manifests)
	}
	s.useRedirects()
	return s
}

// useRedirects completes the options with the node and its redirect addresses.
func (s *scenario) useRedirects() {
	s.Options.Here = "n1"
	s.Options.Destination = func(number netip.Addr) (netip.AddrPort, bool) {
		to, ok := s.Redirects[number]
		return to, ok
	}
	s.Options.Number = func(to netip.AddrPort) (netip.Addr, bool) {
		for number, destination := range s.Redirects {
			if destination == to {
				return number, true
			}
		}
		return netip.Addr{}, false
	}
}

// scenarioRun feeds a scenario to a compiler, as the agent does.
type scenarioRun struct {
	*scenario
	*mesh
	store  *kube.Store
	scopes map[clientKind][]xds.Scope
}

func (s *scenario) start(t testing.TB) *scenarioRun {
	dir := nodecache.New(nodecache.Options{})
	r := &scenarioRun{
		scenario: s,
		mesh:     &mesh{world: newWorldOf(t, s.Options), dir: dir, sub: dir.SubscribeServices()},
		store:    kube.NewStore(dir, slog.New(slog.DiscardHandler)),
		scopes:   map[clientKind][]xds.Scope{},
	}
	r.store.SetLocalNode(s.Options.Here)
	r.publishListeners()
	return r
}

// load compiles the manifests, which it reads with the agent's file source.
func (r *scenarioRun) load() {
	file := filepath.Join(r.t.TempDir(), "cluster.yaml")
	if err := os.WriteFile(file, r.manifests, 0o600); err != nil {
		r.t.Fatal(err)
	}
	once, cancel := context.WithCancel(r.t.Context())
	cancel()
	if err := kube.NewFile(file, r.store, nil).Run(once); err != nil {
		r.t.Fatal(err)
	}
	for pod, descriptor := range r.Reflection {
		r.collect(r.store.Pod(scenarioNamespace, pod).Owner, reflectedPort(r.t, descriptor))
	}
	states := map[string]nodecache.NodeState{}
	for _, node := range r.LostNodes {
		states[node] = nodecache.NodeLost
	}
	r.dir.SetNodeStates(states)
	r.compile()
	r.publish(r.c.SetHeadless(r.dir, numberedMembers(r.dir, r.Options.Number)))
	r.linkDescriptors(transcode.Link)
	r.publish(r.c.MarkSynced())
}

func reflectedPort(t testing.TB, descriptor []byte) nodecache.PortInfo {
	file := &descriptorpb.FileDescriptorProto{}
	if err := protojson.Unmarshal(descriptor, file); err != nil {
		t.Fatal(err)
	}
	raw, err := proto.Marshal(file)
	if err != nil {
		t.Fatal(err)
	}
	port := serves(50051, file.GetPackage()+"."+file.GetService()[0].GetName())
	port.Hash, port.Linkable, port.Files = file.GetName(), true, []unique.Handle[string]{unique.Make(string(raw))}
	return port
}

// adjust passes the inputs that are not in the directory to the compiler.
func (r *scenarioRun) adjust() {
	r.publish(r.c.Relocate(r.dir, r.store.Place()))
	r.publish(r.c.SetUncertifiedSince(r.dir, r.UncertifiedSince))
	for cluster, byPod := range r.Adjustments {
		pool, _ := r.c.PoolOf(r.dir, scenarioNamespace, cluster)
		var adjustments []resources.Adjustment
		for _, member := range slices.Concat(r.c.PoolMembers(r.dir, pool)...) {
			if a, ok := byPod[member.Pod.Name]; ok {
				a.Member = member
				adjustments = append(adjustments, a)
			}
		}
		if len(adjustments) != len(byPod) {
			r.t.Fatalf("the pool of %s has %d of the %d adjusted pods", cluster, len(adjustments), len(byPod))
		}
		s := steering(adjustments...)
		s.SpillOver = r.SpillOver
		r.publish(r.c.SetSteering(r.dir, pool, s))
	}
}

// numberedMembers returns the headless Services that have opted in, with the members that have a redirect address.
func numberedMembers(dir *nodecache.Directory, number func(netip.AddrPort) (netip.Addr, bool)) map[nodecache.Name]*redirection.Headless {
	destinations := resources.NewDestinations(dir)
	destinations.Apply(nil, dir.ServiceNames())
	numbered := map[nodecache.Name]*redirection.Headless{}
	for name, h := range destinations.Headless() {
		var members []redirection.Member
		for _, m := range h.Members {
			var ok bool
			if m.Number, ok = number(m.Addr); ok {
				members = append(members, m)
			}
		}
		if len(members) > 0 {
			numbered[name] = &redirection.Headless{IsBalanced: true, Members: members}
		}
	}
	return numbered
}

// connect adds the clients and their subscriptions.
func (r *scenarioRun) connect() {
	const ns = scenarioNamespace
	for _, kind := range r.Clients {
		client, tlsMode := kind.parse(r.t, ns)
		mode, scopes := client.ClusterMode(), client.Scopes()
		if strings.Contains(string(kind), "limited") {
			mode, scopes = resources.OnDemandLimited, client.LimitedScopes()
		}
		u, err := r.c.AddNamespace(ns, mode)
		if err != nil {
			r.t.Fatal(err)
		}
		u.Set = slices.DeleteFunc(u.Set, func(table *xds.Resource) bool { return r.published[table.ID] == table })
		r.publish(u)
		switch {
		case client.Proxyless:
			r.publish(r.c.AddProxylessClient(ns))
			r.publish(r.c.AddProxylessNames(r.dir, ns, xds.Listener, r.Targets))
			r.publish(r.c.AddProxylessNames(r.dir, ns, xds.Cluster, slices.DeleteFunc(r.dialedClusters(client),
				func(name string) bool { return !resources.IsProxylessName(xds.Cluster, name) })))
		case mode.OnDemand():
			u, _ := r.c.RequestClusters(r.dir, ns, unknownSocket, r.Clusters, len(r.Clusters))
			r.publish(u)
			if client.CallsHeadless = r.c.CallsHeadless(ns, r.Clusters); client.CallsHeadless {
				scopes = client.Scopes()
			}
			hiding := append(client.ReentryScopes(), xds.UnreadyScope(ns, unknownSocket))
			scopes = slices.Concat(hiding, scopes, []xds.Scope{xds.FallbackScope(ns, unknownSocket)})
		case mode == resources.AllClusters:
			r.publish(r.c.AuthorityClusters(r.dir, ns))
			if pod := r.store.Pod(ns, r.Pod); pod != nil {
				scope, u := r.c.AddDependencies(r.dir, ns, pod.Upstreams)
				r.publish(u)
				scopes = append(scopes, scope)
			}
		}
		if tlsMode != "" {
			scopes, u = r.c.AddTLS(r.dir, ns, unknownSocket, scopes, tlsMode)
			r.publish(u)
		}
		r.scopes[kind] = scopes
	}
}

// dialedClusters returns the clusters that the listeners of a proxyless client route calls to.
func (r *scenarioRun) dialedClusters(client resources.Client) (names []string) {
	for _, l := range r.visibleTo(client, client.Scopes()) {
		if l.Type != xds.Listener || !slices.Contains(r.Targets, l.Name) {
			continue
		}
		m := &hcmv3.HttpConnectionManager{}
		if err := decode(r.t, l, &listenerv3.Listener{}).GetApiListener().GetApiListener().UnmarshalTo(m); err != nil {
			r.t.Fatal(err)
		}
		for _, route := range m.GetRouteConfig().GetVirtualHosts()[0].GetRoutes() {
			names = append(append(names, route.GetRoute().GetCluster()), envoy.APIClusters(route)...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// received returns the resources that a connected client subscribes to.
func (r *scenarioRun) received(kind clientKind) []*xds.Resource {
	client, tlsMode := kind.parse(r.t, scenarioNamespace)
	all, subscribed := r.visibleTo(client, r.scopes[kind]), r.Clusters
	if client.Proxyless {
		subscribed = append(r.dialedClusters(client), r.Targets...)
	}
	if pod := r.store.Pod(scenarioNamespace, r.Pod); pod != nil && tlsMode != "" {
		rules, _ := r.store.Policies().For(&pod.Pod)
		own := resources.SidecarTLS{Pod: &pod.Pod, Rules: rules, TunnelPorts: resources.TunnelPorts(r.dir, pod.UID)}
		all = append(all, privateResources(r.t, client, own)...)
	}
	return slices.DeleteFunc(all, func(resource *xds.Resource) bool {
		if client.Proxyless || client.OnDemand && resource.Scope.OnDemand() {
			return !slices.Contains(subscribed, resource.Name)
		}
		return resource.Type == xds.Listener && !r.Listeners
	})
}
