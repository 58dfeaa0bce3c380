package kube

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/fingerpost/fingerpost/agent/internal/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

// errNotSaved means that there is no state to save.
var errNotSaved = errors.New("the pods have no version yet")

// Checkpoint returns the pods, and the resourceVersion from which a watch can continue. It
// waits until everything that was received before the call is applied. It returns an error
// before the first list, if the versions of the API server are not numbers, and if ctx ends.
func (c *Cluster) Checkpoint(ctx context.Context) (nodecache.SavedPods, error) {
	if c.lean.isAttached() {
		return noSavedPods, nil
	}
	c.mu.Lock()
	version, id, saved := c.podsVersion, c.clusterID, c.checkpoint.Version
	c.checkpoint.Version = max(version, saved) // the highest one that can be on the disk
	c.mu.Unlock()
	if version == 0 || id == "" {
		return nodecache.SavedPods{}, errNotSaved
	}
	if err := c.pods.queue.waitApplied(ctx); err != nil {
		return nodecache.SavedPods{}, err
	}
	records := c.store.records()
	if c.Version() < version { // the store may have pods of another watch by now
		return nodecache.SavedPods{}, errNotSaved
	}
	// After a restore of etcd the versions start at an earlier one.
	return nodecache.SavedPods{Line: c.checkpointLine(id), Version: version, Data: podrecord.Encode(records), Force: version < saved}, nil
}

// checkpointLine names what the versions of a checkpoint belong to: the cluster, and the
// release of the program, since each release can read other fields of a pod.
func (c *Cluster) checkpointLine(clusterID string) string {
	return "read by " + c.userAgent + " in cluster " + clusterID
}

// Version returns the resourceVersion of the last event of pods, or 0 before the first list.
// It does not change while pods come from relays.
func (c *Cluster) Version() uint64 {
	if c.lean.isAttached() {
		return noSavedPods.Version
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.podsVersion
}

// setPodsVersion is called when all events up to the version are in the queue.
func (c *Cluster) setPodsVersion(version string) {
	v, err := strconv.ParseUint(version, 10, 64)
	if err != nil {
		return
	}
	c.mu.Lock()
	c.podsVersion = v
	caughtUp := c.resumed && v >= c.resumeTarget
	c.mu.Unlock()
	if caughtUp {
		c.scheduleSynced(true)
	}
}

// scheduleSynced makes the pods synced, and current if they are, when everything in the queue
// is applied.
func (c *Cluster) scheduleSynced(current bool) {
	c.mu.Lock()
	known := c.currentScheduled
	c.currentScheduled = known || current
	c.mu.Unlock()
	if known {
		return
	}
	c.pods.queue.whenApplied(c.pods.closeSynced)
	if current {
		c.pods.queue.whenApplied(func() { close(c.podsCurrent) })
	}
}

// Resume gives the source the pods of a checkpoint, and must be called before Run. The pods
// are used if they are from this cluster and this release, and if the API server can still
// continue a watch from their version; else the source lists. Resume reports whether they are
// from this release.
func (c *Cluster) Resume(saved nodecache.SavedPods) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checkpoint = saved
	return c.isReadable(saved)
}

func (c *Cluster) isReadable(saved nodecache.SavedPods) bool {
	return saved.Version != 0 && strings.HasPrefix(saved.Line, c.checkpointLine(""))
}

// readCheckpoint decodes the checkpoint. It returns nil if there is none that can be used.
func (c *Cluster) readCheckpoint() *resumption {
	c.mu.Lock()
	saved := c.checkpoint
	c.checkpoint.Data = nil
	c.mu.Unlock()
	if !c.isReadable(saved) {
		return nil
	}
	records, err := podrecord.Decode(saved.Data)
	if err != nil {
		c.log.Warn("the pods of the checkpoint cannot be read and are listed", "error", err)
		return nil
	}
	return &resumption{cluster: c, line: saved.Line, version: strconv.FormatUint(saved.Version, 10), records: records, accepted: make(chan struct{})}
}

// checkCluster returns r if the checkpoint is from the cluster of the API server, else nil.
func (c *Cluster) checkCluster(r *resumption) *resumption {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r == nil || c.clusterID == "" || r.line != c.checkpointLine(c.clusterID) {
		c.checkpoint.Version = 0 // it is of another cluster
		return nil
	}
	return r
}

const (
	// quietToAccept is how long a resumed watch must be silent before it counts as
	// accepted. An API server that has lost the version reports that at once, but as an event.
	quietToAccept = 20 * time.Millisecond

	// catchUpSeconds is the timeout of a watch while a bookmark is needed: the API server
	// sends one 2 s before the end. catchUpWatches limits the number of such watches.
	catchUpSeconds = 3
	catchUpWatches = 20
)

// resumption makes a reflector start with the pods of a checkpoint:
//
//	offered ──List──▶ listed ──Replace──▶ watching ──▶ accepted
//	   (no pods, the saved version)           └──────▶ rejected: the reflector lists
//
// The resumption answers the first list of the reflector, without any pods. It puts the pods
// into the store when the API server has accepted a watch from their version, before the first
// event of that watch. The methods work on nil, as after a rejection.
type resumption struct {
	cluster  *Cluster
	line     string
	version  string
	records  []*podrecord.Pod
	accepted chan struct{}  // closed when the pods are in the store
	running  sync.WaitGroup // the goroutines of the resumption

	// mu protects the fields below.
	mu           sync.Mutex
	state        resumeState
	shortWatches int // watches with the timeout catchUpSeconds
}

