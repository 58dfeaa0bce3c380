// Package publish passes directory changes through the compiler to the ADS server, and compiles the resources that
// clients request by name.
//
//	Directory ──changed owners, Services──▶ Publisher ──▶ Compiler ──xds.Update──▶ ads.Server
//	                     subscribed names ──▶     ▲                                    │
//	                                              └──────── ads.View of a stream ◀─────┘
//
// Publisher.mu is held from compiling to publishing, so the server receives updates in the order in which they were
// compiled. The locks of the store, directory, compiler, server and scheduler are acquired under it, one at a time.
package publish

import (
	"cmp"
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/certificates"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes/transcode"
)

// Options configures a [Publisher]. All fields are required unless noted.
type Options struct {
	Directory    *nodecache.Directory
	Store        *kube.Store
	Server       *ads.Server
	Scheduler    *schedule.Scheduler // runs descriptor linking
	Dependencies *learn.Dependencies
	// UnknownSocket is the path of the socket for calls without a cluster. It applies to clients that do not specify
	// their own.
	UnknownSocket string
	// Stages defaults to [syncstate.Complete].
	Stages       *syncstate.Stages
	Certificates *certificates.Issuer // only required for sidecars with mTLS
	Strict       StrictMode           // only required for sidecars with mTLS
	Logger       *slog.Logger
	Metrics      prometheus.Registerer

	// Only set by tests.
	injectFault    fault
	requestedLimit int
}

// fault modifies an update before it is published. It is called with Publisher.mu held.
type fault func(*Publisher, xds.Update) xds.Update

// Publisher publishes the directory's contents as xDS resources. All methods are safe for concurrent use.
type Publisher struct {
	o              Options
	node           string
	requestedLimit int // the size of [budget.Requested]
	claimedLimit   int // the size of [budget.Claimed]
	compiler       *resources.Compiler
	destination    func(netip.Addr) (netip.AddrPort, bool) // may be nil

	invalidResources   prometheus.Counter
	refusedDescriptors prometheus.Counter
	routeExchanges     prometheus.Counter
	refusedNames       prometheus.Counter

	callersChanged notify.Signal // see TLSCallersChanged
	wasFresh       atomic.Bool   // IsFresh at the last tick, because it must not be called with mu held

	// mu guards the fields below and the requests of all streams.
	mu            sync.Mutex
	subscription  *nodecache.Subscription
	placeRevision uint64          // the store's PlaceRevision when the compiler was last told the node's location
	linkJobs      []*schedule.Job // pending descriptor linking
	pendingLogs   []func()        // written by unlock
	// unknownSockets has the number of streams for each path of unknown.sock, by [namespaceUse.tenant].
	unknownSockets map[string]map[string]int
	references     map[string]int               // the sum of namespaceUse.names, by namespace
	claimed        map[string]int               // see admitClaimLocked
	refused        map[budget.Refusal]time.Time // when clients were last refused
	refusalBytes   map[requester]int            // the sum of namespaceUse.refusalBytes
	explanations   map[xds.ID]*explanation      // the placeholders of refused names
	swept          map[requester]bool           // makeRoomLocked has found nothing to release since the last tick
	uses           map[*namespaceUse]struct{}   // one per open stream
	released       map[string]time.Time         // when a stream last ended, by namespace
	needsUpstreams bool                         // for all requests; see preloadUpstreams
	pacer          pacer
	requests       map[*clusterRequests]struct{} // one per open stream with on-demand clusters
	sidecars       map[string]int                // number of open streams that use runtime values, by pod
	taps           map[string]bool               // pods whose sidecars report every call
	sampling       map[string]sampling           // by pod
	steering       steering
	tlsStreams     map[xds.Scope]*tlsStream
	admitted       map[string]uint64 // network namespaces, by pod UID; see admitLocked
}

