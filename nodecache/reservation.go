package nodecache

import (
	"slices"
	"time"
)

// Reservation is the right to commit what was collected for one generation of an owner. The
// zero Reservation is stale.
type Reservation struct {
	Key        OwnerKey
	Generation uint64
}

// Failure is a collect that failed.
type Failure struct {
	Reason string
	Next   time.Time // when the owner is queried again
	Hung   bool      // see [Directory.Hang]
}

// CollectResult is the last collect of an owner.
type CollectResult struct {
	// Generation is 0 for an owner without pods.
	Generation uint64
	Namespace  string // empty for an owner without pods
	// Knowledge follows from collects alone. [Owner.Knowledge] also follows from what pods
	// declare, and from whether there is a pod to query.
	Knowledge Knowledge
	Info      *Info // nil if nothing was collected
	// Failure is set if Knowledge is Failed.
	Failure Failure
}

// Begin starts a collect. The owner is Collecting until Commit, Fail, Hang or Abandon gets
// the reservation. Begin returns [ErrStale] if the owner has no pods, and [ErrBusy] if a
// collect is in progress.
func (d *Directory) Begin(key OwnerKey) (Reservation, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	rec := d.ownerWithPods(key)
	switch {
	case rec == nil:
		return Reservation{}, ErrStale
	case rec.knowledge == Collecting:
		return Reservation{}, ErrBusy
	}
	rec.knowledgeBefore, rec.knowledge, rec.collectAgain = rec.knowledge, Collecting, false
	d.knowledgeChanged(key)
	return Reservation{Key: key, Generation: rec.generation}, nil
}

// Commit stores what was collected. The owner is Known if the info has a service, else None.
// A nil info is an empty one. Commit returns [ErrStale] and changes nothing if the generation
// of the reservation has ended.
func (d *Directory) Commit(r Reservation, info *Info) error {
	if info == nil {
		info = &Info{}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	rec, err := d.reservedOwner(r)
	if err != nil {
		return err
	}
	d.commit(rec, info)
	return nil
}

// CommitIfUnchanged is Commit for an info that was made from the info old. It returns
// [ErrChanged] and changes nothing if the owner has another info by now. The owner need not
// be Collecting, so that old counts until then.
func (d *Directory) CommitIfUnchanged(r Reservation, old, info *Info) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	rec, err := d.reservedOwner(r)
	if err != nil {
		return err
	}
	if rec.info != old {
		return ErrChanged
	}
	d.commit(rec, info)
	return nil
}

// CommitFromPeer stores what the agent of a node has collected. It changes nothing and
// returns [ErrStale] if the owner has no pods, [ErrNotHosted] if the node runs no pod of the
// owner that may be queried, and [ErrOlder] if the owner has an info that was collected at the
// same time or later. A collect of this agent that is in progress goes on, and replaces the
// info.
func (d *Directory) CommitFromPeer(key OwnerKey, node string, info *Info) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	rec, err := d.ownerOnNode(key, node)
	if err != nil {
		return err
	}
	if rec.info != nil && !info.Collected.After(rec.info.Collected) {
		return ErrOlder
	}
	d.commit(rec, info)
	return nil
}

// commit stores the info of an owner with pods. d.mu must be held.
func (d *Directory) commit(rec *ownerRecord, info *Info) {
	d.setInfo(rec, info)
	d.infoChanges++
	rec.knowledge, rec.failure = knowledgeOf(info), Failure{}
	if rec.collectAgain {
		rec.collectAgain = false
		for _, p := range rec.pods {
			d.collectNewPorts(rec, d.podView(p), nil)
		}
	}
	d.knowledgeChanged(rec.key)
}

// Fail ends a collect that failed, with the reason and the time of the next attempt. An info
// from before stays. Fail returns [ErrStale] as Commit does. The failure changes nothing if
// another agent has committed since the collect began.
func (d *Directory) Fail(r Reservation, reason string, next time.Time) error {
	return d.fail(r, Failure{Reason: reason, Next: next})
}

// Hang is Fail for a server that accepted the query and did not answer in time.
func (d *Directory) Hang(r Reservation, reason string, next time.Time) error {
	return d.fail(r, Failure{Reason: reason, Next: next, Hung: true})
}

func (d *Directory) fail(r Reservation, f Failure) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	rec, err := d.reservedOwner(r)
	if err != nil || rec.knowledge.IsFinal() {
		return err
	}
	rec.knowledge, rec.failure = Failed, f
	d.knowledgeChanged(r.Key)
	return nil
}

// FailFromPeer stores that the collect of another agent failed. Its errors are those of
// CommitFromPeer, with [ErrOlder] if the owner has an info, and [ErrBusy] if this agent
// collects the owner itself.
func (d *Directory) FailFromPeer(key OwnerKey, node string, f Failure) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	rec, err := d.ownerOnNode(key, node)
	switch {
	case err != nil:
		return err
	case rec.info != nil:
		return ErrOlder
	case rec.knowledge == Collecting:
		return ErrBusy
	case rec.knowledge == Failed && rec.failure.Reason == f.Reason && rec.failure.Next.Equal(f.Next) && rec.failure.Hung == f.Hung:
		return nil
	}
	rec.knowledge, rec.failure = Failed, f
	d.knowledgeChanged(key)
	return nil
}

