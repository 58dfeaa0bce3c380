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

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/nodecache"
)

// errNotSaved means that there is no state to save.
var errNotSaved = errors.New("the pod cache has no resourceVersion yet")

// Checkpoint returns the pods and the resourceVersion from which a watch can resume. It first waits until all changes
// received before the call are applied. It returns an error before the first list, if the API server's versions are not
// numeric, or if ctx is done.
func (c *Cluster) Checkpoint(ctx context.Context) (nodecache.SavedPods, error) {
	if c.lean.isAttached() {
		return noSavedPods, nil
	}
	c.mu.Lock()
	version, id, saved := c.podsVersion, c.clusterID, c.checkpoint.Version
	c.checkpoint.Version = max(version, saved) // the highest version that may be on disk
	c.mu.Unlock()
	if version == 0 || id == "" {
		return nodecache.SavedPods{}, errNotSaved
	}
	if err := c.pods.queue.waitApplied(ctx); err != nil {
		return nodecache.SavedPods{}, err
	}
	records := c.store.records()
	if c.Version() < version { // the store may now hold pods from another watch
		return nodecache.SavedPods{}, errNotSaved
	}
	// After an etcd restore, the version is lower than the saved one.
	return nodecache.SavedPods{Line: c.checkpointLine(id), Version: version, Data: podrecord.Encode(records), Force: version < saved}, nil
}

// checkpointLine identifies the cluster and release that a checkpoint belongs to. The release matters because each
// release may cache different pod fields.
func (c *Cluster) checkpointLine(clusterID string) string {
	return "read by " + c.userAgent + " in cluster " + clusterID
}

// Version returns the resourceVersion of the last pod event, or 0 before the first list. It is constant while pods come
// from relays.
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

// scheduleSynced marks the pods as synced, and also as current if current is set, once the queued changes are applied.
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

// Resume provides the pods from a checkpoint, and must be called before Run. They are used only if they come from this
// cluster and release, and the API server can still resume a watch from their version. Otherwise the source lists all
// pods. Resume reports whether the checkpoint is from this release.
func (c *Cluster) Resume(saved nodecache.SavedPods) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checkpoint = saved
	return c.isReadable(saved)
}

func (c *Cluster) isReadable(saved nodecache.SavedPods) bool {
	// Builds without a version all have the same name, whatever their format.
	return !podrecord.HasOtherFormat(saved.Data) && saved.Version != 0 && strings.HasPrefix(saved.Line, c.checkpointLine(""))
}

// readCheckpoint decodes the checkpoint. It returns nil if there is no usable checkpoint.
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
		c.log.Warn("failed to decode the checkpointed pods; listing pods instead", "error", err)
		return nil
	}
	return &resumption{cluster: c, line: saved.Line, version: strconv.FormatUint(saved.Version, 10), records: records, accepted: make(chan struct{})}
}

// checkCluster returns r if the checkpoint belongs to the connected cluster, and nil otherwise.
func (c *Cluster) checkCluster(r *resumption) *resumption {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r == nil || c.clusterID == "" || r.line != c.checkpointLine(c.clusterID) {
		c.checkpoint.Version = 0 // the checkpoint is from another cluster
		return nil
	}
	return r
}

const (
	// quietToAccept is how long a resumed watch must be idle to count as accepted. An API server reports an expired
	// version immediately, but as a watch event.
	quietToAccept = 20 * time.Millisecond

	// catchUpSeconds is the watch timeout while a bookmark is needed; the API server sends one 2 s before the timeout.
	// catchUpWatches limits the number of such watches.
	catchUpSeconds = 3
	catchUpWatches = 20
	// maxIdleWatches of them may end without progress. An etcd before 3.4.31 or 3.5.13 does not advance the API server's
	// bookmarks, so the watch would stay behind until a pod changes.
	maxIdleWatches = 3
)

// resumption starts a reflector from the pods in a checkpoint:
//
//	offered ──List──▶ listed ──Replace──▶ watching ──▶ accepted
//	   (no pods, the saved version)           └──────▶ rejected: the reflector lists
//
// It serves the reflector's first list itself, with no pods. Once the API server accepts a watch from the saved
// version, it stores the checkpointed pods before delivering the first event. A nil resumption behaves like a rejected
// one.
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
	shortWatches int    // watches with the timeout catchUpSeconds
	idleWatches  int    // consecutive watches that ended at the version at which they started
	lastVersion  string // at which the last watch started
}

type resumeState int

const (
	resumeOffered resumeState = iota
	resumeListed
	resumeWatching
	resumeAccepted
	resumeRejected
)

// errCheckpointFirst makes the reflector fall back to a non-streamed list, which the resumption serves.
var errCheckpointFirst = errors.New("resuming from the checkpoint")

func (r *resumption) isInState(s resumeState) bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state == s
}

// transition changes the state from from to to, and reports whether it did.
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

// isCatchingUp reports whether the pods may still be as old as the checkpoint. If the watch fails in that state, the
// source must relist within a second.
func (r *resumption) isCatchingUp() bool {
	return r.isInState(resumeAccepted) && !r.cluster.isCurrentScheduled()
}

func (c *Cluster) isCurrentScheduled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.currentScheduled
}

// answerFirstList returns an empty list at the saved version on the first call, and nil afterward.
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

// isStalled records the start of a watch, and reports whether the source must list the pods to catch up.
func (r *resumption) isStalled(version string) bool {
	if !r.isCatchingUp() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.idleWatches++
	if version != r.lastVersion {
		r.lastVersion, r.idleWatches = version, 0
	}
	return r.idleWatches >= maxIdleWatches
}

// setTarget records the API server's version at the first watch. The checkpointed pods are current once the watch
// reaches it. Later calls have no effect.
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

// reject makes the reflector list, unless the watch was already accepted.
func (r *resumption) reject(why string) {
	if r.transition(resumeListed, resumeRejected) || r.transition(resumeWatching, resumeRejected) {
		r.records = nil
		r.cluster.log.Info("cannot resume the pod watch from the checkpoint; listing pods instead", "reason", why)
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

// selectNoPod is a field selector that matches nothing.
const selectNoPod = "metadata.name=-"

// requestBookmark sends an empty streamed list, which makes the API server check the progress of its watch cache.
// Without it, bookmarks for an idle resource can be minutes late.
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
		return // the API server does not stream lists; a bookmark arrives eventually
	}
	defer w.Stop()
	select {
	case <-w.ResultChan(): // the end of the list
	case <-r.cluster.podsCurrent:
	case <-ctx.Done():
	}
}

// newResumedWatch wraps a watch from the checkpoint's version. Its first outcome accepts or rejects the checkpoint.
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
				r.reject("the watch closed immediately")
				return
			case e.Type == watch.Error:
				r.reject("the resourceVersion has expired")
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