// New returns a publisher with its own compiler, and publishes the resources shared by all clients.
func New(o Options, c resources.Options) (*Publisher, error) {
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
		o.Metrics.MustRegister(c)
		return c
	}
	scale := budget.ProcessScale(c.BudgetFactor)
	p := &Publisher{
		o: o, node: c.Here, unknownSockets: map[string]map[string]int{}, requests: map[*clusterRequests]struct{}{},
		sidecars: map[string]int{}, taps: map[string]bool{}, tlsStreams: map[xds.Scope]*tlsStream{},
		admitted: map[string]uint64{}, sampling: map[string]sampling{},
		steering: newSteering(), uses: map[*namespaceUse]struct{}{}, released: map[string]time.Time{},
		destination: c.Destination, references: map[string]int{}, claimed: map[string]int{},
		requestedLimit: cmp.Or(o.requestedLimit, scale.Of(budget.Requested)), claimedLimit: scale.Of(budget.Claimed),
		refused: map[budget.Refusal]time.Time{}, refusalBytes: map[requester]int{},
		explanations: map[xds.ID]*explanation{}, swept: map[requester]bool{},
	}
	if o.Stages == nil {
		p.o.Stages = syncstate.Complete(o.Store)
	}
	if o.injectFault == nil {
		p.o.injectFault = faultFromEnvironment()
	}
	p.pacer = newPacer(func(due func() xds.Update) {
		p.mu.Lock()
		defer p.unlock()
		p.o.Server.Publish(due())
	})
	c.MaxRequestedBytes = p.maxRequestedBytes()
	c.Report, c.TablePacer = p.reportInvalid, tablePacer{}
	loads := &loadPacer{pauses: map[string]*loadPause{}, resume: func() { p.update(p.compiler.ResumeLoads) }}
	c.PaceLoad = loads.pace
	var err error
	if p.compiler, err = resources.New(c); err != nil {
		return nil, err
	}
	p.invalidResources = counter("fingerpost_invalid_resources_total", "Number of xDS resources that were dropped because they failed validation.")
	p.refusedDescriptors = counter("fingerpost_transcode_refused_total", "Number of descriptor sets that cannot be used for JSON transcoding.")
	p.routeExchanges = counter("fingerpost_on_demand_exchanged_total", "Number of streams whose client called so many unknown names that its on-demand requests were disabled.")
	p.refusedNames = counter("fingerpost_refused_names_total", "Number of clusters and listeners that a client did not get, because its namespace had reached a limit.")
	p.subscription = o.Directory.SubscribeServices()
	p.update(func() xds.Update { return p.compiler.Initial() })
	return p, nil
}

// Compiler returns the compiler, for read-only use.
func (p *Publisher) Compiler() *resources.Compiler { return p.compiler }

// IsFresh is [syncstate.Stages.IsFresh].
func (p *Publisher) IsFresh() bool { return p.o.Stages.IsFresh() }