// Abandon ends a collect without a result, as if it had not begun. It returns [ErrStale] as
// Commit does.
func (d *Directory) Abandon(r Reservation) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	rec, err := d.reservedOwner(r)
	if err != nil || rec.knowledge != Collecting {
		return err
	}
	rec.knowledge = rec.knowledgeBefore
	d.knowledgeChanged(r.Key)
	return nil
}

// ownerWithPods returns nil for an owner that has none. d.mu must be held, at least for
// reading.
func (d *Directory) ownerWithPods(key OwnerKey) *ownerRecord {
	if rec := d.owners[key]; rec != nil && !rec.isRetained() {
		return rec
	}
	return nil
}

// ownerOnNode returns the owner if the agent of the node may query one of its pods, else
// [ErrStale] or [ErrNotHosted]. d.mu must be held.
func (d *Directory) ownerOnNode(key OwnerKey, node string) (*ownerRecord, error) {
	rec := d.ownerWithPods(key)
	if rec == nil {
		return nil, ErrStale
	}
	if !slices.ContainsFunc(rec.pods, func(p *Pod) bool { return p.Node == node && d.isCollectable(p) }) {
		return nil, ErrNotHosted
	}
	return rec, nil
}

// reservedOwner returns the owner if the reservation is not stale. d.mu must be held.
func (d *Directory) reservedOwner(r Reservation) (*ownerRecord, error) {
	rec := d.ownerWithPods(r.Key)
	if rec == nil || rec.generation != r.Generation {
		return nil, ErrStale
	}
	return rec, nil
}

// collectNewPorts makes the owner Unknown again if the pod has a port to query that the info
// lacks. The ports in before are not new. During a collect it only notes that another one is
// needed. d.mu must be held.
func (d *Directory) collectNewPorts(rec *ownerRecord, p PodView, before []uint16) {
	if len(p.Endpoints) == 0 || rec.knowledge == Unknown {
		return
	}
	isNew := func(port uint16) bool { return !slices.Contains(before, port) && rec.isNewPort(port) }
	switch {
	case !slices.ContainsFunc(p.DialPorts(), isNew):
	case rec.knowledge == Collecting:
		rec.collectAgain = true
	default:
		rec.knowledge = Unknown
		d.knowledgeChanged(rec.key)
	}
}

// isNewPort reports whether nothing was collected of the port.
func (r *ownerRecord) isNewPort(port uint16) bool {
	return r.info == nil || !slices.ContainsFunc(r.info.Ports, func(i PortInfo) bool { return i.Port == port })
}

// endNewPorts ends what collectNewPorts began of the owners whose pods have no port any more that the info lacks, as after
// a wrong targetPort of a Service was corrected: then the info says again what the owner serves. Another agent may have
// tried to query the port, and has nothing new to send. d.mu must be held.
func (d *Directory) endNewPorts(owners []*ownerRecord) {
	for _, rec := range owners {
		if rec.info == nil || rec.knowledge != Unknown && rec.knowledge != Failed || slices.ContainsFunc(rec.pods, func(p *Pod) bool {
			return slices.ContainsFunc(d.podView(p).DialPorts(), rec.isNewPort)
		}) {
			continue
		}
		rec.knowledge, rec.failure = knowledgeOf(rec.info), Failure{}
		d.knowledgeChanged(rec.key)
	}
}

// CollectResult returns the last collect of an owner. It costs less than a view.
func (d *Directory) CollectResult(key OwnerKey) CollectResult {
	d.mu.RLock()
	defer d.mu.RUnlock()
	rec := d.owners[key]
	if rec == nil {
		return CollectResult{}
	}
	if rec.isRetained() {
		return CollectResult{Info: rec.info, Knowledge: knowledgeOf(rec.info)}
	}
	r := CollectResult{Info: rec.info, Knowledge: rec.knowledge, Generation: rec.generation, Namespace: rec.workload.Namespace}
	if rec.knowledge == Failed {
		r.Failure = rec.failure
	}
	return r
}

// CollectableNodes returns the nodes that run a pod of the owner which may be queried, each
// once, sorted. It also returns whether the owner has pods.
func (d *Directory) CollectableNodes(key OwnerKey) (nodes []string, hasPods bool) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	rec := d.ownerWithPods(key)
	if rec == nil {
		return nil, false
	}
	for _, p := range rec.pods {
		if !slices.Contains(nodes, p.Node) && d.isCollectable(p) {
			nodes = append(nodes, p.Node)
		}
	}
	slices.Sort(nodes)
	return nodes, true
}

// IsCollectable reports whether the owner has pods, and whether one of them may be queried
// by an agent on the node; an empty node is any node. It is [Owner.WhyNotCollectable] without
// the cost of a view.
func (d *Directory) IsCollectable(key OwnerKey, node string) (hasPods, collectable bool) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	rec := d.ownerWithPods(key)
	return rec != nil, rec != nil && slices.ContainsFunc(rec.pods, func(p *Pod) bool { return (node == "" || p.Node == node) && d.isCollectable(p) })
}

// isCollectable reports whether an agent on the pod's node may query the pod. d.mu must be
// held, at least for reading.
func (d *Directory) isCollectable(p *Pod) bool {
	return PodView{Pod: p, Endpoints: d.services.ofPod[p.UID]}.WhyNotCollectable("") == "" && !d.isShadowed(p)
}
