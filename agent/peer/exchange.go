package peer

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"
	"unique"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/fingerpost/fingerpost/agent/collect"
	"github.com/fingerpost/fingerpost/agent/internal/callhistory"
	"github.com/fingerpost/fingerpost/agent/internal/detection"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Collector is the part of [collect.Collector] that an [Exchange] uses.
type Collector interface {
	// Consider is called when this agent may have gained or lost responsibility for the owners.
	Consider(keys ...nodecache.OwnerKey)
}

// Options configures an [Exchange].
type Options struct {
	Node      string              // required
	Directory Directory           // required
	Identity  *Identity           // required
	Network   Network             // required
	Scheduler *schedule.Scheduler // required: fetches run in its group peer-fetch
	// Trust maps keys to nodes. If nil, the members' Keys are used.
	Trust Trust
	// Remote lets this agent query pods on other nodes if none of those nodes has an agent and a local caller is
	// waiting. It also requires [collect.ScopeCluster].
	Remote bool
	// Cost returns the round-trip time to a member. The agent runs its initial sync against the cheapest of its
	// sources. Cost does not affect which members are sources, or which agent is responsible for an owner. It is called
	// with no lock held. If nil, all members cost the same.
	Cost func(Member) time.Duration
	// FreeDescriptorBytes returns the remaining descriptor budget for an owner, in bytes. It is called with locks held,
	// so it must not block or call back. If nil, there is no limit.
	FreeDescriptorBytes func(nodecache.OwnerKey) int
	// History is the call history to share with other agents. If nil, this agent does not share it.
	History *callhistory.History
	// Detected has the detected ports to share with other agents. If nil, this agent does not share them.
	Detected *detection.Ports
	Logger   *slog.Logger // optional
	// Metrics registers the exchange's metrics. It may be nil.
	Metrics prometheus.Registerer

	// decode overrides the decode function in simulations, where exchanges share decoded records.
	decode func(*peerv1.Record) (*Record, error)
}

// Exchange shares discovery results between a cluster's agents. Its methods are safe for concurrent use. Only Run, Wait
// and the Serve methods block.
type Exchange struct {
	// Read-only; see Options.
	node                string
	dir                 Directory
	identity            *Identity
	network             Network
	scheduler           *schedule.Scheduler
	trust               Trust
	remote              bool
	cost                func(Member) time.Duration
	freeDescriptorBytes func(nodecache.OwnerKey) int
	history             *callhistory.History
	detected            *detection.Ports
	log                 *slog.Logger
	decode              func(*peerv1.Record) (*Record, error)

	started        time.Time
	metrics        *metrics
	wantedFetches  *rate.Limiter // fetches with a waiting caller
	overdueFetches *rate.Limiter // other fetches
	newSyncs       *rate.Limiter // streams to other agents
	servedFetches  *rate.Limiter // incoming fetches
	wake           chan struct{} // capacity 1; wakes Run
	collector      Collector     // set by Attach, before Run

	// mu guards the fields below. The directory's locks may be taken under mu.
	mu sync.Mutex

	// The members, and whether this agent may collect.
	members        *memberSet // nil before SetMembers
	membersSince   time.Time
	nodesChangedAt time.Time
	keyPublishedAt time.Time // zero until this agent's key is visible to peers
	synced         bool      // the initial sync is complete, or there is no peer
	ready          bool      // this agent may collect: it is synced and membership is stable

	// The owners' records. Each record in recent is sent to each peer once.
	records      map[ownerKey]*Record
	keptFiles    map[ownerKey][]fileHash // for records whose files in the directory differ from allFiles
	sums         [bucketCount]uint64     // per-bucket sums of record IDs
	recent       []receivedRecord        // the latest records, in order of arrival
	recentOffset int                     // how many records were removed from the front of recent
	files        *fileStore
	changed      chan struct{} // closed by notifyLocked; nil if no goroutine is waiting

	// Records that are not yet in effect.
	notYetValid  map[ownerKey]pendingRecord // their pod or key may appear soon
	withoutFiles map[ownerKey]pendingRecord
	missingFiles map[fileHash][]ownerKey // owners whose record in withoutFiles needs or needed the file

	// The owners.
	hosted      map[ownerKey]*hostedOwner  // owners with an eligible pod on this node
	pending     map[ownerKey]*pendingOwner // owners with no result yet
	reviewQueue map[ownerKey]struct{}

	// The other agents.
	peers          map[string]*peerState
	syncs          map[string]*syncClient // the streams to other agents
	syncMembers    *memberSet             // the members at the last update of syncs
	nextSyncUpdate time.Time              // deadline for the next update of syncs
}

