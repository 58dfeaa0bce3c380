// Package nodecache implements the owner directory: an in-memory index of the cluster's pods, their owners, the gRPC
// services that they serve, and the Services and routes that point to them. It does not depend on Kubernetes, gRPC or
// xDS types.
//
// # Owner lifecycle
//
// An owner is one revision of a workload, such as a ReplicaSet. The agent discovers an owner's gRPC services by sending
// a reflection query to one of its pods, which is called a collect. [Knowledge] tracks the progress:
//
//	first pod ──▶ Unknown ──Begin──▶ Collecting ──Commit──▶ Known, or None without services
//	                 ▲                │      │
//	                 └────Abandon─────┘      └────Fail────▶ Failed ──Begin──▶ Collecting
//
//	last pod removed ──▶ retained ──Expire──▶ forgotten
//	                        └──next pod──▶ Known, None or Unknown, in a new generation
//
// A pod's address is visible immediately; readers never wait for a collect. A collect runs between Begin and Commit
// without holding the lock. Its [Reservation] records the owner's generation, and Commit returns [ErrStale] if that
// generation has ended.
//
// Results are retained for [Options.Keep] after the last pod is removed, so a pod restart or a brief scale to zero
// needs no new collect. A [Checkpoint] preserves results across agent restarts.
//
// # Joined views
//
// Pods, Services, EndpointSlices and routes can arrive in any order. The directory joins them when it builds a view. An
// [Owner] contains its pods, their Services and the route matches that target those Services. A [ServiceView] contains
// its endpoints and their pods. An Owner also lists the services that it inherits from earlier revisions of its
// [Workload]; see [InheritedService].
//
// A [Subscription] delivers the keys of changed owners and Services. The subscriber then reads their current views.
package nodecache

import (
	"cmp"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/nodecache/internal/filebudget"
)

// Options configures a [Directory]. The zero value is valid.
type Options struct {
	// Keep is how long an owner is retained after its last pod is removed. It defaults to 10 minutes. The first
	// [Directory.Expire] after that time removes the owner.
	Keep time.Duration
	// Descriptors limits the descriptor files that are kept.
	Descriptors DescriptorBudget
	// BudgetFactor multiplies each namespace's budgets for routes, gRPC services and discovered names. It defaults to 1.
	BudgetFactor int
	// MemoryLimit is the agent's memory limit in bytes, to which the budgets are proportional. It defaults to the limit that
	// Go's memory limit implies, or else to 1 GiB.
	MemoryLimit int64
}

// Directory is the owner directory. All methods are safe for concurrent use and block only on its lock.
type Directory struct {
	// These fields are read-only.
	keep         time.Duration
	book         *budget.Book
	maxNameBytes int
	onRefused    func(object, reason string)

	// mu protects all fields below. Each decision and the resulting change happen in one critical section, which never
	// blocks. Subscription.mu may be acquired while mu is held.
	mu sync.RWMutex

	generation    uint64 // most recently assigned generation
	owners        map[OwnerKey]*ownerRecord
	workloads     map[Workload][]OwnerKey // revisions, with or without pods
	infoChanges   uint64                  // see InfoChanges
	descriptors   *filebudget.Budget      // counts the files of all infos
	nameBytes     map[string]int          // of all infos, by namespace
	ownerLedger   *budget.Ledger[serviceClaim]
	endpointBytes fairshare.Usage // the sum of ownerRecord.endpointBytes, by namespace

	pods            map[string]*Pod       // pods that receive calls, by UID
	podByAddr       map[netip.Addr]*Pod   // the pod that owns each address
	otherPodsByAddr map[netip.Addr][]*Pod // other pods with the same address; usually empty
	podsByNode      map[string][]*Pod     // unordered
	// notServing holds, by UID, the pods that receive no calls but may do so later, are terminating, or are still
	// listed in an EndpointSlice. starting is the subset that may receive calls later.
	notServing map[string]*Pod
	starting   map[OwnerKey][]*Pod
	startingOf map[Workload][]OwnerKey // the keys of starting
	unready    unreadyPods
	// nodeNotReady indexes the pods with NodeNotReady set, by UID. Each is also in pods or notServing.
	nodeNotReady map[string]*Pod

	services   services
	routes     routes
	nodeStates map[string]NodeState // copy-on-write; nil before SetNodeStates

	hasPolicies      bool                 // some pod has had a Policy
	workloadPolicies map[Workload]*Policy // as of the last notification

	subs        map[*Subscription]struct{}
	serviceSubs map[*Subscription]struct{} // the subset of subs that watches Services
}

