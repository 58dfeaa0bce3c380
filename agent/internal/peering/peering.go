// Package peering connects the agent to the agents on other nodes and shares discovery results with them, so that each
// owner is collected only once per cluster.
//
// Agents find each other through an annotation on their pods, which holds the peer port and the key fingerprint. With
// --peer-cert-dir, certificates replace the fingerprints.
package peering

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/liveness"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/internal/detection"
	"github.com/fingerpost/fingerpost/agent/internal/findings"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// fingerprintPrefix precedes the key fingerprint in the pod annotation.
	fingerprintPrefix = "sha256:"

	// memberUpdateInterval is the minimum interval between membership updates. A rollout of the agents causes many
	// changes.
	memberUpdateInterval = 200 * time.Millisecond
	// memberUpdateBurst is the number of updates that may skip that interval. A starting agent waits to see its own
	// key, which arrives shortly after its first list.
	memberUpdateBurst = 8

	// gracePeriod is how long an agent waits for peers after its source has synced, before it collects on their behalf.
	// Agents that start together see each other's pods before their keys.
	gracePeriod = 15 * time.Second

	// listenInterval is the delay between attempts to listen on the peer address.
	listenInterval = 2 * time.Second
)

// Options configures a [Peering].
type Options struct {
	Node string // this agent's node
	// Namespace is the agents' namespace and Pod is the name of this agent's pod. They are empty if unknown.
	Namespace, Pod string
	Address        string // listen address; empty disables peering
	CertDir        string // if empty, agents authenticate by the key fingerprints on their pods
	// Scope is the value of --collect-scope: node or cluster. Empty means this node, plus nodes that have no agent.
	Scope string

	Stages    *syncstate.Stages
	Store     *kube.Store
	Directory *nodecache.Directory
	Scheduler *schedule.Scheduler
	History   *callhistory.History
	Detected  *detection.Ports
	Cost      func(peer.Member) time.Duration
	// APIServerAnswers is [liveness.Options.APIServerAnswers].
	APIServerAnswers func(at time.Time)

	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

// Peering manages the agent's connections to other agents. Its methods are safe for concurrent use.
type Peering struct {
	// Set by New, read-only.
	o            Options
	offReason    error // nil if peering is enabled; only then are the fields below set
	agents       *kube.Agents
	identity     *peer.Identity
	keyKnown     chan struct{} // closed once this agent's key is visible to other agents
	exchange     *peer.Exchange
	transport    *peer.Transport
	monitor      *liveness.Monitor
	certificates *peer.Certificates // nil if key fingerprints are used
	announcer    *kube.Announcer    // nil if this agent does not annotate its pod

	collector *collect.Collector // set by Attach, then read-only
	findings  *findings.Gossip   // set by EnableFindings, then read-only; nil if disabled

	// mu guards the fields below.
	mu          sync.Mutex
	listenErr   error // why peers cannot reach this agent, or nil
	announceErr error // why this agent's key is not published, or nil
	others      int   // number of agents on other nodes
	graceOver   bool
	// alone is set while Scope is empty and no other agent can collect. This agent then queries pods on all nodes.
	// Writes hold mu; reads do not.
	alone atomic.Bool
}

var (
	errStarting     = errors.New("the agent has just started")
	errNoPod        = errors.New("POD_NAME is not set; set it from metadata.name")
	errCertificates = errors.New("failed to load certificates from --peer-cert-dir")
)

// New returns a Peering for the agents that the store tracks. If a required option is missing, peering is disabled and
// State reports why. config is the API server configuration, or nil for a file source.
func New(config *rest.Config, o Options) (*Peering, error) {
	p := &Peering{o: o, listenErr: errStarting}
	switch {
	case o.Address == "":
		p.offReason = errNoAddress
	case config == nil && o.CertDir == "":
		p.offReason = errFileSource
	case o.Pod == "" && o.CertDir == "":
		p.offReason = errors.New("cannot publish this agent's key because POD_NAME is not set; " +
			"set it from metadata.name, or set --peer-cert-dir")
	default:
		if err := p.open(config); errors.Is(err, errCertificates) {
			p.offReason = err
			o.Logger.Warn("peering with other agents is disabled", "error", err)
		} else if err != nil {
			return nil, err
		}
	}
	return p, nil
}

func (p *Peering) open(config *rest.Config) (err error) {
	o := &p.o
	var identity *peer.Identity
	var trust peer.Trust
	key := ""
	if o.CertDir != "" {
		if p.certificates, err = peer.LoadCertificates(o.CertDir, o.Node); err != nil {
			return fmt.Errorf("%w: %w; fix them and restart the agent", errCertificates, err)
		}
		identity, trust = p.certificates.Identity(), p.certificates.Trust
	} else {
		if identity, err = peer.NewIdentity(o.Node); err != nil {
			return err
		}
		key = fingerprintPrefix + identity.Fingerprint().String()
	}
	if config != nil && o.Pod != "" {
		_, number, _ := net.SplitHostPort(o.Address) // validated with the configuration
		port, _ := strconv.ParseUint(number, 10, 16)
		p.announceErr = errStarting
		p.announcer, err = kube.NewAnnouncer(config, kube.AnnouncerOptions{
			Namespace: o.Namespace, Pod: o.Pod, Node: o.Node, Text: kube.FormatPeer(uint16(port), key), State: p.setAnnounceError,
		})
		if err != nil {
			return err
		}
	}
	p.identity, p.keyKnown = identity, make(chan struct{})
	p.agents = o.Store.TrackAgents(o.Namespace)
	p.transport = peer.NewTransport(identity, trust)
	p.transport.Register(o.Metrics)
	p.exchange = peer.New(peer.Options{
		Node: o.Node, Directory: peer.WrapDirectory(o.Directory), Identity: identity, Network: p.transport, Scheduler: o.Scheduler, Trust: trust,
		Remote: o.Scope == "", Cost: o.Cost, FreeDescriptorBytes: o.Directory.FreeDescriptorBytes, History: o.History, Logger: o.Logger, Metrics: o.Metrics,
		Detected: o.Detected,
	})
	p.monitor = liveness.New(liveness.Options{
		Node: o.Node, Identity: identity, Transport: p.transport, Exchange: p.exchange, APIServerAnswers: o.APIServerAnswers, Logger: o.Logger,
	})
	return nil
}

// Configure sets which pods the collector may query.
func (p *Peering) Configure(c *collect.Options) {
	c.Scope = collect.ScopeCluster
	switch {
	case p.OnlyNode() != "":
		c.Scope = collect.ScopeNode
	case p.offReason == nil && p.o.Scope != string(collect.ScopeCluster):
		c.Placement = p
	}
}

// Attach sets the collector. Call it before Run.
func (p *Peering) Attach(c *collect.Collector) {
	p.collector = c
	if p.exchange != nil {
		p.exchange.Attach(c)
	}
}

// OnlyNode returns the node to which discovery is restricted, or "" if it covers all nodes.
func (p *Peering) OnlyNode() string {
	if p.offReason != nil && p.o.Scope == string(collect.ScopeNode) {
		return p.o.Node
	}
	return ""
}

// Exchange returns the exchange with other agents, or nil if peering is disabled.
func (p *Peering) Exchange() *peer.Exchange { return p.exchange }

// Monitor returns the node liveness monitor, or nil if peering is disabled.
func (p *Peering) Monitor() *liveness.Monitor { return p.monitor }

// NodesState returns the health of the nodes component: whether the agents can detect unreachable nodes.
func (p *Peering) NodesState() health.State {
	p.mu.Lock()
	agents, announceErr := 1+p.others, p.announceErr
	p.mu.Unlock()
	switch {
	case p.offReason != nil:
		return p.offState()
	case announceErr != nil:
		return health.Failed(announceErr)
	case agents < liveness.MinNodes:
		return health.Off(health.TooFewAgents,
			fmt.Sprintf("requires agents on at least %d nodes, found %d", liveness.MinNodes, agents))
	}
	return p.monitor.State()
}

// Agents returns the number of known agents in the cluster, including this one.
func (p *Peering) Agents() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return 1 + p.others
}

