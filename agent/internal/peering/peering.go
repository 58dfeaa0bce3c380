// Package peering connects the agent with those of other nodes: it finds them by their
// pods, and shares with them what workloads serve, so that one agent collects for all.
//
// An agent finds the others by their pods, whose annotation says at which port an agent
// answers and which key it has. With --peer-cert-dir certificates take the place of keys.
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
	"github.com/fingerpost/fingerpost/agent/internal/liveness"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// fingerprintPrefix precedes the fingerprint of a key in the annotation of a pod.
	fingerprintPrefix = "sha256:"

	// memberUpdateInterval is how often changes of the agents are passed on at most: a
	// rollout of the agents changes many.
	memberUpdateInterval = 200 * time.Millisecond
	// memberUpdateBurst is how many changes are passed on without that interval. The key of an
	// agent that starts follows its first list closely, and the agent waits for the key.
	memberUpdateBurst = 8

	// gracePeriod is how long an agent waits, after its source has synced, for the others
	// before it collects in their place: agents that start together see one another's pods
	// before their keys.
	gracePeriod = 15 * time.Second

	// listenInterval is the time between two tries to listen at the peer address.
	listenInterval = 2 * time.Second
)

// Options configures a [Peering].
type Options struct {
	Node string // of this agent
	// Namespace is that of the agents' pods, Pod the name of this agent's; empty: unknown.
	Namespace, Pod string
	Address        string // to listen at; empty: nothing is shared
	CertDir        string // empty: agents know one another by the keys on their pods
	// Scope is node or cluster, as --collect-scope; empty: node, and pods of nodes without
	// an agent.
	Scope string

	Source    kube.Source
	Store     *kube.Store
	Directory *nodecache.Directory
	Scheduler *schedule.Scheduler
	History   *callhistory.History
	Cost      func(peer.Member) time.Duration
	// APIServerAnswers is [liveness.Options.APIServerAnswers].
	APIServerAnswers func(at time.Time)

	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

// Peering is the agent's part in the exchange with other agents. Its methods are safe for
// concurrent use.
type Peering struct {
	// Set by New, read-only.
	o            Options
	offReason    error // nil: the agent shares, and what follows is set
	agents       *kube.Agents
	identity     *peer.Identity
	keyKnown     chan struct{} // closed when other agents can know the key of this one
	exchange     *peer.Exchange
	transport    *peer.Transport
	monitor      *liveness.Monitor
	certificates *peer.Certificates // nil: keys are on the agents' pods
	announcer    *kube.Announcer    // nil: others need no key of this agent

	collector *collect.Collector // set by Attach, read-only after it

	// mu guards what follows.
	mu          sync.Mutex
	listenErr   error // why other agents cannot reach this one; nil: they can
	announceErr error // why other agents do not know this one's key; nil: they do
	others      int   // agents of other nodes
	graceOver   bool
	// alone is set while no other agent can collect and Scope is empty: then this agent
	// collects from pods of all nodes. It is written under mu and read without.
	alone atomic.Bool
}

var (
	errStarting     = errors.New("it has just started")
	errNoPod        = errors.New("POD_NAME is not set; set it from metadata.name")
	errCertificates = errors.New("certificates of --peer-cert-dir")
)

// New returns a peering with the agents that the store finds. It is off, with a reason in
// its State, if the options lack what it needs. The config is that of the API server, nil
// with a file source.
func New(config *rest.Config, o Options) (*Peering, error) {
	p := &Peering{o: o, listenErr: errStarting}
	switch {
	case o.Address == "":
		p.offReason = errNoAddress
	case config == nil && o.CertDir == "":
		p.offReason = errFileSource
	case o.Pod == "" && o.CertDir == "":
		p.offReason = errors.New("POD_NAME is not set, so that this agent cannot write on its pod which key it has; set it from metadata.name, or give --peer-cert-dir")
	default:
		if err := p.open(config); errors.Is(err, errCertificates) {
			p.offReason = err
			o.Logger.Warn("nothing is shared with agents of other nodes", "error", err)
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
			return fmt.Errorf("%w: %w; restart the agent once they are good", errCertificates, err)
		}
		identity, trust = p.certificates.Identity(), p.certificates.Trust
	} else {
		if identity, err = peer.NewIdentity(o.Node); err != nil {
			return err
		}
		key = fingerprintPrefix + identity.Fingerprint().String()
	}
	if config != nil && o.Pod != "" {
		_, number, _ := net.SplitHostPort(o.Address) // the configuration was checked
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
	})
	p.monitor = liveness.New(liveness.Options{
		Node: o.Node, Identity: identity, Transport: p.transport, Exchange: p.exchange, APIServerAnswers: o.APIServerAnswers, Logger: o.Logger,
	})
	return nil
}

// Configure sets from whose pods the collector learns.
func (p *Peering) Configure(c *collect.Options) {
	c.Scope = collect.ScopeCluster
	switch {
	case p.OnlyNode() != "":
		c.Scope = collect.ScopeNode
	case p.offReason == nil && p.o.Scope != string(collect.ScopeCluster):
		c.Placement = p
	}
}

