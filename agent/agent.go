//go:build linux

// Package agent implements the node agent. It wires together the packages below it:
//
//	kube.Source ──pods, Services, routes──▶ nodecache.Directory ──▶ publish.Publisher ──▶ ads.Server ──▶ clients
//	                                          ▲             │
//	                          discovery results             ▼
//	                                          └── collect.Collector ◀──▶ peering.Peering ◀──▶ other agents
//
// newAgent creates the components, and runners.go lists their goroutines.
//
// # Pod termination
//
//  1. The API server sets the pod's deletionTimestamp. agent/kube reports the pod as Draining while it is Ready, and then
//     as Absent. The directory marks its endpoints as draining immediately, before the EndpointSlice changes.
//  2. The publisher recompiles these endpoints, and the ADS server sends them to all subscribed clients. New calls go to
//     other endpoints unless all are draining; open streams continue.
//  3. The pod is deleted. The kernel closes redirected connections to it, so that applications reconnect.
//  4. The owner's discovery result is retained for a while after its last pod is gone, in case the workload scales up again.
//
// # Locks
//
// Data flows along two chains of locks, which are never acquired in the opposite order:
//
//	Store.updateMu ▶ Directory.mu ─▶ Subscription.mu
//	Publisher.mu ──▶ Compiler.mu ──▶ Directory.mu (reading)
//	      └────────▶ Server.mu ────▶ stream.mu
//
// docs/internals/concurrency.md has the full lock order, and a test checks it against the code.
package agent

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"golang.org/x/sync/semaphore"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/internal/admin"
	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/balance/zones"
	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/nodes"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/agent/internal/explain"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/checkpoint"
	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/handover"
	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/keptpods"
	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/process"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/certificates"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsclients"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsstatus"
	"github.com/fingerpost/fingerpost/agent/internal/peering"
	"github.com/fingerpost/fingerpost/agent/internal/problems/limits"
	"github.com/fingerpost/fingerpost/agent/internal/problems/outages"
	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/agent/internal/sidecars/priority"
	"github.com/fingerpost/fingerpost/agent/internal/sidecars/sizing"
	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/learn"
	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/ads/socket"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

const (
	// expireInterval is how often the agent expires owners that no longer have pods.
	expireInterval = 30 * time.Second

	// maxPreloadedBackends route backends take at most 16 MiB in each sidecar, with their rules.
	maxPreloadedBackends = 50

	// identityTimeout is how long a client waits for its pod to be identified. On a busy node, the kubelet reports a
	// pod's IP address many seconds after it is assigned. The application starts as soon as its sidecar is configured,
	// and connections made before the pod is authenticated are not redirected.
	identityTimeout = 20 * time.Second
)

// Agent is a running agent. Its fields are set by newAgent and read-only afterwards.
type Agent struct {
	config   Config
	domain   string // the cluster's DNS domain
	log      *slog.Logger
	registry *prometheus.Registry
	health   *health.Registry

	source     kube.Source
	stages     *syncstate.Stages
	whyNotLean error // why the relayed pod watch is unavailable; nil if it is available
	store      *kube.Store
	directory  *nodecache.Directory
	refusals   *refusalLog
	limits     limits.Monitor
	checkpoint *checkpoint.Checkpoint
	restoreGC  func() // restores GOGC after the checkpoint is loaded
	history    *callhistory.History
	detected   *detection.Ports
	stateLog   *slog.Logger // for state files; discards output if the checkpoint has already reported the directory as unusable

	scheduler         *schedule.Scheduler
	collector         *collect.Collector
	peering           *peering.Peering
	descriptorQueries *semaphore.Weighted
	clientBudget      *intake.Budget

	server       *ads.Server
	publisher    *publish.Publisher
	compiler     *resources.Compiler // owned by the publisher
	dependencies *learn.Dependencies
	calls        *calls.Receiver
	balancer     *balance.Balancer
	zones        *zones.Meter
	sizing       *sizing.Monitor
	certificates *certificates.Issuer
	waits        *unknown.Waits

	authenticator *kernel.Authenticator
	paths         *kernel.Paths
	redirection   *kernel.Redirection // nil if disabled
	origins       *kernel.Origins     // nil if redirection or xDS over TLS is disabled
	resetter      *kernel.Resetter
	strict        *kernel.Strict
	strictDrops   *tlsstatus.Drops
	podSpecs      *tlsstatus.Specs
	features      *kernel.Features
	priority      *priority.Controller // nil if disabled

	handover       *handover.Handover
	ownAdminSocket *socket.Socket      // private to this process
	tlsClients     *tlsclients.Clients // nil if disabled

	nodes         *nodes.Nodes
	watcher       *report.Watcher
	writer        *report.Writer   // nil without an API server
	routeStatuses *report.Statuses // nil without an API server
	decisionLog   *journal.Journal
	explainer     *explain.Explainer
	outages       *outages.Monitor
	api           *admin.API
}

