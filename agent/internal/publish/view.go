package publish

import (
	"errors"
	"slices"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// maxUnknownSockets limits the number of distinct unknown.sock paths that the clients of a namespace can specify. All
// unauthenticated clients count as one namespace.
const maxUnknownSockets = 1 << 8

// View returns the resources visible to a new stream's client, and publishes any that are missing.
func (p *Publisher) View(in ads.ClientInfo) (ads.View, error) {
	client, err := resources.ParseClient(in.Node)
	if err != nil {
		return ads.View{}, err
	}
	if client.OnDemand && !in.Delta {
		client.OnDemand = false
		client.Warnings = append(client.Warnings, "on-demand clusters require delta xDS; sending all clusters instead")
	}
	var tls resources.SidecarTLS
	if client.PodUID != "" {
		if !client.OnDemand {
			return ads.View{}, errors.New("mTLS requires on-demand clusters; generate the bootstrap with fingerpost bootstrap")
		}
		if tls, err = p.findTLSPod(&client); err != nil {
			return ads.View{}, err
		}
	}
	for _, w := range client.Warnings {
		p.o.Logger.Warn("client requested an unsupported configuration", "client", in.Node.GetId(), "warning", w)
	}
	client.OnDemandBackends = true
	mode := client.ClusterMode()
	if client.Proxyless && !mode.OnDemand() {
		mode = resources.NoTables
	}
	use, err := p.addNamespace(client.Namespace, mode, in)
	if err != nil {
		return ads.View{}, err
	}
	if client.Proxyless {
		p.update(func() xds.Update { return p.compiler.AddProxylessClient(client.Namespace) })
	}
	v := ads.View{
		Scopes: client.Scopes(), Warnings: client.Warnings,
		Dialer: p.newDialer(client, use),
		// The listeners of an unsupported sidecar request route tables that do not exist.
		KeepsListeners: !client.IsUnsupported(),
		Module:         moduleFor(&client, in.Node),
		Closed:         func() { p.releaseNamespace(use) },
	}
	if client.Proxyless {
		v.Scopes = append(v.Scopes, resources.RefusedListenerScope(client.Namespace))
	}
	if p.compiler.NamesSpans(&client) {
		// The pod is looked up when the first listener is sent, because the store may not have synced yet.
		service := sync.OnceValue(func() string { return p.spanService(&client) })
		v.RewriteListener = func(l *xds.Resource) (*xds.Resource, error) { return client.NameSpans(l, service()) }
	}
	pod := p.o.Store.Pod(client.Namespace, client.Pod)
	switch mode {
	case resources.OnDemand:
		r := &clusterRequests{
			publisher: p, client: client, use: use, changed: make(chan struct{}, 1),
			names: map[string]bool{},
		}
		if in.Proved && pod != nil {
			r.workload = pod.Workload
		}
		p.addRequests(r)
		onClose(&v, r.close)
		v.Demand, v.Resume, v.Changed, v.Current = r, r.resume, r.changed, r.plainScopes
		v.Scopes, v.Fallback = r.withPlaceholders(client, v.Scopes), xds.FallbackScope(client.Namespace, r.socket)
		v.Wanted = func() []ads.InitialCluster { return p.initialClusters(r) }
		if tls.Pod != nil {
			p.addTLS(&v, r, tls, in)
		}
	case resources.AllClusters:
		if pod == nil {
			break
		}
		var scope xds.Scope
		p.update(func() (u xds.Update) {
			scope, u = p.compiler.AddDependencies(p.o.Directory, client.Namespace, pod.Upstreams)
			return u
		})
		if scope != xds.Shared { // the pod declares a dependency
			v.Scopes = append(v.Scopes, scope)
			onClose(&v, func() { p.update(func() xds.Update { return p.compiler.RemoveDependencies(scope) }) })
		}
	}
	if client.HasRuntime() {
		onClose(&v, p.addRuntime(&client))
	}
	return v, nil
}

// moduleFor returns how a client gets the sidecar module, or nil if it gets the published resources. Those for proxyless
// clients need no module. A real Envoy always has a name and a version, so a client that poses as one runs nothing.
func moduleFor(client *resources.Client, node *corev3.Node) *ads.Module {
	name := node.GetUserAgentName()
	isSimulated := (name == "" || name == "envoy") && node.GetUserAgentVersionType() == nil
	if client.Proxyless || isSimulated {
		return nil
	}
	m := &ads.Module{Without: resources.WithoutModule, Unsupported: resources.CheckModuleSupport(node)}
	if m.Unsupported == nil {
		m.Offer, m.Unsupported = resources.ModuleOffer()
	}
	return m
}

// spanService returns the service name of a sidecar's spans: the name of its workload, or of its pod if that is unknown.
func (p *Publisher) spanService(client *resources.Client) string {
	if pod := p.o.Store.Pod(client.Namespace, client.Pod); pod != nil {
		return mtls.WorkloadOf(pod.Workload.Kind, pod.Workload.Name)
	}
	return client.Pod
}

// onClose makes a view call f first when its stream ends.
func onClose(v *ads.View, f func()) {
	closed := v.Closed
	v.Closed = func() {
		f()
		closed()
	}
}

// addRequests registers r, which LearnDependencies reads until it is closed. It sets r's socket to the path that the
// client specified, unless clients have already specified too many.
func (p *Publisher) addRequests(r *clusterRequests) {
	p.mu.Lock()
	defer p.unlock()
	p.requests[r] = struct{}{}
	r.socket = p.o.UnknownSocket
	sockets := p.unknownSockets[r.use.tenant()]
	if sockets == nil {
		sockets = map[string]int{}
		p.unknownSockets[r.use.tenant()] = sockets
	}
	if s := r.client.UnknownSocket; s != "" && (sockets[s] > 0 || len(sockets) < maxUnknownSockets) {
		r.socket = s
	}
	sockets[r.socket]++
	r.set = p.addNameSetLocked(r.use, r)
}

func (p *Publisher) removeRequestsLocked(r *clusterRequests) {
	delete(p.requests, r)
	sockets := p.unknownSockets[r.use.tenant()]
	sockets[r.socket]--
	if sockets[r.socket] == 0 {
		delete(sockets, r.socket)
	}
	if len(sockets) == 0 {
		delete(p.unknownSockets, r.use.tenant())
	}
}

// The reasons for preloading a cluster.
const (
	originDeclared = "declared"
	originLearned  = "learned"
)

// initialClusters returns the clusters to preload in a client: all that its pod declares, and those that its workload
// has called before and that are still served.
func (p *Publisher) initialClusters(r *clusterRequests) []ads.InitialCluster {
	var list []ads.InitialCluster
	namespace := r.client.Namespace
	add := func(name, origin string) {
		if !slices.ContainsFunc(list, func(c ads.InitialCluster) bool { return c.Cluster == name }) {
			list = append(list, ads.InitialCluster{Cluster: name, Origin: origin})
		}
	}
	if pod := p.o.Store.Pod(namespace, r.client.Pod); pod != nil {
		for _, d := range pod.Upstreams {
			names, _ := p.compiler.DependencyClusters(p.o.Directory, namespace, d)
			for _, name := range names {
				add(name, originDeclared)
			}
		}
	}
	for _, name := range p.declaredUpstreams(r.client) {
		add(name, originDeclared)
	}
	for _, d := range p.o.Dependencies.Of(r.workload, time.Now()) {
		if p.compiler.IsClusterServed(p.o.Directory, namespace, d.Cluster) {
			add(d.Cluster, originLearned)
		}
	}
	return list
}

// Resolver binds a compiler to its directory, for use by the unknown.sock server.
type Resolver struct {
	*resources.Compiler
	Directory *nodecache.Directory
}

// Resolve is [resources.Compiler.Resolve] with the directory.
func (r Resolver) Resolve(namespace, authority, service string) resources.Resolution {
	return r.Compiler.Resolve(r.Directory, namespace, authority, service)
}