// State returns the health of the peers component. It also notes a discovery scope that differs from the default.
func (p *Peering) State() health.State {
	state := p.exchangeState()
	switch {
	case p.OnlyNode() != "":
		return state.With("pods on other nodes are not discovered")
	case p.o.Scope == string(collect.ScopeCluster):
		return state.With("this agent queries pods on all nodes (--collect-scope=cluster)")
	case p.offReason != nil || p.alone.Load():
		return state.With("this agent queries pods on all nodes")
	}
	return state
}

func (p *Peering) exchangeState() health.State {
	p.mu.Lock()
	listenErr, announceErr := p.listenErr, p.announceErr
	p.mu.Unlock()
	switch {
	case p.offReason != nil:
		return p.offState()
	case announceErr != nil:
		return health.Failed(announceErr)
	case p.certificates != nil && p.certificates.Err() != nil:
		return health.On(health.Degraded, "still using the previous certificates: "+p.certificates.Err().Error())
	case listenErr != nil:
		return health.On(health.Degraded, "peers cannot reach this agent yet: "+listenErr.Error())
	}
	return health.OK
}

// offState returns the state to report while peering is disabled.
func (p *Peering) offState() health.State {
	if errors.Is(p.offReason, errNoAddress) || errors.Is(p.offReason, errFileSource) {
		return health.Off(health.Disabled, p.offReason.Error())
	}
	return health.Failed(p.offReason)
}