// ownerRecord is the directory's state for one owner. See the package comment for its lifecycle.
type ownerRecord struct {
	key      OwnerKey
	workload Workload
	created  time.Time       // creation time of this generation's oldest pod
	oldest   time.Time       // creation time of the oldest pod in any generation
	services []*ServicePorts // Services of the current pods, or of the last pod
	info     *Info           // discovery result; nil if there is none
	// infoNamespace is the namespace whose descriptor budget is charged for info.
	infoNamespace string
	traits        methodTraits // from the descriptors of info, including those that exceeded the budget
	claim         serviceClaim // as last charged

	// The following fields are set while the owner has pods.

	generation      uint64
	pods            []*Pod // sorted by Pod.Compare
	oldestPod       *Pod
	knowledge       Knowledge
	knowledgeBefore Knowledge // while Collecting: the state that Abandon restores
	collectAgain    bool      // while Collecting: a new port appeared that this collect may miss
	failure         Failure   // while Failed
	endpointBytes   int       // charged for the endpoints of its gRPC services
	maxTargets      int       // the number of pods for which there is room, or 0 if there is room for all

	// The following fields are set while the owner is retained without pods.

	last     *Common // of the last pod
	lastInfo *Info   // info plus the last pod's declared services; may be nil
	expires  time.Time
}

func (r *ownerRecord) isRetained() bool { return r.last != nil }

// isSaved reports whether the owner belongs in a checkpoint.
func (r *ownerRecord) isSaved() bool { return r.info != nil || r.isRetained() }

// common returns the shared fields of the current pods, or of the last pod.
func (r *ownerRecord) common() *Common {
	switch {
	case r.isRetained():
		return r.last
	case len(r.pods) > 0:
		return r.pods[0].Common
	}
	return &Common{} // the first pod is being added
}

// New returns an empty directory.
func New(o Options) *Directory {
	scale := budget.ProcessScale(o.BudgetFactor)
	scale.Memory = cmp.Or(o.MemoryLimit, scale.Memory)
	book := budget.NewBook(scale)
	return &Directory{
		book:             book,
		endpointBytes:    fairshare.Usage{},
		maxNameBytes:     scale.Of(budget.Discovered),
		onRefused:        func(string, string) {},
		nameBytes:        map[string]int{},
		ownerLedger:      budget.NewLedger[serviceClaim](book, budget.Services, nil),
		keep:             cmp.Or(o.Keep, 10*time.Minute),
		owners:           map[OwnerKey]*ownerRecord{},
		workloads:        map[Workload][]OwnerKey{},
		descriptors:      filebudget.New(filebudget.Limits(o.Descriptors.orDefault(scale))),
		pods:             map[string]*Pod{},
		podByAddr:        map[netip.Addr]*Pod{},
		otherPodsByAddr:  map[netip.Addr][]*Pod{},
		podsByNode:       map[string][]*Pod{},
		notServing:       map[string]*Pod{},
		starting:         map[OwnerKey][]*Pod{},
		startingOf:       map[Workload][]OwnerKey{},
		unready:          unreadyPods{byOwner: map[OwnerKey][]*Pod{}, byAddr: map[netip.Addr][]*Pod{}},
		nodeNotReady:     map[string]*Pod{},
		services:         newServices(),
		routes:           newRoutes(book),
		workloadPolicies: map[Workload]*Policy{},
		subs:             map[*Subscription]struct{}{},
		serviceSubs:      map[*Subscription]struct{}{},
	}
}

// OnRefused registers f to be called when a route or an owner stops fitting in its namespace's budget. Call it before
// the first object arrives. f runs with the directory's lock held, so it must not block, log or call the directory.
func (d *Directory) OnRefused(f func(object, reason string)) { d.onRefused = f }

// BudgetFactor returns [Options.BudgetFactor].
func (d *Directory) BudgetFactor() int { return d.book.Scale.Factor }

