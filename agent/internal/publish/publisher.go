// Package publish carries changes of the directory through the compiler to the ADS
// server, and has the compiler make what clients ask for by name.
//
//	Directory ──changed owners, Services──▶ Publisher ──▶ Compiler ──xds.Update──▶ ads.Server
//	                     subscribed names ──▶     ▲                                    │
//	                                              └──────── ads.View of a stream ◀─────┘
//
// One lock, Publisher.mu, is held from compiling to publishing, so that the server gets
// updates in the order in which they were made. The locks of the store, the directory,
// the compiler, the server and the scheduler are taken under it, one after the other.
package publish

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/certificates"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/resources/transcode"
)

// Options configures a [Publisher]. All fields are needed, unless they say otherwise.
type Options struct {
	Directory    *nodecache.Directory
	Store        *kube.Store
	Server       *ads.Server
	Scheduler    *schedule.Scheduler // of the linking of descriptors
	Dependencies *learn.Dependencies
	// UnknownSocket is the path of the socket for calls without a cluster, for clients
	// that do not say where they have it.
	UnknownSocket string
	// IsCurrent reports whether the directory has what happened in the cluster until now. Nil: it
	// has.
	IsCurrent func() bool
	// IsSynced reports whether the store has all pods and namespaces. It and Certificates are needed for sidecars with TLS alone.
	IsSynced     func() bool
	Certificates *certificates.Issuer
	Strict       StrictMode // needed only for sidecars with TLS
	Logger       *slog.Logger
	Metrics      prometheus.Registerer
}

// Publisher publishes what the directory holds. All methods are safe for concurrent use.
type Publisher struct {
	o        Options
	node     string
	compiler *resources.Compiler

	invalidResources   prometheus.Counter
	refusedDescriptors prometheus.Counter
	routeExchanges     prometheus.Counter

	// mu guards what follows, and the requests of all streams.
	mu            sync.Mutex
	subscription  *nodecache.Subscription
	placeRevision uint64          // of the store, when the compiler last heard where the node is
	linkJobs      []*schedule.Job // of descriptors that are not linked yet
	pendingLogs   []func()        // written by unlock
	// unknownSockets are the paths of unknown.sock that clients have named.
	unknownSockets map[string]struct{}
	requests       map[*clusterRequests]struct{} // of the open streams with clusters on demand
	sidecars       map[string]int                // open streams of clients that ask for runtime values, by pod
	taps           map[string]bool               // pods whose sidecar sends all of its calls
	tlsStreams     map[xds.Scope]*tlsStream
	admitted       map[string]struct{} // UIDs of pods; see admitLocked
}

// New returns a publisher with a compiler of its own, and publishes what every client has.
func New(o Options, c resources.Options) (*Publisher, error) {
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		o.Metrics.MustRegister(c)
		return c
	}
	p := &Publisher{
		o: o, node: c.Here, unknownSockets: map[string]struct{}{}, requests: map[*clusterRequests]struct{}{},
		sidecars: map[string]int{}, taps: map[string]bool{}, tlsStreams: map[xds.Scope]*tlsStream{},
		admitted: map[string]struct{}{},
	}
	if o.IsCurrent == nil {
		p.o.IsCurrent = func() bool { return true }
	}
	c.Report = p.reportInvalid
	var err error
	if p.compiler, err = resources.New(c); err != nil {
		return nil, err
	}
	p.invalidResources = counter("fingerpost_invalid_resources_total", "Resources that were left out, since they break their own rules.")
	p.refusedDescriptors = counter("fingerpost_transcode_refused_total", "Programs whose descriptors cannot be used for transcoding from JSON.")
	p.routeExchanges = counter("fingerpost_on_demand_exchanged_total", "Streams whose client called so many unknown names that it asks for no further one.")
	p.subscription = o.Directory.SubscribeServices()
	p.update(func() xds.Update { return p.compiler.Initial() })
	return p, nil
}

// Compiler returns the compiler, for reading.
func (p *Publisher) Compiler() *resources.Compiler { return p.compiler }

// Run publishes until ctx ends. It begins once the source has synced: the server answers
// no client before, and it is cheaper to compile an owner once than with each of its pods.
func (p *Publisher) Run(ctx context.Context, synced <-chan struct{}) {
	defer p.subscription.Close()
	select {
	case <-synced:
	case <-ctx.Done():
		return
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-p.subscription.Changed():
			p.PublishChanges()
		case now := <-tick.C:
			isCurrent := p.o.IsCurrent()
			p.update(func() xds.Update { return p.compiler.PublishUnready(now, isCurrent) })
			if p.o.Certificates != nil {
				since := p.o.Certificates.UncertifiedSince()
				p.update(func() xds.Update { return p.compiler.SetUncertifiedSince(p.o.Directory, since) })
			}
		case <-ctx.Done():
			return
		}
	}
}

// PublishChanges publishes every change that the directory has seen so far.
func (p *Publisher) PublishChanges() {
	p.mu.Lock()
	defer p.unlock()
	dir := p.o.Directory
	owners, services, revision := p.subscription.Poll(), p.subscription.PollServices(), p.o.Store.PlaceRevision()
	if revision != p.placeRevision || len(owners) > 0 || len(services) > 0 {
		p.placeRevision = revision
		p.publishLocked(p.compiler.Relocate(dir, p.o.Store.Place()))
	}
	if len(owners) > 0 {
		p.publishLocked(p.compiler.Apply(dir, owners))
	}
	// Also without a changed Service: a client may have asked for a pod's address.
	p.publishLocked(p.compiler.ApplyServices(dir, services))
	p.linkJobs = slices.DeleteFunc(p.linkJobs, func(j *schedule.Job) bool { return notify.IsClosed(j.Done()) })
	for _, port := range p.compiler.UnlinkedDescriptors() {
		p.linkJobs = append(p.linkJobs, p.o.Scheduler.Submit(schedule.Transcode, schedule.Normal, "", func(context.Context) { p.linkDescriptors(port) }))
	}
}