type resumeState int

const (
	resumeOffered resumeState = iota
	resumeListed
	resumeWatching
	resumeAccepted
	resumeRejected
)

// errCheckpointFirst makes the reflector send a list that is not streamed, which the
// resumption answers.
var errCheckpointFirst = errors.New("the checkpoint comes first")

func (r *resumption) isInState(s resumeState) bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state == s
}

// transition changes the state if it is from, and reports whether it was.
func (r *resumption) transition(from, to resumeState) bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state != from {
		return false
	}
	r.state = to
	return true
}

// isCatchingUp reports whether the pods can still be as old as the checkpoint. If the watch
// fails then, the source must list within a second.
func (r *resumption) isCatchingUp() bool {
	return r.isInState(resumeAccepted) && !r.cluster.isCurrentScheduled()
}

func (c *Cluster) isCurrentScheduled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.currentScheduled
}

// answerFirstList returns nil for all lists but the first.
func (r *resumption) answerFirstList() runtime.Object {
	if !r.transition(resumeOffered, resumeListed) {
		return nil
	}
	return &podrecord.DecodedList{ListMeta: metav1.ListMeta{ResourceVersion: r.version}}
}

// shortenTimeout makes the API server send a bookmark soon, until the pods are current.
func (r *resumption) shortenTimeout(o *metav1.ListOptions) {
	if r == nil || r.cluster.isCurrentScheduled() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state != resumeRejected && r.shortWatches < catchUpWatches {
		r.shortWatches++
		seconds := int64(catchUpSeconds)
		o.TimeoutSeconds = &seconds
	}
}

// setTarget sets the version at which the pods of the checkpoint are current: that of the API
// server at the first watch. Later calls change nothing.
func (r *resumption) setTarget(version uint64) {
	if r == nil {
		return
	}
	r.cluster.mu.Lock()
	defer r.cluster.mu.Unlock()
	if r.cluster.resumeTarget == 0 {
		r.cluster.resumeTarget = version
	}
}

// reject makes the reflector list, unless the watch was accepted before.
func (r *resumption) reject(why string) {
	if r.transition(resumeListed, resumeRejected) || r.transition(resumeWatching, resumeRejected) {
		r.records = nil
		r.cluster.log.Info("the API server does not resume from the checkpoint; pods are listed", "reason", why)
	}
}

// accept puts the pods into the store.
func (r *resumption) accept() {
	if !r.transition(resumeWatching, resumeAccepted) {
		return
	}
	c, pods := r.cluster, len(r.records)
	c.replacePods(asObjects(r.records))
	r.records = nil
	c.mu.Lock()
	c.resumed = true
	c.mu.Unlock()
	c.setPodsVersion(r.version)
	c.pods.health.setCurrent(true)
	close(r.accepted)
	c.log.Info("resumed from the checkpoint", "pods", pods, "version", r.version)
}

// selectNoPod is a field selector: no object has this name.
const selectNoPod = "metadata.name=-"

// requestBookmark makes the API server find out how far its cache is, as it does for a
// streamed list. Without that the bookmarks of a resource without changes can be minutes late.
// The list has no pods.
func (r *resumption) requestBookmark(ctx context.Context) {
	select {
	case <-r.accepted:
	case <-r.cluster.podsCurrent:
		return
	case <-ctx.Done():
		return
	}
	initial, seconds := true, int64(10*catchUpSeconds)
	w, err := r.cluster.pods.client.Get().Resource("pods").VersionedParams(&metav1.ListOptions{
		Watch: true, FieldSelector: selectNoPod, TimeoutSeconds: &seconds, AllowWatchBookmarks: true,
		SendInitialEvents: &initial, ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan,
	}, metav1.ParameterCodec).Watch(ctx)
	if err != nil {
		return // the API server does not stream lists; a bookmark comes all the same
	}
	defer w.Stop()
	select {
	case <-w.ResultChan(): // the end of the list
	case <-r.cluster.podsCurrent:
	case <-ctx.Done():
	}
}

// newResumedWatch returns a watch from the version of the checkpoint. What happens first on it
// decides about the checkpoint.
func (r *resumption) newResumedWatch(inner watch.Interface) watch.Interface {
	events := make(chan watch.Event)
	w := watch.NewProxyWatcher(events)
	r.running.Go(func() { r.forwardEvents(inner, events, w.StopChan()) })
	return w
}

func (r *resumption) forwardEvents(inner watch.Interface, events chan<- watch.Event, stop <-chan struct{}) {
	defer close(events)
	defer inner.Stop()
	quiet := time.NewTimer(quietToAccept)
	defer quiet.Stop()
	for isQuiet := false; ; {
		select {
		case e, ok := <-inner.ResultChan():
			switch {
			case !ok:
				r.reject("the watch ended at once")
				return
			case e.Type == watch.Error:
				r.reject("the version is not known any more")
			default:
				r.accept()
			}
			select {
			case events <- e:
			case <-stop:
				return
			}
			if !isQuiet {
				quiet.Reset(quietToAccept)
			}
		case <-quiet.C:
			isQuiet = true
			r.accept()
			r.cluster.scheduleSynced(false)
		case <-stop:
			return
		}
	}
}
