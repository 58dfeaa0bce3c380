package kube

import (
	"cmp"
	"iter"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Store caches every pod, including pods that are absent from the directory, and is the only writer of pods to the
// directory. All methods are safe for concurrent use. A reader waits for at most one small change.
type Store struct {
	dir     *nodecache.Directory
	log     *slog.Logger
	routes  *gateway.Table
	started time.Time
	node    string // the local node; set before the first write
	// agentNamespace is also set before the first write.
	agentNamespace string
	reportIgnored  func(object corev1.ObjectReference, message string) // nil, or set before the first write

	policies     authz.Set     // written under updateMu
	localChanged notify.Signal // see LocalChanged

	// updateMu protects the fields below, and is held across each update of the store and the directory. Either mu or
	// the directory's lock may be acquired under it, but never both.
	updateMu        sync.Mutex
	loggedWarnings  map[string]struct{}
	pendingWarnings []warning // to be logged when updateMu is released
	agents          *Agents   // nil if the agents are not tracked

	// mu protects the fields below.
	mu            sync.RWMutex
	pods          *podrecord.Table
	former        formerPods
	revisions     revisions
	regions       regionCounts
	localTopology podrecord.Topology // from the Node object, which only files provide
	placeRevision uint64             // counts changes to the fields above
	namespaces    map[string]podrecord.Namespace
}

// NewStore returns an empty store that writes to the directory. log may be nil.
func NewStore(dir *nodecache.Directory, log *slog.Logger) *Store {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	return &Store{
		dir:            dir,
		log:            log,
		routes:         gateway.NewTable(dir, log),
		started:        time.Now(),
		loggedWarnings: map[string]struct{}{},
		pods:           podrecord.NewTable(0),
		regions:        regionCounts{},
		namespaces:     map[string]podrecord.Namespace{},
	}
}

// Routes returns the table of Gateway API objects.
func (s *Store) Routes() *gateway.Table { return s.routes }

// SetLocalNode sets the node of this agent. It must be called before the store is used.
func (s *Store) SetLocalNode(node string) { s.node = node }

// TrackAgents returns the agents of the namespace, which the store keeps up to date. It
// must be called once, before any source runs.
func (s *Store) TrackAgents(namespace string) *Agents {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.agents = newAgents(namespace)
	return s.agents
}

// reserve preallocates space for the given number of pods. It has no effect on a non-empty store.
func (s *Store) reserve(pods int) {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.mu.Lock()
	if s.pods.Len() == 0 {
		s.pods = podrecord.NewTable(pods)
	}
	s.mu.Unlock()
	s.dir.Expect(pods)
}

// Upsert adds the record to the store and the directory, which take ownership of it. An unchanged record has no effect.
// A pod with a new UID atomically replaces the pod with the same name.
func (s *Store) Upsert(r *Record) {
	s.updateMu.Lock()
	defer s.unlockAndLog()
	s.warnOfPod((*podrecord.Pod)(r))
	s.upsertLocked((*podrecord.Pod)(r))
}

// writeChunk is the number of pods inserted per lock acquisition.
const writeChunk = 128

// UpsertAll calls [Store.Upsert] for each record, but is faster if most pods are new.
func (s *Store) UpsertAll(records []*Record) {
	pods := make([]*podrecord.Pod, len(records))
	for i, r := range records {
		pods[i] = (*podrecord.Pod)(r)
	}
	s.upsertAll(pods)
}

func (s *Store) upsertAll(pods []*podrecord.Pod) {
	for chunk := range slices.Chunk(pods, writeChunk) {
		s.upsertChunk(chunk)
	}
}

func (s *Store) upsertChunk(records []*podrecord.Pod) {
	s.updateMu.Lock()
	defer s.unlockAndLog()
	for _, r := range records {
		s.warnOfPod(r)
	}
	added := make([]*podrecord.Pod, 0, len(records))
	var known []*podrecord.Pod
	s.mu.Lock()
	for _, r := range records {
		if s.pods.Get(r.Key()) != nil {
			known = append(known, r)
		} else {
			added = append(added, s.putLocked(r))
		}
	}
	s.mu.Unlock()
	pods := make([]*nodecache.Pod, len(added))
	for i, r := range added {
		pods[i] = &r.Pod
		s.agents.update(nil, r)
	}
	s.dir.UpsertPods(pods)
	for _, r := range known {
		s.upsertLocked(r)
	}
}

// putLocked applies the settings and policies of the record's namespace, and adds it to the table. updateMu and mu must
// be held.
func (s *Store) putLocked(r *podrecord.Pod) *podrecord.Pod {
	r = r.InNamespace(s.namespaces[r.Namespace], s.policies.InNamespace(r.Namespace))
	old := s.pods.Get(r.Key())
	if old != nil {
		if old.IsEqual(r) {
			return old
		}
		if old.UID != r.UID || old.Addr != r.Addr {
			s.former.add(old)
		}
		s.regions.add(old, -1)
		s.notifyIfLocalLocked(old)
	}
	if s.revisions.add(r, 1); old != nil {
		s.revisions.add(old, -1)
	}
	s.regions.add(r, 1)
	s.placeRevision++
	s.pods.Put(r)
	s.notifyIfLocalLocked(r)
	return r
}

// notifyIfLocalLocked signals LocalChanged if the pod is on this node, or shares an address with a pod on this node. mu
// must be held for writing, so that a woken reader sees the whole change.
func (s *Store) notifyIfLocalLocked(r *podrecord.Pod) {
	isLocal := r.Node == s.node
	if !isLocal && r.Addr.IsValid() && !r.HostNetwork {
		for other := range s.pods.ByAddr(r.Addr) {
			isLocal = isLocal || other.Node == s.node
		}
	}
	if isLocal {
		s.localChanged.Notify()
	}
}

// LocalChanged returns a channel that is closed at the next change of [Store.LocalPods], of a pod that shares an
// address with one of them, or of whether namespaces and policies are known. Call it before reading them.
func (s *Store) LocalChanged() <-chan struct{} { return s.localChanged.Changed() }

// upsertLocked implements Upsert. updateMu must be held.
func (s *Store) upsertLocked(r *podrecord.Pod) {
	s.mu.Lock()
	old := s.pods.Get(r.Key())
	r = s.putLocked(r)
	s.mu.Unlock()
	if r == old {
		return
	}
	s.agents.update(old, r)
	if old != nil && old.UID != r.UID && s.ownsUIDLocked(old) {
		s.dir.UpsertPod(&r.Pod, old.UID)
	} else {
		s.dir.UpsertPod(&r.Pod)
	}
}

// Remove removes the named pod if its UID is one of uids, or if uids is empty.
func (s *Store) Remove(namespace, pod string, uids ...string) {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	name := nodecache.Name{Namespace: namespace, Name: pod}
	s.mu.Lock()
	old := s.pods.Get(name)
	if old == nil || len(uids) > 0 && !slices.Contains(uids, old.UID) {
		s.mu.Unlock()
		return
	}
	s.pods.Remove(name)
	s.revisions.add(old, -1)
	s.former.add(old)
	s.placeRevision++
	s.regions.add(old, -1)
	s.notifyIfLocalLocked(old)
	s.mu.Unlock()
	s.agents.update(old, nil)
	if s.ownsUIDLocked(old) {
		s.dir.RemovePod(old.UID)
	}
}

// ownsUIDLocked reports whether a removed record's UID is unused by any pod with a different name. In a file source, a
// pod can be renamed and keep its UID. updateMu must be held.
func (s *Store) ownsUIDLocked(old *podrecord.Pod) bool {
	p := s.dir.Pod(old.UID)
	return p == nil || p.Namespace == old.Namespace && p.Name == old.Name
}

// SetNamespace sets whether the namespace disables reflection for its pods. By default it does not.
func (s *Store) SetNamespace(namespace string, collectOff bool) {
	s.setNamespace(namespace, "", podrecord.Namespace{CollectOff: collectOff})
}

// IsStrict reports whether a namespace is labeled for strict mode.
func (s *Store) IsStrict(namespace string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.namespaces[namespace].Strict
}

// setNamespace applies the settings of a namespace to its pods. uid can be empty.
func (s *Store) setNamespace(namespace, uid string, settings podrecord.Namespace) {
	s.updateMu.Lock()
	defer s.unlockAndLog()
	s.warnOfNamespace(namespace, uid, settings.Ignored)
	settings.Ignored = ""
	s.mu.Lock()
	before := s.namespaces[namespace]
	s.namespaces[namespace] = settings
	s.mu.Unlock()
	if before == settings {
		return
	}
	for _, r := range s.InNamespace(namespace) {
		s.upsertLocked((*podrecord.Pod)(r))
	}
}

// UpsertService puts the Service into the directory.
func (s *Store) UpsertService(svc *nodecache.KubeService) {
	s.updateMu.Lock()
	defer s.unlockAndLog()
	s.warnOfService(svc)
	s.dir.UpsertService(svc)
}

// RemoveService removes the named Service if its UID is one of uids, or if uids is empty.
func (s *Store) RemoveService(namespace, service string, uids ...string) {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.dir.RemoveService(nodecache.Name{Namespace: namespace, Name: service}, uids...)
}

// UpsertSlice puts the EndpointSlice into the directory.
func (s *Store) UpsertSlice(slice *nodecache.EndpointSlice) {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.dir.UpsertSlice(slice)
}

// RemoveSlice removes the named EndpointSlice if its UID is one of uids, or if uids is empty.
func (s *Store) RemoveSlice(namespace, slice string, uids ...string) {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	s.dir.RemoveSlice(nodecache.Name{Namespace: namespace, Name: slice}, uids...)
}

// Pod returns the record of the pod, or nil if there is none.
func (s *Store) Pod(namespace, pod string) *Record {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return (*Record)(s.pods.Get(nodecache.Name{Namespace: namespace, Name: pod}))
}

// LocalPods returns the pods on this agent's node for which f returns true, in no particular order. It scans only that
// node's pods, at most a few hundred.
func (s *Store) LocalPods(f func(*Record) bool) []*Record {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var records []*Record
	for p := range s.pods.ByNode(s.node) {
		if r := (*Record)(p); f(r) {
			records = append(records, r)
		}
	}
	return records
}

// InNamespace returns the records of the pods of a namespace, sorted by name.
func (s *Store) InNamespace(namespace string) []*Record {
	return find(s, (*podrecord.Table).ByNamespace, namespace)
}

// OfOwner returns the records of an owner's pods, sorted by name.
func (s *Store) OfOwner(key nodecache.OwnerKey) []*Record {
	return find(s, (*podrecord.Table).ByOwner, key)
}

// OfWorkload returns the records of the pods of all revisions of a workload, sorted by name.
func (s *Store) OfWorkload(w nodecache.Workload) []*Record {
	return find(s, (*podrecord.Table).ByWorkload, w)
}

// OnNode returns the records of the pods of a node, sorted by namespace and name.
func (s *Store) OnNode(node string) []*Record { return find(s, (*podrecord.Table).ByNode, node) }

// WithUID returns the record of the pod with the UID, or nil if there is none.
func (s *Store) WithUID(uid string) *Record {
	for _, r := range find(s, (*podrecord.Table).ByUID, uid) {
		return r
	}
	return nil
}

// AllAt returns all pods with the address, including those that [Store.At] ignores.
func (s *Store) AllAt(addr netip.Addr) []*Record {
	return find(s, (*podrecord.Table).ByAddr, addr.Unmap())
}

// At returns the pod with the address, or nil. It ignores finished, terminating and host-network pods. If several pods
// share the address, it prefers Ready pods, then the newest.
func (s *Store) At(addr netip.Addr) *Record {
	var best *Record
	for _, r := range s.AllAt(addr) {
		if (*podrecord.Pod)(r).OwnsAddress() && (best == nil || cmp.Or(
			cmp.Compare(r.State, best.State), // Absent is the lowest
			r.Created.Compare(best.Created),
			cmp.Compare(r.UID, best.UID),
		) > 0) {
			best = r
		}
	}
	return best
}

// find returns the records of the pods with the key, sorted by namespace and name.
func find[K any](s *Store, by func(*podrecord.Table, K) iter.Seq[*podrecord.Pod], key K) []*Record {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var records []*Record
	for p := range by(s.pods, key) {
		records = append(records, (*Record)(p))
	}
	slices.SortFunc(records, func(a, b *Record) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return records
}

// Len returns the number of pods.
func (s *Store) Len() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.pods.Len()
}

// names returns the names of the pods that exist throughout the call.
func (s *Store) names() []nodecache.Name {
	records := s.records()
	names := make([]nodecache.Name, len(records))
	for i, r := range records {
		names[i] = r.Key()
	}
	return names
}

// readChunk is the number of slots read per lock acquisition. While a writer waits for one reader, all new readers are
// blocked too.
const readChunk = 1024

// records returns the records of the pods that exist throughout the call.
func (s *Store) records() []*podrecord.Pod {
	s.mu.RLock()
	defer s.mu.RUnlock()
	records := make([]*podrecord.Pod, 0, s.pods.Len())
	for slot := 0; slot < len(s.pods.Slots); slot++ {
		if r := s.pods.Slots[slot]; r != nil {
			records = append(records, r)
		}
		if slot%readChunk == readChunk-1 {
			s.mu.RUnlock()
			s.mu.RLock()
		}
	}
	return records
}

// AbsentPods returns the pods that have not finished but are absent from the directory, such as pods that are not
// Ready. They are sorted by namespace and name.
func (s *Store) AbsentPods() []*Record {
	var records []*Record
	for _, p := range s.records() {
		if p.Reason != ReasonSucceeded && p.Reason != ReasonFailed && s.dir.Pod(p.UID) == nil {
			records = append(records, (*Record)(p))
		}
	}
	slices.SortFunc(records, func(a, b *Record) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return records
}