// linkDescriptors prepares the descriptors of a port for transcoding from JSON, and
// publishes the routes that this changes.
func (p *Publisher) linkDescriptors(port *nodecache.PortInfo) {
	set, err := transcode.Link(port)
	services := make([]string, len(port.Services))
	for i, s := range port.Services {
		services[i] = s.Name
	}
	log := p.o.Logger.With("services", services)
	if err != nil {
		p.refusedDescriptors.Inc()
		log.Warn("calls of a program are not transcoded from JSON", "error", err)
	} else if len(set.Dropped) > 0 {
		log.Warn("methods are not transcoded from JSON", "methods", set.Dropped)
	}
	p.update(func() xds.Update { return p.compiler.ApplyDescriptors(p.o.Directory, port, set, err) })
}

// WaitForDescriptors returns when all descriptors that were to be linked are published,
// or when ctx ends.
func (p *Publisher) WaitForDescriptors(ctx context.Context) {
	p.mu.Lock()
	jobs := slices.Clone(p.linkJobs)
	p.unlock()
	for _, j := range jobs {
		select {
		case <-j.Done():
		case <-ctx.Done():
			return
		}
	}
}

// MarkSynced publishes that the directory holds everything that happened before the
// agent started: from then on a name that is absent does not exist.
func (p *Publisher) MarkSynced() { p.update(p.compiler.MarkSynced) }

// LearnDependencies notes which clusters workloads use now, and forgets those that they
// have not used for long.
func (p *Publisher) LearnDependencies(now time.Time) {
	p.mu.Lock()
	defer p.unlock()
	for r := range p.requests {
		r.learnLocked(slices.Collect(maps.Keys(r.names)), now)
	}
	p.o.Dependencies.Expire(now)
}

// PublishDestinations publishes the clusters of redirected calls, after the addresses of
// destinations have changed.
func (p *Publisher) PublishDestinations() {
	p.update(func() xds.Update { return p.compiler.RefreshRedirectedClusters(p.o.Directory) })
}

// SetRedirectListeners lets sidecars listen for connections that are redirected to
// addresses of the series, or, with 0, no longer.
func (p *Publisher) SetRedirectListeners(series uint32) { p.setRedirectListeners(series, xds.Complete) }

// DrainRedirectListeners is SetRedirectListeners for a series that replaces one whose numbers this agent cannot read.
// Until SetRedirectListeners is called, sidecars keep the clusters and routes that their old connections use.
func (p *Publisher) DrainRedirectListeners(series uint32) { p.setRedirectListeners(series, xds.Failed) }

func (p *Publisher) setRedirectListeners(series uint32, completeness xds.Completeness) {
	p.update(func() xds.Update {
		var listeners []*xds.Resource
		var err error
		if series != 0 {
			if listeners, err = p.compiler.RedirectListeners(series); err != nil {
				p.logAfterUnlockLocked(func() { p.o.Logger.Error("sidecars do not listen for redirected connections", "error", err) })
			}
		}
		u := p.compiler.RefreshRedirectedClusters(p.o.Directory)
		u.Evidence = redirectCompleteness(completeness)
		u.Set = append(u.Set, listeners...)
		if series == 0 {
			u.Remove = append(u.Remove, resources.RedirectListenerIDs()...)
		}
		return u
	})
}

// KeepRedirectListeners has clients keep the redirect listeners that they bring, until
// SetRedirectListeners decides on them.
func (p *Publisher) KeepRedirectListeners() {
	p.update(func() xds.Update { return xds.Update{Evidence: redirectCompleteness(xds.Failed)} })
}

func redirectCompleteness(c xds.Completeness) map[xds.Scope]xds.Completeness {
	all := map[xds.Scope]xds.Completeness{}
	for _, scope := range resources.RedirectScopes() {
		all[scope] = c
	}
	return all
}

// reportInvalid hears of a resource that is left out, since it breaks its own rules. The
// compiler calls it under mu.
func (p *Publisher) reportInvalid(id xds.ID, err error) {
	p.invalidResources.Inc()
	p.logAfterUnlockLocked(func() {
		p.o.Logger.Error("resource is left out", "type", id.Type.String(), "name", id.Name, "error", err)
	})
}

// update publishes what the function compiles. The function is called under mu.
func (p *Publisher) update(compile func() xds.Update) {
	p.mu.Lock()
	defer p.unlock()
	p.publishLocked(compile())
}

func (p *Publisher) publishLocked(u xds.Update) {
	if injectFault != nil {
		u = injectFault(p, u)
	}
	p.o.Server.Publish(u)
}

// logAfterUnlockLocked keeps a log line until mu is free.
func (p *Publisher) logAfterUnlockLocked(log func()) { p.pendingLogs = append(p.pendingLogs, log) }

// unlock releases mu, and then writes the log lines that came up meanwhile.
func (p *Publisher) unlock() {
	logs := p.pendingLogs
	p.pendingLogs = nil
	p.mu.Unlock()
	for _, log := range logs {
		log()
	}
}