// Configurations that disable peering.
var (
	errNoAddress  = errors.New("--peer-address is empty")
	errFileSource = errors.New("a file source cannot publish this agent's key; set --peer-cert-dir")
)

// Run exchanges data with other agents until ctx is done.
func (p *Peering) Run(ctx context.Context) error {
	if p.offReason != nil {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	// Publish the key only once an agent on this node is listening on the peer address.
	reachable := make(chan struct{})
	setReachable := sync.OnceFunc(func() { close(reachable) })
	runAfter := func(start <-chan struct{}, run func(context.Context)) {
		g.Go(func() error {
			select {
			case <-start:
				run(ctx)
			case <-ctx.Done():
			}
			return nil
		})
	}
	g.Go(func() error { p.serve(ctx, setReachable); return nil })
	g.Go(func() error { p.followAgents(ctx, setReachable); return nil })
	runAfter(p.o.Stages.Listed(), p.exchange.Run)
	g.Go(func() error { p.monitor.Run(ctx); return nil })
	if p.findings != nil {
		runAfter(p.o.Stages.Listed(), p.findings.Run)
	}
	if p.announcer != nil {
		runAfter(reachable, p.announcer.Run)
	}
	if p.certificates != nil {
		g.Go(func() error { p.certificates.Watch(ctx, p.o.Logger); return nil })
	}
	return g.Wait()
}

// serve serves peers as soon as the address is free. An agent that is being replaced holds the address until it exits.
func (p *Peering) serve(ctx context.Context, setReachable func()) {
	for {
		l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", p.o.Address)
		if err == nil {
			p.setListenError(nil)
			setReachable()
			p.monitor.StartReporting()
			if err = p.transport.Serve(ctx, l, p.exchange); err == nil {
				return
			}
			p.o.Logger.Warn("failed to serve peers; will retry", "address", p.o.Address, "error", err)
		}
		p.setListenError(err) // not fatal: ADS does not depend on peering
		if !notify.Sleep(ctx, listenInterval) {
			return
		}
	}
}

// followAgents keeps the exchange's membership up to date. If an agent that is being replaced still holds this node's
// address, peers reach that agent.
func (p *Peering) followAgents(ctx context.Context, setReachable func()) {
	listed, grace := p.o.Stages.Listed(), (<-chan time.Time)(nil)
	members := map[string]peer.Member{} // by node
	pace := rate.NewLimiter(rate.Every(memberUpdateInterval), memberUpdateBurst)
	for {
		select {
		case <-listed:
			listed = nil
			if p.announcer != nil {
				// Agents without a published key look like any other pod, so the pod count is the upper bound.
				p.announcer.SetMaxAgents(p.o.Store.Len())
			}
			timer := time.NewTimer(gracePeriod)
			defer timer.Stop()
			grace = timer.C
		case <-grace:
			grace = nil
			p.update(func() { p.graceOver = true })
			continue
		case <-p.agents.Changed():
		case <-ctx.Done():
			return
		}
		for node, pods := range p.agents.TakeChanges() {
			if m, ok := p.member(pods); ok {
				members[node] = m
			} else {
				delete(members, node)
			}
			if node == p.o.Node {
				if p.announcer != nil {
					p.announcer.SyncPods(pods)
				}
				if len(pods) > 0 {
					setReachable()
				}
			}
		}
		all, others := make([]peer.Member, 0, len(members)), 0
		for node, m := range members {
			if all = append(all, m); node != p.o.Node {
				others++
			}
		}
		if listed != nil {
			p.transport.Introduce(all) // a relayed pod watch needs peers in order to sync
		} else {
			p.exchange.SetMembers(all)
			p.monitor.SetMembers(all)
			p.update(func() { p.others = others })
		}
		p.noteOwnKey()
		select {
		case <-time.After(pace.Reserve().Delay()):
		case <-listed:
		case <-ctx.Done():
			return
		}
	}
}

// member returns the member for a node's agent pods. A node has two during a rollout.
func (p *Peering) member(pods []kube.AgentPod) (peer.Member, bool) {
	var m peer.Member
	for _, pod := range pods {
		if p.certificates == nil {
			key, err := peer.ParseFingerprint(strings.TrimPrefix(pod.Key, fingerprintPrefix))
			if err != nil {
				continue // that agent uses certificates
			}
			m.Keys = append(m.Keys, key)
		}
		if m.Node == "" {
			m.Node, m.Zone, m.Address = pod.Node, pod.Zone, pod.At
		}
	}
	return m, m.Node != ""
}

// update runs change under mu and then recomputes alone.
func (p *Peering) update(change func()) {
	p.mu.Lock()
	change()
	unknown := p.announceErr != nil && p.announceErr != errStarting
	alone := p.graceOver && p.o.Scope == "" && (p.others == 0 || unknown)
	changed := p.alone.Swap(alone) != alone
	p.mu.Unlock()
	if !changed {
		return
	}
	sub := p.o.Directory.Subscribe()
	owners := sub.Poll() // all
	sub.Close()
	p.collector.Consider(owners...)
}

func (p *Peering) setListenError(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listenErr = err
}

func (p *Peering) setAnnounceError(err error) {
	var before error
	p.update(func() { before, p.announceErr = p.announceErr, err })
	if err != nil && fmt.Sprint(before) != err.Error() {
		p.o.Logger.Warn("failed to publish this agent's key; cannot exchange data with peers", "error", err)
	}
}

// Place implements [collect.Placement].
func (p *Peering) Place(o *nodecache.Owner) collect.Place {
	if p.alone.Load() {
		return collect.AnyNode
	}
	return p.exchange.Place(o)
}

// Want implements [collect.Placement].
func (p *Peering) Want(key nodecache.OwnerKey) {
	if !p.alone.Load() {
		p.exchange.Want(key)
	}
}

// Wait implements [collect.Placement].
func (p *Peering) Wait(ctx context.Context, key nodecache.OwnerKey) error {
	if p.alone.Load() {
		return ctx.Err()
	}
	return p.exchange.Wait(ctx, key)
}