// New returns an exchange with no members. This agent is not responsible for any owner until SetMembers is called.
func New(o Options) *Exchange {
	x := &Exchange{
		node: o.Node, dir: o.Directory, identity: o.Identity, network: o.Network, scheduler: o.Scheduler, trust: o.Trust,
		remote: o.Remote, cost: o.Cost, freeDescriptorBytes: o.FreeDescriptorBytes, history: o.History, log: o.Logger, decode: o.decode,
		detected: o.Detected,

		started:        time.Now(),
		wantedFetches:  rate.NewLimiter(wantedRate, wantedBurst),
		overdueFetches: rate.NewLimiter(overdueRate, overdueBurst),
		newSyncs:       rate.NewLimiter(newSyncRate, newSyncBurst),
		servedFetches:  rate.NewLimiter(serveRate, serveBurst),
		wake:           make(chan struct{}, 1),
		records:        map[ownerKey]*Record{},
		keptFiles:      map[ownerKey][]fileHash{},
		files:          newFileStore(),
		notYetValid:    map[ownerKey]pendingRecord{},
		withoutFiles:   map[ownerKey]pendingRecord{},
		missingFiles:   map[fileHash][]ownerKey{},
		hosted:         map[ownerKey]*hostedOwner{},
		pending:        map[ownerKey]*pendingOwner{},
		reviewQueue:    map[ownerKey]struct{}{},
		peers:          map[string]*peerState{},
		syncs:          map[string]*syncClient{},
	}
	if x.log == nil {
		x.log = slog.New(slog.DiscardHandler)
	}
	if x.decode == nil {
		x.decode = decode
	}
	x.metrics = newMetrics(o.Metrics, x)
	return x
}

// Attach sets the collector. Call it once, before Run. It is separate from New because the collector and the exchange
// depend on each other.
func (x *Exchange) Attach(c Collector) { x.collector = c }

// Run exchanges records until ctx is done, and returns once all its streams have ended. The directory should already
// hold the first pod list. Call Run once, while the scheduler is running.
func (x *Exchange) Run(ctx context.Context) {
	sub := x.dir.Changes()
	defer sub.Close()
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() {
		for {
			keys, err := sub.Next(ctx)
			if err != nil {
				return
			}
			for _, key := range keys {
				x.review(unique.Make(key))
			}
		}
	})
	if x.history != nil {
		running.Go(func() { x.fetchHistory(ctx) })
	}
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	batch := time.NewTimer(0) // batches wake-ups so that they share one fetch
	defer batch.Stop()
	cleaned := time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-x.wake:
			batch.Reset(fetchBatchDelay)
			continue
		case <-batch.C:
		case <-ticker.C:
		}
		now := time.Now()
		x.updateReady(now)
		x.reviewQueued()
		x.updateSyncs(ctx, &running)
		x.considerStableOwners()
		x.startFetches()
		x.expirePending(now)
		if now.Sub(cleaned) >= time.Minute {
			cleaned = now
			x.removeUnusedFiles()
		}
	}
}

// wakeUp makes Run do its periodic work now.
func (x *Exchange) wakeUp() { notify.Wake(x.wake) }

// notifyLocked wakes the goroutines that wait for a change.
func (x *Exchange) notifyLocked() {
	if x.changed != nil {
		close(x.changed)
		x.changed = nil
	}
}

// changedLocked returns a channel that is closed at the next change.
func (x *Exchange) changedLocked() <-chan struct{} {
	if x.changed == nil {
		x.changed = make(chan struct{})
	}
	return x.changed
}

// uptime is the clock for pending owners. Every owner is pending at startup, and a Duration is a third of the size of a
// time.Time.
func (x *Exchange) uptime() time.Duration { return time.Since(x.started) }

// SetMembers replaces the members, which are all reachable agents in the cluster. The list may include this node's
// agent.
func (x *Exchange) SetMembers(members []Member) { x.setMemberSet(newMemberSet(members)) }

func (x *Exchange) setMemberSet(s *memberSet) {
	x.mu.Lock()
	if x.members != nil && x.members.equal(s) {
		x.mu.Unlock()
		return
	}
	now := time.Now()
	if x.members == nil {
		x.membersSince = now
	}
	if x.members == nil || !x.members.hasSameNodes(s) {
		x.nodesChangedAt = now
	}
	x.members = s
	for node, p := range x.peers {
		if s.byNode[node] == nil && p.streams == 0 {
			delete(x.peers, node)
		}
	}
	if len(s.ring) == 0 || len(s.ring) == 1 && s.byNode[x.node] != nil {
		x.synced = true // there is no other agent
	}
	for key := range x.notYetValid {
		x.reviewQueue[key] = struct{}{}
	}
	x.reviewHostedLocked()
	x.notifyLocked()
	x.mu.Unlock()

	x.network.Retain(s.ring)
	x.wakeUp()
}