// Attach sets the collector, before Run.
func (p *Peering) Attach(c *collect.Collector) {
	p.collector = c
	if p.exchange != nil {
		p.exchange.Attach(c)
	}
}

// OnlyNode returns the one node whose pods this agent can know of; empty: those of all nodes.
func (p *Peering) OnlyNode() string {
	if p.offReason != nil && p.o.Scope == string(collect.ScopeNode) {
		return p.o.Node
	}
	return ""
}

// Exchange returns the exchange with other agents, nil if nothing is shared.
func (p *Peering) Exchange() *peer.Exchange { return p.exchange }

// Monitor returns what finds out which nodes answer, nil if this agent and others do not know
// one another.
func (p *Peering) Monitor() *liveness.Monitor { return p.monitor }

// NodesState returns the state of part nodes: whether the agents find out which nodes are lost.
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
			fmt.Sprintf("it takes agents on %d nodes, and this one knows of %d", liveness.MinNodes, agents))
	}
	return p.monitor.State()
}

// Agents returns how many agents the cluster has, as far as this one knows.
func (p *Peering) Agents() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return 1 + p.others
}

// State returns the state of part peers: whether the agent shares, and whose pods it
// collects from where that is not the rule.
func (p *Peering) State() health.State {
	state := p.exchangeState()
	switch {
	case p.OnlyNode() != "":
		return state.With("nothing is learned of pods of other nodes")
	case p.o.Scope == string(collect.ScopeCluster):
		return state.With("this agent asks pods of all nodes, as it was told")
	case p.offReason != nil || p.alone.Load():
		return state.With("this agent asks pods of all nodes")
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
		return health.On(health.Degraded, "with the certificates of before: "+p.certificates.Err().Error())
	case listenErr != nil:
		return health.On(health.Degraded, "others cannot reach this agent yet: "+listenErr.Error())
	}
	return health.OK
}

// offState returns the state of an agent that does not share.
func (p *Peering) offState() health.State {
	if errors.Is(p.offReason, errNoAddress) || errors.Is(p.offReason, errFileSource) {
		return health.Off(health.Disabled, p.offReason.Error())
	}
	return health.Failed(p.offReason)
}

// Configurations in which an agent does not share.
var (
	errNoAddress  = errors.New("--peer-address is empty")
	errFileSource = errors.New("a file does not say which key this agent has; give --peer-cert-dir")
)

// Run shares until ctx ends.
func (p *Peering) Run(ctx context.Context) error {
	if p.offReason != nil {
		return nil
	}
	g, ctx := errgroup.WithContext(ctx)
	// Other agents may know the key once an agent of this node answers at the address.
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
	runAfter(p.o.Source.Synced(), p.exchange.Run)
	g.Go(func() error { p.monitor.Run(ctx); return nil })
	if p.announcer != nil {
		runAfter(reachable, p.announcer.Run)
	}
	if p.certificates != nil {
		g.Go(func() error { p.certificates.Watch(ctx, p.o.Logger); return nil })
	}
	return g.Wait()
}

// serve answers other agents as soon as the address is free: an agent that is being
// replaced has the address until it ends.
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
			p.o.Logger.Warn("agents of other nodes cannot reach this one; trying on", "address", p.o.Address, "error", err)
		}
		p.setListenError(err) // ADS does not depend on it
		if !notify.Sleep(ctx, listenInterval) {
			return
		}
	}
}

// followAgents tells the exchange which agents there are. An agent of this node that is
// being replaced may still have the address; then others reach that one.
func (p *Peering) followAgents(ctx context.Context, setReachable func()) {
	synced, grace := p.o.Source.Synced(), (<-chan time.Time)(nil)
	members := map[string]peer.Member{} // by node
	pace := rate.NewLimiter(rate.Every(memberUpdateInterval), memberUpdateBurst)
	for {
		select {
		case <-synced:
			synced = nil
			if p.announcer != nil {
				// Agents are pods. Those that have not written their key yet look like any other pod.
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
		if synced != nil {
			p.transport.Introduce(all) // a lean watch needs other agents to sync
		} else {
			p.exchange.SetMembers(all)
			p.monitor.SetMembers(all)
			p.update(func() { p.others = others })
		}
		p.noteOwnKey()
		select {
		case <-time.After(pace.Reserve().Delay()):
		case <-synced:
		case <-ctx.Done():
			return
		}
	}
}

// member returns the agent of a node, which has the pods; during a rollout there are two.
func (p *Peering) member(pods []kube.AgentPod) (peer.Member, bool) {
	var m peer.Member
	for _, pod := range pods {
		if p.certificates == nil {
			key, err := peer.ParseFingerprint(strings.TrimPrefix(pod.Key, fingerprintPrefix))
			if err != nil {
				continue // that agent has certificates
			}
			m.Keys = append(m.Keys, key)
		}
		if m.Node == "" {
			m.Node, m.Zone, m.Address = pod.Node, pod.Zone, pod.At
		}
	}
	return m, m.Node != ""
}

// update changes a field under mu, and decides whether this agent is alone then.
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
		p.o.Logger.Warn("agents of other nodes do not know this one, and cannot be asked", "error", err)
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