// Expect preallocates space for the given number of pods. It does nothing if the directory already has pods.
func (d *Directory) Expect(pods int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.pods) == 0 {
		d.pods, d.podByAddr = make(map[string]*Pod, pods), make(map[netip.Addr]*Pod, pods)
	}
}

// UpsertPod adds a pod or replaces the pod with the same UID, even if its owner has changed. It atomically removes the
// pods whose UIDs are in replaces, because a pod that was deleted and recreated with the same name can arrive as a
// single update. Upserting an Absent pod removes it. An unchanged pod notifies no subscribers.
//
// It returns a reservation for the pod's owner, or the zero Reservation for an Absent pod.
func (d *Directory) UpsertPod(p *Pod, replaces ...string) Reservation {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, uid := range replaces {
		if uid != p.UID {
			d.deletePod(uid)
		}
	}
	return d.upsertPod(p)
}

// UpsertPods is like [Directory.UpsertPod] for a batch of pods, applied atomically. Keep batches small, because they
// block readers. Grouping the pods by owner is faster.
func (d *Directory) UpsertPods(pods []*Pod) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(pods) > 0 {
		n := 1
		for n < len(pods) && pods[n].Owner == pods[0].Owner {
			n++
		}
		d.upsertPodsOfOwner(pods[:n])
		pods = pods[n:]
	}
}

// upsertPodsOfOwner upserts pods that share an owner, with a single notification for new pods. d.mu must be held.
func (d *Directory) upsertPodsOfOwner(pods []*Pod) {
	var rec *ownerRecord
	added := false
	for _, p := range pods {
		if d.pods[p.UID] != nil || d.notServing[p.UID] != nil || p.isAbsent() || d.withOwnOwner(p) != p {
			d.upsertPod(p)
			rec = nil // the generation may have ended
			continue
		}
		if rec == nil {
			rec = d.ensureOwner(p)
		}
		d.applyEndpointsOfPod(rec, p)
		d.addPod(rec, p)
		d.servicesOfPodChanged(p)
		added = true
	}
	if added {
		d.ownerChanged(pods[0].Owner)
	}
}

// upsertPod is UpsertPod with d.mu held.
func (d *Directory) upsertPod(p *Pod) Reservation {
	p = d.withOwnOwner(p)
	if p.NodeNotReady {
		d.nodeNotReady[p.UID] = p
	} else {
		delete(d.nodeNotReady, p.UID)
	}
	p = d.applyReadiness(p)
	if p.isAbsent() {
		d.removePod(p.UID, nil)
		d.setNotServing(p)
		return Reservation{}
	}
	old := d.pods[p.UID]
	if old != nil && old.Equal(p) {
		return Reservation{Key: p.Owner, Generation: d.owners[p.Owner].generation}
	}
	rec := d.ensureOwner(p)
	d.applyEndpointsOfPod(rec, p)
	if old != nil {
		d.removePod(p.UID, rec)
	}
	d.addPod(rec, p)
	d.podChanged(p)
	return Reservation{Key: p.Owner, Generation: rec.generation}
}

// ensureOwner returns the record of the pod's owner, starting a new generation if the owner has no pods. d.mu must be
// held.
func (d *Directory) ensureOwner(p *Pod) *ownerRecord {
	old := d.owners[p.Owner]
	if old != nil && !old.isRetained() {
		return old
	}
	d.generation++
	rec := &ownerRecord{key: p.Owner, workload: p.Workload, generation: d.generation}
	if old != nil {
		d.removeRevision(old)
		rec.services, rec.oldest, rec.info, rec.infoNamespace = old.services, old.oldest, old.info, old.infoNamespace
		rec.traits, rec.claim = old.traits, old.claim
	}
	if rec.info != nil {
		d.infoChanges++
		rec.knowledge = knowledgeOf(rec.info)
	}
	if len(d.workloads[rec.workload]) > 0 {
		d.infoChanges++ // inheritance by the new pod may extend another revision's retention
	}
	d.owners[p.Owner] = rec
	d.addRevision(rec)
	return rec
}

