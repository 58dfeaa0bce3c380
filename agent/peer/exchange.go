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
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Collector is the part of [collect.Collector] that an [Exchange] uses.
type Collector interface {
	// Consider is called when this agent may be in charge of the owners now, or no more.
	Consider(keys ...nodecache.OwnerKey)
}

// Options configures an [Exchange].
type Options struct {
	Node      string              // required
	Directory Directory           // required
	Identity  *Identity           // required
	Network   Network             // required
	Scheduler *schedule.Scheduler // required: fetches run in its group peer-fetch
	// Trust is nil if the Keys of the members count.
	Trust Trust
	// Remote allows this agent to query pods of other nodes, if none of their nodes has an
	// agent and a caller of this node waits. [collect.ScopeCluster] is needed too.
	Remote bool
	// Cost returns the round-trip time of a connection to a member; nil: all are equal. Of
	// the members from which this agent receives records, it asks the cheapest first for
	// everything. Cost has no influence on which members these are, or on which agent is
	// in charge. No lock is held when Cost is called.
	Cost func(Member) time.Duration
	// FreeDescriptorBytes returns how many bytes of descriptors may still be kept for an
	// owner; nil: no limit. It is called under locks: it must not block or call back.
	FreeDescriptorBytes func(nodecache.OwnerKey) int
	// History is who has called which method. Agents share it; nil: this one does not.
	History *callhistory.History
	Logger  *slog.Logger // nil: none
	// Metrics registers the metrics; nil registers none.
	Metrics prometheus.Registerer

	// decode replaces decode in simulations, where exchanges share what they decoded.
	decode func(*peerv1.Record) (*Record, error)
}

// Exchange shares what the agents of a cluster collected. Its methods are safe for
// concurrent use. Only Run, Wait and the Serve methods block.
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
	log                 *slog.Logger
	decode              func(*peerv1.Record) (*Record, error)

	started        time.Time
	metrics        *metrics
	wantedFetches  *rate.Limiter // fetches for which a caller waits
	overdueFetches *rate.Limiter // other fetches
	newSyncs       *rate.Limiter // streams to other agents
	servedFetches  *rate.Limiter // fetches of other agents
	wake           chan struct{} // capacity 1: Run has something to do
	collector      Collector     // set by Attach, before Run

	// mu guards the fields below. The directory's locks may be taken under mu.
	mu sync.Mutex

	// The members, and whether this agent may collect.
	members        *memberSet // nil before SetMembers
	membersSince   time.Time
	nodesChangedAt time.Time
	synced         bool // the records of others are here, or no other agent answers
	ready          bool // to collect: synced, and the nodes are stable

	// The records of owners. Other agents receive each record of recent once.
	records      map[ownerKey]*Record
	keptFiles    map[ownerKey][]fileHash // of the records for which the directory keeps other files than allFiles
	sums         [bucketCount]uint64     // of the ids of the records
	recent       []receivedRecord        // the last records, in the order in which they came
	recentOffset int                     // how many records were removed from the front of recent
	files        *fileStore
	changed      chan struct{} // closed by notifyLocked; nil while no goroutine waits

	// The records that do not count yet.
	notYetValid  map[ownerKey]pendingRecord // their pod or key may appear soon
	withoutFiles map[ownerKey]pendingRecord
	missingFiles map[fileHash][]ownerKey // owners whose record in withoutFiles needs the file, or did

	// The owners.
	hosted      map[ownerKey]*hostedOwner  // with a pod on this node that may be queried
	pending     map[ownerKey]*pendingOwner // without any result
	reviewQueue map[ownerKey]struct{}

	// The other agents.
	peers          map[string]*peerState
	syncs          map[string]*syncClient // the streams to other agents
	syncMembers    *memberSet             // for which syncs was updated last
	nextSyncUpdate time.Time              // at the latest
}

// New returns an exchange without members. This agent is in charge of no owner before
// SetMembers is called.
func New(o Options) *Exchange {
	x := &Exchange{
		node: o.Node, dir: o.Directory, identity: o.Identity, network: o.Network, scheduler: o.Scheduler, trust: o.Trust,
		remote: o.Remote, cost: o.Cost, freeDescriptorBytes: o.FreeDescriptorBytes, history: o.History, log: o.Logger, decode: o.decode,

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

// Attach sets the collector. It is called once, before Run: the collector and the exchange
// need one another.
func (x *Exchange) Attach(c Collector) { x.collector = c }

// Run exchanges records until ctx ends, and returns when all its streams have ended. The
// directory should have the first list of pods. Run is called once; the scheduler must run
// at the same time.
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
	batch := time.NewTimer(0) // a wake-up waits for more, so that they share one fetch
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

// wakeUp lets Run do now what it does at each tick.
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

// uptime is the clock of pending owners. At the start every owner is pending, and a time.Time is
// three times as large.
func (x *Exchange) uptime() time.Duration { return time.Since(x.started) }

// SetMembers replaces the members: all agents of the cluster that can be reached, with or
// without the agent of this node.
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

// reviewHostedLocked queues the owners of which this agent may be in charge now, or no more.
func (x *Exchange) reviewHostedLocked() {
	for key := range x.hosted {
		x.reviewQueue[key] = struct{}{}
	}
	x.wakeUp()
}

// updateReady lets this agent collect once the records of others are here and the nodes are
// stable, or after maxStableWait.
func (x *Exchange) updateReady(now time.Time) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.ready || x.members == nil {
		return
	}
	waited := now.Sub(x.membersSince)
	synced := x.synced || waited >= firstSyncTimeout && x.isKeyPublishedLocked()
	if (!synced || now.Sub(x.nodesChangedAt) < stableTime) && waited < maxStableWait {
		return
	}
	x.ready = true
	for key, p := range x.pending {
		p.nextFetch += waited // no agent has collected meanwhile
		hosts, _ := x.dir.Hosts(key.Value())
		p.exhausted = !slices.ContainsFunc(hosts, x.isReachableLocked) // the members may have been unknown before
	}
	x.reviewHostedLocked()
	x.notifyLocked()
}

// isKeyPublishedLocked reports whether other agents can know the key of this agent: this
// agent's own watch has shown the key.
func (x *Exchange) isKeyPublishedLocked() bool {
	return x.trust != nil || x.members.byKey[x.identity.Fingerprint()] == x.node
}

// Place is that of [collect.Placement].
func (x *Exchange) Place(o *nodecache.Owner) collect.Place {
	x.mu.Lock()
	ready := x.ready // once set, it stays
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
	var newImages []string // nodes of pods whose images were never queried: these pods have an agent in charge of their own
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

// Author returns the node whose agent signed the record of the owner; empty if there is no
// record.
func (x *Exchange) Author(key nodecache.OwnerKey) string {
	x.mu.Lock()
	defer x.mu.Unlock()
	if r := x.records[unique.Make(key)]; r != nil {
		return r.node
	}
	return ""
}