// Run runs an agent until ctx is canceled, and then returns nil. An invalid configuration yields a one-line error
// before anything is logged.
func Run(ctx context.Context, c Config) error {
	log := process.NewLogWriter(c.logOutput(), c.Logger())
	defer log.Close()
	c.LogTo = log
	a, err := newAgent(c)
	if err != nil {
		return err
	}
	defer a.close()
	return runAll(ctx, a.runners)
}

// newAgent creates all components in dependency order. It loads a file source and binds the sockets, but starts no
// goroutines.
func newAgent(c Config) (_ *Agent, err error) {
	if err := c.Check(); err != nil {
		return nil, err
	}
	jobLimits, warnings, err := schedule.ResolveLimits(c.Limits, os.LookupEnv)
	if err != nil {
		return nil, &UsageError{Err: err}
	}
	a := &Agent{
		config: c, domain: c.clusterDomain(), log: c.Logger(), registry: prometheus.NewRegistry(), health: &health.Registry{},
		decisionLog: journal.New(0), waits: unknown.NewWaits(unknown.WaitLimits{}), descriptorQueries: semaphore.NewWeighted(maxDescriptorQueries),
	}
	defer func() {
		if err != nil {
			a.close()
		}
	}()
	a.registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))

	a.directory = nodecache.New(nodecache.Options{BudgetFactor: c.BudgetFactor})
	limitsErr := limits.Load(a.directory.Budget(), c.StateDir) // before the source adds objects
	a.refusals = newRefusalLog(a.log)
	a.directory.OnRefused(a.refusals.add)
	a.store = kube.NewStore(a.directory, a.log)
	a.store.SetLocalNode(c.nodeName())
	a.store.SetAgentNamespace(c.LeaseNamespace)
	apiServer, err := a.openSource()
	if err != nil {
		return nil, err
	}
	a.handover, err = handover.Open(handover.Options{
		Paths: c.sockets(), Takeover: c.Takeover, Ready: a.stages.Ready(), Health: a.health, Logger: a.log,
	})
	if err != nil {
		return nil, err
	}
	if a.ownAdminSocket, err = admin.Listen(c.AdminSocket); err != nil {
		return nil, err
	}
	a.logStart(warnings)
	a.setStaticHealth()

	onNode := kernel.Options{Node: c.nodeName(), Directory: a.directory, Store: a.store, Cgroup: c.RedirectCgroup, Health: a.health, Logger: a.log}
	a.detected = detection.NewPorts(a.directory)
	onNode.Detected, onNode.BalanceDetected = a.detected, c.BalanceDetectedPorts
	onNode.ReportDetected, onNode.StateDir = a.reportDetected, c.StateDir
	onNode.SocketDir = filepath.Dir(c.ADSSocket)
	a.authenticator = kernel.NewAuthenticator(onNode, c.NoIdentity, c.RequireIdentity)
	a.paths = kernel.NewPaths(onNode)
	a.resetter = kernel.NewResetter(onNode, a.paths, c.NoReset)
	compilerOptions := resources.Options{
		EgressPort: uint16(c.EgressPort), Tracing: c.Tracing, Locality: c.Locality, Here: c.nodeName(), ClusterDomain: a.domain,
		ExportAll: c.ExportDefault == "all", Witness: a.decisionLog, TracingSampleRate: c.TracingSampleRate,
		BudgetFactor: c.BudgetFactor,
	}
	switch {
	case c.PreloadAllRoutes:
	case c.PreloadNoRoutes:
		compilerOptions.MaxPreloadedBackends = -1
	default:
		compilerOptions.MaxPreloadedBackends = maxPreloadedBackends
	}
	serverOptions := ads.Options{
		View:            a.view,
		RequireIdentity: c.RequireIdentity, IdentityWait: identityTimeout, Pod: a.claimedPod, Refused: a.newRejectionReporter(),
		Identifier: "fingerpost/" + c.Version + " " + c.nodeName(), Logger: a.log, Registerer: a.registry,
		Joined: a.addClient,
	}
	switch {
	case !c.Redirect:
		a.health.Set(health.Redirect, health.Off(health.Disabled, "switched off (--redirect is not set)"))
	case c.NoIdentity:
		a.health.Set(health.Redirect, health.Off(health.Dependency, "requires caller identity, which is disabled (--identity=false)"))
	default:
		a.redirection = kernel.NewRedirection(onNode, c.RedirectDir)
		compilerOptions.Destination, compilerOptions.Number = a.redirection.Destination, a.redirection.Number
		compilerOptions.IsProxied = a.redirection.IsProxied
	}
	a.strict = kernel.NewStrict(onNode, a.stages, a.redirection)
	a.strictDrops = tlsstatus.NewDrops()
	a.podSpecs = tlsstatus.NewSpecs(a.source)
	a.features = &kernel.Features{
		Node: c.nodeName(), Store: a.store, Authenticator: a.authenticator, Redirection: a.redirection, Strict: a.strict,
		IdentityEnabled: !c.NoIdentity && (c.ExpectIdentity || c.RequireIdentity || c.Redirect), RedirectEnabled: c.Redirect,
	}

	var restored checkpoint.Restored
	a.checkpoint, restored = checkpoint.Restore(c.StateDir, a.directory, a.source, a.health, a.log, a.registry)
	a.dependencies, a.restoreGC = restored.Dependencies, func() {}
	if restored.Pods {
		a.restoreGC = process.RaiseGCPercent()
	}

	a.stateLog = a.log
	if a.health.Get(health.Checkpoint).IsOff() {
		a.stateLog = slog.New(slog.DiscardHandler)
	}
	if limitsErr != nil {
		a.stateLog.Warn("failed to load which objects exceeded a budget; the oldest ones apply", "error", limitsErr)
	}
	a.history = callhistory.New()
	if err := a.history.Load(c.StateDir); err != nil {
		a.stateLog.Warn("cannot load call history; will sync from peers", "error", err)
	}
	if err := a.detected.Load(c.StateDir); err != nil {
		a.stateLog.Warn("cannot load the detected ports; will sync from peers", "error", err)
	}

	a.scheduler = schedule.New(schedule.Options{Limits: jobLimits, Metrics: a.registry})
	a.peering, err = peering.New(apiServer, peering.Options{
		Node: c.nodeName(), Namespace: c.LeaseNamespace, Pod: c.PodName, Address: c.PeerAddress, CertDir: c.PeerCertDir, Scope: c.CollectScope,
		Stages: a.stages, Store: a.store, Directory: a.directory, Scheduler: a.scheduler, History: a.history, Cost: a.peerCost,
		APIServerAnswers: a.apiServerAnswers, Detected: a.detected, Logger: a.log, Metrics: a.registry,
	})
	if err != nil {
		return nil, err
	}
	if cluster, ok := a.source.(*kube.Cluster); ok {
		cluster.AnnounceWith(a.peering.Monitor().AnnounceAPIServer)
		a.whyNotLean = a.enableLeanWatch(cluster)
	}
	collectOptions := collect.Options{
		Directory: a.directory, Scheduler: a.scheduler, Node: c.nodeName(), Past: restored.Collects,
		Logger: a.log, Metrics: a.registry, Witness: a.decisionLog, Cost: a.paths.PodCost,
	}
	a.peering.Configure(&collectOptions)
	if c.tuneCollect != nil {
		c.tuneCollect(&collectOptions)
	}
	a.collector = collect.New(collectOptions)
	a.peering.Attach(a.collector)

	controller, err := a.newController(apiServer)
	if err != nil {
		return nil, err
	}
	a.certificates = a.newIssuer(controller)
	a.server = ads.New(serverOptions)
	a.clientBudget = intake.NewBudget(a.log)
	compilerOptions.Node = a.peering.OnlyNode()
	a.publisher, err = publish.New(publish.Options{
		Directory: a.directory, Store: a.store, Server: a.server, Scheduler: a.scheduler, Dependencies: a.dependencies,
		Stages: a.stages, Certificates: a.certificates, Strict: a.strict,
		UnknownSocket: UnknownSocket(c.ADSSocket), Logger: a.log, Metrics: a.registry,
	}, compilerOptions)
	if err != nil {
		return nil, err
	}
	a.compiler = a.publisher.Compiler()
	if err := keptpods.Load(a.compiler, c.StateDir); err != nil {
		a.stateLog.Warn("cannot load the pods that open connections keep", "error", err)
	}
	a.limits = limits.Monitor{a.directory.Limits, a.publisher.Limits, a.clientBudget.Limits}
	a.registry.MustRegister(a.limits)
	if namespaces, all, _ := c.exportingNamespaces(); !all {
		a.compiler.ExportFrom(namespaces)
	}
	if a.redirection != nil {
		a.publisher.KeepRedirectListeners()
	}
	a.features.Tunnels = kernel.NewTunnelResetter(a.log, a.publisher)
	a.features.Rejected = a.server.Unauthenticated
	a.features.Bypasses = kernel.NewBypassMonitor(a.redirection, a.server.Clients)
	a.zones = zones.NewMeter(a.store, a.directory, c.CallSeries, a.registry)
	a.balancer = a.newBalancer()
	if a.features.IdentityEnabled { // otherwise a sidecar could report in the name of another namespace
		a.peering.EnableFindings(a.balancer.SetPeerFindings)
	}
	a.sizing = a.newSizing()
	a.priority = a.newPriority()
	a.calls = a.newCalls()
	if controller != nil && a.redirection != nil {
		a.origins = kernel.NewOrigins(onNode, protocol.AgentPort)
		a.features.Origins = a.origins
	}
	a.tlsClients = a.newTLSClients(controller)
	a.nodes = &nodes.Nodes{
		Directory:     a.directory,
		Monitor:       a.peering.Monitor(),
		Local:         a.config.nodeName(),
		AgentCoverage: a.store.AgentCoverage,
	}
	a.watcher = a.newWatcher()
	a.explainer = a.newExplainer()
	a.outages = a.newOutages()
	a.api = a.newAdminAPI()
	a.registry.MustRegister(&gauges{a}, a.nodes, kernel.Metrics{Authenticator: a.authenticator, Paths: a.paths, Redirection: a.redirection, Resetter: a.resetter, Strict: a.strict, Bypasses: a.features.Bypasses})
	return a, nil
}