// addPod adds a pod whose UID is not in d.pods. d.mu must be held.
func (d *Directory) addPod(rec *ownerRecord, p *Pod) {
	d.removeNotServing(p.UID)
	i, _ := slices.BinarySearchFunc(rec.pods, p, (*Pod).Compare)
	rec.pods = slices.Insert(rec.pods, i, p)
	if rec.oldestPod == nil || compareAge(p, rec.oldestPod) < 0 {
		rec.oldestPod = p
	}
	rec.created, rec.oldest = earlier(rec.created, p.Created), earlier(rec.oldest, p.Created)
	d.pods[p.UID] = p
	d.podsByNode[p.Node] = append(d.podsByNode[p.Node], p)
	d.hasPolicies = d.hasPolicies || p.Policy != nil
	d.addAddresses(p)
}

// RemovePod removes the pod with the given UID, if it exists.
func (d *Directory) RemovePod(uid string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.deletePod(uid)
}

// removePod removes a pod. Removing an owner's last pod ends its generation, unless the owner is refilled, to which the
// caller is about to add a pod. d.mu must be held.
func (d *Directory) removePod(uid string, refilled *ownerRecord) {
	p := d.pods[uid]
	if p == nil {
		return
	}
	delete(d.pods, uid)
	d.removeFromNode(p)
	d.removeAddresses(p)
	rec := d.owners[p.Owner]
	ends := len(rec.pods) == 1 && rec != refilled
	if ends {
		d.extendInherited(rec)
	}
	rec.pods = slices.DeleteFunc(rec.pods, func(q *Pod) bool { return q == p })
	if rec.oldestPod == p {
		rec.oldestPod = nil
		if len(rec.pods) > 0 {
			rec.oldestPod = slices.MinFunc(rec.pods, compareAge)
		}
	}
	if ends {
		d.endGeneration(rec, p.Common)
		d.notifyRevisions(rec)
	}
	d.podChanged(p)
}

// removeFromNode removes the pod from podsByNode. d.mu must be held.
func (d *Directory) removeFromNode(p *Pod) {
	pods := d.podsByNode[p.Node]
	i, last := slices.Index(pods, p), len(pods)-1
	pods[i], pods[last] = pods[last], nil
	if last == 0 {
		delete(d.podsByNode, p.Node)
	} else {
		d.podsByNode[p.Node] = pods[:last]
	}
}

// endGeneration retains an owner that has lost its last pod, or removes it if there is nothing to retain. d.mu must be
// held.
func (d *Directory) endGeneration(rec *ownerRecord, last *Common) {
	lastInfo := withDeclared(rec.info, last.Declared)
	if lastInfo == nil && last.Policy == nil && !d.hasPolicy(rec) {
		d.forgetOwner(rec)
		return
	}
	d.infoChanges++
	d.releaseEndpoints(rec)
	retained := &ownerRecord{
		key: rec.key, workload: rec.workload, created: rec.created, oldest: rec.oldest, services: rec.services,
		info: rec.info, infoNamespace: rec.infoNamespace, last: last, lastInfo: lastInfo, expires: time.Now().Add(d.keep),
		claim: rec.claim,
	}
	d.owners[rec.key] = retained
	d.chargeOwner(retained)
	if d.isRefused(retained) {
		d.forgetOwner(retained)
	}
}

// forgetOwner removes the record of an owner without pods. d.mu must be held.
func (d *Directory) forgetOwner(rec *ownerRecord) {
	d.releaseInfo(rec)
	d.unsetServices(rec)
	d.removeRevision(rec)
	delete(d.owners, rec.key)
	d.releaseEndpoints(rec)
	d.chargeClaim(rec.claim)
}

// Expire removes the owners that have been retained for longer than [Options.Keep] as of now, and returns how many it
// removed. An owner is kept as long as pods of a later revision inherit services from it.
func (d *Directory) Expire(now time.Time) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	var due []*ownerRecord
	for _, rec := range d.owners {
		if rec.isRetained() && (!now.Before(rec.expires) || d.isRefused(rec)) {
			due = append(due, rec)
		}
		if rec.maxTargets > 0 {
			d.notifyOwner(rec.key) // other owners may have made room
		}
	}
	// Order matters: removing one owner can change whether another is still needed.
	slices.SortFunc(due, func(a, b *ownerRecord) int {
		return cmp.Or(a.expires.Compare(b.expires), a.key.compare(b.key))
	})
	n := 0
	for _, rec := range due {
		if d.isInheritedFrom(rec) {
			continue
		}
		d.forgetOwner(rec)
		d.infoChanges++
		d.notifyOwner(rec.key)
		d.notifyRevisions(rec)
		for _, p := range rec.services {
			d.serviceChanged(p.Key())
		}
		n++
	}
	return n
}