// reviewHostedLocked queues the owners for which this agent may have gained or lost responsibility.
func (x *Exchange) reviewHostedLocked() {
	for key := range x.hosted {
		x.reviewQueue[key] = struct{}{}
	}
	x.wakeUp()
}

// updateReady lets this agent collect once the initial sync is complete and membership is stable, or after
// maxStableWait.
func (x *Exchange) updateReady(now time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.ready || x.members == nil {
		return
	}
	if x.keyPublishedAt.IsZero() && x.isKeyPublishedLocked() {
		x.keyPublishedAt = now
	}
	waited := now.Sub(x.membersSince)
	hasTimedOut := !x.keyPublishedAt.IsZero() && now.Sub(x.keyPublishedAt) >= firstSyncTimeout
	synced := x.synced || hasTimedOut
	if (!synced || now.Sub(x.nodesChangedAt) < stableTime) && waited < maxStableWait {
		return
	}
	x.ready = true
	for key, p := range x.pending {
		p.nextFetch += waited // no agent was collecting during the wait
		hosts, _ := x.dir.CollectableNodes(key.Value())
		p.exhausted = !slices.ContainsFunc(hosts, x.isReachableLocked) // the members may have been unknown before
	}
	x.reviewHostedLocked()
	x.notifyLocked()
}

// isKeyPublishedLocked reports whether this agent's key has appeared in its own watch, and so is visible to peers.
func (x *Exchange) isKeyPublishedLocked() bool {
	return x.trust != nil || x.members.byKey[x.identity.Fingerprint()] == x.node
}

// Place implements [collect.Placement].
func (x *Exchange) Place(o *nodecache.Owner) collect.Place {
	x.mu.Lock()
	ready := x.ready // never cleared once set
	x.mu.Unlock()
	if !ready {
		return collect.Elsewhere
	}
	nodesOf := func(pods []nodecache.PodView) []string {
		nodes := make([]string, 0, len(pods))
		for _, p := range pods {
			nodes = append(nodes, p.Node)
		}
		return nodes
	}
	pods := slices.DeleteFunc(slices.Clone(o.Pods), func(p nodecache.PodView) bool { return p.WhyNotCollectable("") != "" })
	hosts := nodesOf(pods)
	var newImages []string // nodes whose pods run unqueried images; these pods have their own responsible agent
	if o.Info != nil {
		newImages = nodesOf(collect.PodsWithNewImages(o.Info, pods))
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	key := unique.Make(o.Key)
	pending := x.pending[key]
	switch first := firstNode(o.Key, hosts, x.isReachableLocked); {
	case first == x.node, len(newImages) > 0 && firstNode(o.Key, newImages, x.isReachableLocked) == x.node:
		isStable := pending != nil && pending.areHostsStable(x.hosted[key], x.uptime())
		if (o.Knowledge != nodecache.Unknown || isStable) && slices.Contains(hosts, x.node) {
			return collect.OwnNode
		}
	case first == "" && x.remote && pending != nil && pending.wanted:
		return collect.AnyNode
	}
	return collect.Elsewhere
}

// Author returns the node whose agent signed the owner's record, or "" if there is no record.
func (x *Exchange) Author(key nodecache.OwnerKey) string {
	x.mu.Lock()
	defer x.mu.Unlock()
	if r := x.records[unique.Make(key)]; r != nil {
		return r.node
	}
	return ""
}

// Directory is the part of [nodecache.Directory] that an [Exchange] uses; see
// [WrapDirectory].
type Directory interface {
	// Changes returns a subscription that first yields every current owner.
	Changes() Subscription
	// The remaining methods match nodecache.Directory.
	CollectableNodes(key nodecache.OwnerKey) (nodes []string, there bool)
	CollectResult(key nodecache.OwnerKey) nodecache.CollectResult
	CommitFromPeer(key nodecache.OwnerKey, node string, info *nodecache.Info) error
	FailFromPeer(key nodecache.OwnerKey, node string, f nodecache.Failure) error
}

// Subscription yields changed owners, as [nodecache.Subscription] does.
type Subscription interface {
	Next(context.Context) ([]nodecache.OwnerKey, error)
	Close()
}

// WrapDirectory adapts a [nodecache.Directory] for use by an [Exchange].
func WrapDirectory(d *nodecache.Directory) Directory { return directory{d} }

type directory struct{ *nodecache.Directory }

func (d directory) Changes() Subscription { return d.Subscribe() }