// addClient implements [ads.Options.Joined].
func (a *Agent) addClient(node *corev3.Node, caller ads.Caller) {
	if a.redirection != nil {
		a.redirection.AllowClient(node, caller)
		a.strict.AddClient(node, caller)
		a.features.Bypasses.WaitWatching(caller.Pod)
	}
	a.startSampling(node, caller)
	a.prioritize(node, caller)
}

// openSource creates the source, its stages and the Event and status writers, and loads a file source for the first
// time. It returns the API server's configuration, or nil for a file source.
func (a *Agent) openSource() (*rest.Config, error) {
	if path, ok := a.config.filePath(); ok {
		f := kube.NewFile(path, a.store, a.log)
		a.source = f
		a.stages = syncstate.New(f, a.store)
		a.health.Set("reports", health.Off(health.Disabled, "not available with a file source"))
		return nil, f.Load()
	}
	kube.BridgeKlog(a.log)
	config, err := a.config.restConfig()
	if err != nil {
		return nil, err
	}
	if a.source, err = kube.NewCluster(config, a.config.Version, a.store, a.log); err != nil {
		return nil, err
	}
	a.stages = syncstate.New(a.source, a.store)
	return config, a.newWriter(config)
}

// enableLeanWatch applies --pod-watch. An error is the reason why the agent watches all pods regardless of cluster
// size.
func (a *Agent) enableLeanWatch(cluster *kube.Cluster) error {
	switch a.config.PodWatch {
	case "all":
		return errors.New("--pod-watch is all")
	case "lean":
		return a.peering.RelayPods(cluster, 0)
	}
	return a.peering.RelayPods(cluster, maxAgents)
}