// setNotServing tracks a pod that receives no calls, as long as it may do so later, is terminating, or is listed in an
// EndpointSlice. d.mu must be held.
func (d *Directory) setNotServing(p *Pod) {
	old := d.notServing[p.UID]
	starting := p.State == Absent && (p.Reason == ReasonNotReady || p.Reason == ReasonNoAddress)
	kept := starting || isUnready(p) || len(d.services.ofPod[p.UID]) > 0
	if old == nil && !kept || old != nil && kept && old.Equal(p) {
		return
	}
	d.removeNotServing(p.UID)
	if kept {
		d.notServing[p.UID] = p
		d.addUnready(p)
	}
	if starting {
		if len(d.starting[p.Owner]) == 0 {
			d.startingOf[p.Workload] = append(slices.Clip(d.startingOf[p.Workload]), p.Owner)
		}
		d.starting[p.Owner] = append(slices.Clip(d.starting[p.Owner]), p)
	}
	d.podChanged(p)
}

// removeNotServing undoes setNotServing. d.mu must be held.
func (d *Directory) removeNotServing(uid string) {
	if p := d.notServing[uid]; p != nil {
		delete(d.notServing, uid)
		if removeFromList(d.starting, p.Owner, p); len(d.starting[p.Owner]) == 0 {
			removeFromList(d.startingOf, p.Workload, p.Owner)
		}
		d.removeUnready(p)
	}
}

// deletePod removes a deleted pod. Its endpoints stop receiving calls immediately, without waiting for the
// EndpointSlice update. d.mu must be held.
func (d *Directory) deletePod(uid string) {
	p := cmp.Or(d.pods[uid], d.notServing[uid])
	if p == nil {
		return
	}
	d.removePod(uid, nil)
	deleted := *p
	deleted.State, deleted.Reason, deleted.Unready, deleted.NodeNotReady = Absent, ReasonDeleted, false, false
	delete(d.nodeNotReady, uid)
	d.setNotServing(&deleted)
}

// addAddresses indexes a pod by its addresses. Host-network pods are not indexed. d.mu must be held.
//
// Addresses are reused immediately, so two pods can briefly share one. The pod that sorts first by comparePodsAtAddress
// owns it, regardless of arrival order.
func (d *Directory) addAddresses(p *Pod) {
	for a := range p.ownAddresses() {
		switch q := d.podByAddr[a]; {
		case q == p: // listed twice
		case q == nil:
			d.podByAddr[a] = p
		case comparePodsAtAddress(p, q) < 0:
			d.podByAddr[a] = p
			d.otherPodsByAddr[a] = append(d.otherPodsByAddr[a], q)
			d.podChanged(q)
		case !slices.Contains(d.otherPodsByAddr[a], p):
			d.otherPodsByAddr[a] = append(d.otherPodsByAddr[a], p)
		}
	}
}

// removeAddresses undoes addAddresses. d.mu must be held.
func (d *Directory) removeAddresses(p *Pod) {
	for a := range p.ownAddresses() {
		others := d.otherPodsByAddr[a]
		switch {
		case d.podByAddr[a] != p:
			removeFromList(d.otherPodsByAddr, a, p)
		case len(others) == 0:
			delete(d.podByAddr, a)
		default:
			next := slices.MinFunc(others, comparePodsAtAddress)
			d.podByAddr[a] = next
			d.podChanged(next)
			removeFromList(d.otherPodsByAddr, a, next)
		}
	}
}

// comparePodsAtAddress orders pods that share an address: Serving before Draining, then newest first.
func comparePodsAtAddress(a, b *Pod) int {
	return cmp.Or(
		cmp.Compare(a.State, b.State), // Serving sorts first
		b.Created.Compare(a.Created),
		cmp.Compare(b.UID, a.UID),
	)
}

// removeFromList removes v from the list at key, and deletes the key if the list becomes empty. It copies the list,
// because views may share it.
func removeFromList[K, V comparable](lists map[K][]V, key K, v V) {
	left := slices.DeleteFunc(slices.Clone(lists[key]), func(o V) bool { return o == v })
	if len(left) > 0 {
		lists[key] = left
	} else {
		delete(lists, key)
	}
}