// Run publishes changes until ctx is canceled. It waits for the source to sync first: no clients are served before
// then, and compiling an owner once is cheaper than recompiling it for each pod.
func (p *Publisher) Run(ctx context.Context, listed syncstate.Stage) {
	defer p.subscription.Close()
	select {
	case <-listed:
	case <-ctx.Done():
		return
	}
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	sweep := time.Tick(sweepInterval)
	var split []netip.AddrPort
	for {
		select {
		case <-p.subscription.Changed():
			p.PublishChanges()
		case <-sweep:
			p.o.Server.Sweep()
		case now := <-tick.C:
			p.PublishChanges() // those that the tablePacer has postponed
			split = p.preloadSuccessors(split)
			p.preloadUpstreams()
			p.pruneNamespaces(now)
			p.rechargeNames()
			p.retryRefusedNames(now)
			p.expireSteering(now)
			isFresh := p.o.Stages.IsFresh()
			p.wasFresh.Store(isFresh)
			if isFresh {
				p.expireClusters(now)
			}
			p.update(func() xds.Update { return p.compiler.PublishUnready(now, isFresh) })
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
		p.wakeTLSLocked(owners)
	}
	// Run even if no Service changed, because a client may have requested a pod's address.
	p.publishLocked(p.compiler.ApplyServices(dir, services))
	if len(services) > 0 {
		p.markUpstreamsLocked(services)
	}
	p.linkJobs = slices.DeleteFunc(p.linkJobs, func(j *schedule.Job) bool { return notify.IsClosed(j.Done()) })
	for _, port := range p.compiler.UnlinkedDescriptors() {
		p.linkJobs = append(p.linkJobs, p.o.Scheduler.Submit(schedule.Transcode, schedule.Normal, "", func(context.Context) { p.linkDescriptors(port) }))
	}
}

// linkDescriptors prepares a port's descriptors for JSON transcoding, and publishes the affected routes.
func (p *Publisher) linkDescriptors(port *nodecache.PortInfo) {
	set, err := transcode.Link(port)
	services := make([]string, len(port.Services))
	for i, s := range port.Services {
		services[i] = s.Name
	}
	log := p.o.Logger.With("services", services)
	if err != nil {
		p.refusedDescriptors.Inc()
		log.Warn("cannot transcode JSON calls for these services", "error", err)
	} else if len(set.Dropped) > 0 {
		log.Warn("cannot transcode JSON calls for some methods", "methods", set.Dropped)
	}
	p.update(func() xds.Update { return p.compiler.ApplyDescriptors(p.o.Directory, port, set, err) })
}

// WaitForDescriptors blocks until all pending descriptors are linked and published, or ctx is canceled.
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

// MarkSynced publishes that the directory has caught up with all changes made before the agent started. From then on, a
// missing name is known not to exist.
func (p *Publisher) MarkSynced() { p.update(p.compiler.MarkSynced) }

// MergeRules lets sidecars use the rules that were just loaded under every name of their Service, without the agent.
func (p *Publisher) MergeRules() { p.update(p.compiler.MergeRules) }

// LearnDependencies records the clusters that workloads currently use, and expires unused ones.
func (p *Publisher) LearnDependencies(now time.Time) {
	p.mu.Lock()
	defer p.unlock()
	for r := range p.requests {
		r.learnLocked(r.allNamesLocked(), now)
	}
	p.o.Dependencies.Expire(now)
}

// PublishDestinations republishes the clusters for redirected calls after their destination addresses have changed.
func (p *Publisher) PublishDestinations() {
	p.update(func() xds.Update {
		p.needsUpstreams = true
		return p.compiler.RefreshRedirectedClusters(p.o.Directory)
	})
}

// PublishNumbers is like PublishDestinations, for some destinations. ofServices is set if a Service's rule has changed.
func (p *Publisher) PublishNumbers(changed []redirection.Numbered, ofServices bool) {
	if len(changed) == 0 && !ofServices {
		return
	}
	p.update(func() xds.Update {
		p.needsUpstreams = p.needsUpstreams || ofServices
		return p.compiler.RefreshNumbers(p.o.Directory, changed)
	})
}

// isAssigned reports whether a redirect address stands for a destination.
func (p *Publisher) isAssigned(number netip.Addr) (ok bool) {
	if p.destination != nil {
		_, ok = p.destination(number)
	}
	return ok
}

// SetRedirectListeners makes sidecars listen for connections that are redirected to the given address series. A series
// of 0 removes the listeners.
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
				p.logAfterUnlockLocked(func() { p.o.Logger.Error("failed to build the listeners for redirected connections", "error", err) })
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

// KeepRedirectListeners lets reconnecting clients keep their redirect listeners until SetRedirectListeners is called.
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

// reportInvalid counts and logs a resource that failed validation. The compiler calls it with mu held.
func (p *Publisher) reportInvalid(id xds.ID, err error) {
	p.invalidResources.Inc()
	p.logAfterUnlockLocked(func() {
		p.o.Logger.Error("dropped invalid xDS resource", "type", id.Type.String(), "name", id.Name, "error", err)
	})
}

// update calls compile with mu held, and publishes the result.
func (p *Publisher) update(compile func() xds.Update) {
	p.mu.Lock()
	defer p.unlock()
	p.publishLocked(compile())
}

func (p *Publisher) publishLocked(u xds.Update) {
	if p.o.injectFault != nil {
		u = p.o.injectFault(p, u)
	}
	p.publishSteeringRuntimeLocked(u)
	p.needsUpstreams = p.needsUpstreams || slices.ContainsFunc(u.Set, func(r *xds.Resource) bool { return r.Type == xds.Route })
	p.o.Server.Publish(p.pacer.pace(u))
}

// logAfterUnlockLocked defers a log call until mu is released.
func (p *Publisher) logAfterUnlockLocked(log func()) { p.pendingLogs = append(p.pendingLogs, log) }

// unlock releases mu and then runs the deferred log calls.
func (p *Publisher) unlock() {
	logs := p.pendingLogs
	p.pendingLogs = nil
	p.mu.Unlock()
	for _, log := range logs {
		log()
	}
}