// apiServerAnswers is called when a peer reports that the API server is back after an outage. It must not block.
func (a *Agent) apiServerAnswers(time.Time) {
	if c, ok := a.source.(*kube.Cluster); ok {
		c.Hint()
	}
}

func (a *Agent) logStart(warnings []string) {
	c := &a.config
	a.log.Info("starting agent", "node", c.nodeName(), "version", c.Version, "source", c.Source, "socket", c.ADSSocket)
	for _, w := range warnings {
		a.log.Warn(w)
	}
	if filepath.Dir(c.ADSSocket) == filepath.Dir(c.AdminSocket) {
		a.log.Warn("admin socket is in the ADS socket's directory, which pods mount; move it to a separate directory", "socket", c.AdminSocket)
	}
}

// setStaticHealth sets the states of the components that depend only on the configuration.
func (a *Agent) setStaticHealth() {
	a.health.Set("on-demand", health.OK)
	a.health.Set("http", health.Off(health.Disabled, "no address configured"))
	a.health.Set(health.TLSClients, health.Off(health.Disabled, "no address configured (--client-address)"))
	a.health.Set("tracing", health.OK)
	if a.config.Tracing == "" {
		a.health.Set("tracing", health.Off(health.Disabled, "no address configured"))
	}
	export := a.config.ExportDefault
	if namespaces, all, _ := a.config.exportingNamespaces(); !all {
		export += "; from namespaces: " + cmp.Or(strings.Join(namespaces, ", "), "none")
	}
	a.health.Set("export", health.On(health.Setting, export))
}

// close releases the resources that newAgent opened.
func (a *Agent) close() {
	if a.handover != nil {
		a.handover.Close()
	}
	if a.authenticator != nil {
		a.authenticator.Close()
	}
	if a.paths != nil {
		a.paths.Close()
	}
	if a.resetter != nil {
		a.resetter.Close()
	}
	if a.strict != nil {
		a.strict.Close()
	}
	a.origins.Close()
	if a.ownAdminSocket != nil {
		_ = a.ownAdminSocket.Close()
	}
}

// expire periodically removes expired owners and records workload dependencies.
func (a *Agent) expire(ctx context.Context) {
	tick := time.NewTicker(expireInterval)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			a.directory.Expire(now)
			a.store.Expire(now)
			a.zones.Expire(now)
			if a.stages.CaughtUp().IsReached() {
				a.detected.Expire(now)
			}
			a.publisher.LearnDependencies(now)
		case <-ctx.Done():
			return
		}
	}
}

// ownPod returns this agent's pod, or nil if it is unknown.
func (a *Agent) ownPod() *nodecache.Pod {
	if r := a.store.Pod(a.config.LeaseNamespace, a.config.PodName); r != nil {
		return &r.Pod
	}
	return nil
}

// peerCost returns the estimated time to connect to a peer.
func (a *Agent) peerCost(m peer.Member) time.Duration {
	cost, _ := a.paths.Cost(m.Address.Addr(), m.Node)
	return cost
}
