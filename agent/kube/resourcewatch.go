package kube

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/nodecache"
)

// resourceWatch carries the objects of one resource from the API server to the store:
//
//	listerWatcher ─▶ Reflector ─▶ reflectorStore ─▶ queue ─▶ apply
type resourceWatch struct {
	resource  string
	namespace string // empty means all namespaces
	selector  string // field selector; empty means all objects
	client    rest.Interface
	queue     *queue
	health    *watchHealth
	heldNames func() []nodecache.Name // the names in the store
	apply     func(nodecache.Name, change)
	stored    *storedObjects // nil unless the objects have a storage budget

	synced      <-chan struct{} // closed by closeSynced
	closeSynced func()
	listed      atomic.Bool // a list was applied; synced may also be closed by an error
	onListed    func()      // called after listed was set; may be nil
}

func (c *Cluster) newResourceWatch(resource string, client rest.Interface, heldNames func() []nodecache.Name, apply func(nodecache.Name, change)) *resourceWatch {
	synced := make(chan struct{})
	return &resourceWatch{
		resource: resource, client: client, queue: newQueue(), health: &watchHealth{resource: resource, log: c.log},
		heldNames: heldNames, apply: apply,
		synced: synced, closeSynced: sync.OnceFunc(func() { close(synced) }),
	}
}

// waitSynced waits for the watches to sync. It returns false if ctx is done first.
func waitSynced(ctx context.Context, watches ...*resourceWatch) bool {
	for _, w := range watches {
		select {
		case <-w.synced:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// applyKept returns the apply function for a resource whose objects are cached as T.
func applyKept[T any](upsert func(T), remove func(namespace, name string, uids ...string)) func(nodecache.Name, change) {
	return func(name nodecache.Name, c change) {
		if c.object == nil {
			remove(name.Namespace, name.Name, c.deletedUIDs...)
		} else {
			upsert(c.object.(*podrecord.Kept).Value.(T))
		}
	}
}

// replaceList enqueues a complete list. The watch is synced when the first one is applied.
func (w *resourceWatch) replaceList(objects []podrecord.Object) {
	w.queue.replace(objects, w.heldNames)
	w.queue.whenApplied(func() {
		if !w.listed.Swap(true) && w.onListed != nil {
			w.onListed()
		}
		w.closeSynced()
	})
}

// handleListError marks the watch as synced if the resource is forbidden or does not exist. The agent can still serve
// pods without Services.
func (w *resourceWatch) handleListError(err error) {
	if apierrors.IsForbidden(err) || apierrors.IsNotFound(err) {
		w.closeSynced()
	}
}

// reflectorStore adapts a queue to a reflector's store interface. It enqueues the cached form of each object and stores
// nothing itself.
type reflectorStore struct {
	*resourceWatch
	resume    *resumption
	onReplace func(objects []podrecord.Object, version string) error
	onVersion func(version string) // called after each event; can be nil
}

var (
	_ cache.TransformingStore      = (*reflectorStore)(nil)
	_ cache.ReflectorBookmarkStore = (*reflectorStore)(nil)
	_ cache.ResourceVersionUpdater = (*reflectorStore)(nil)
)

// newReflectorStore returns the store for any watch except the cluster-wide pod watch.
func (w *resourceWatch) newReflectorStore() *reflectorStore {
	return &reflectorStore{resourceWatch: w, onReplace: func(objects []podrecord.Object, _ string) error {
		w.replaceList(objects)
		return nil
	}}
}

// Transformer makes the reflector reduce each object to its cached form while a list is streamed.
func (s *reflectorStore) Transformer() cache.TransformFunc {
	if s.stored == nil {
		return func(o any) (any, error) { return reduce(o) }
	}
	filter := s.stored.newListFilter()
	return func(o any) (any, error) {
		kept, err := reduce(o)
		if err != nil {
			return nil, err
		}
		return filter(kept), nil
	}
}

func reduce(o any) (podrecord.Object, error) {
	if kept := podrecord.Reduce(o); kept != nil {
		return kept, nil
	}
	return nil, fmt.Errorf("unexpected %T", o)
}

func (s *reflectorStore) Add(o any) error {
	kept, err := reduce(o)
	if err != nil {
		return err
	}
	s.queue.upsert(kept)
	s.health.setCurrent(false)
	return nil
}

func (s *reflectorStore) Update(o any) error { return s.Add(o) }

func (s *reflectorStore) Delete(o any) error {
	s.health.setCurrent(false)
	kept, err := reduce(o)
	if err != nil {
		return err
	}
	s.queue.remove(kept.Key(), kept.ObjectUID())
	return nil
}

func (s *reflectorStore) Replace(list []any, version string) error {
	if s.resume.transition(resumeListed, resumeWatching) {
		return nil // the next watch determines whether the checkpointed pods are used
	}
	objects := make([]podrecord.Object, len(list))
	for i, o := range list {
		var err error
		if objects[i], err = reduce(o); err != nil {
			return err
		}
		list[i] = nil // frees memory early
	}
	if err := s.onReplace(objects, version); err != nil {
		return err
	}
	s.health.setCurrent(true)
	return nil
}

func (s *reflectorStore) Resync() error { return nil }

// UpdateResourceVersion is called after each event.
func (s *reflectorStore) UpdateResourceVersion(version string) {
	if s.onVersion != nil {
		s.onVersion(version)
	}
}

func (s *reflectorStore) Bookmark(string) error {
	s.health.setCurrent(false)
	return nil
}

// watchHealth tracks whether a resource's watch is up to date, and logs transitions.
type watchHealth struct {
	resource string // for example, "pods"
	log      *slog.Logger

	// mu protects the fields below.
	mu            sync.Mutex
	completeLists int
	since         time.Time // time of the first failure; zero if the watch is up to date
	err           string    // empty if a list is merely incomplete
	loggedError   string
}

// startList is called when a list starts. The watch is not up to date until the list is
// complete.
func (h *watchHealth) startList() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.startLocked()
}

// startLocked sets since, if it is not set. mu must be held.
func (h *watchHealth) startLocked() {
	if h.since.IsZero() {
		h.since = time.Now()
	}
}

// clearError is called when the API server has started streaming a list.
func (h *watchHealth) clearError() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.err = ""
}

func (h *watchHealth) setError(err error) {
	text := manifest.OneLine(err)
	h.mu.Lock()
	h.startLocked()
	isNew := h.loggedError != text
	h.err, h.loggedError = text, text
	h.mu.Unlock()
	if isNew {
		h.log.Warn("watch failed; keeping the last known state", "type", h.resource, "error", text)
	}
}

// hasError reports whether the last request failed.
func (h *watchHealth) hasError() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err != ""
}

// setCurrent is called after a complete list, and after any event that only an up-to-date watch receives.
func (h *watchHealth) setCurrent(list bool) {
	h.mu.Lock()
	if list {
		h.completeLists++
	}
	recovered := h.loggedError != ""
	h.since, h.err, h.loggedError = time.Time{}, "", ""
	h.mu.Unlock()
	if recovered {
		h.log.Info("watch recovered", "type", h.resource)
	}
}

// listCount returns the number of complete lists.
func (h *watchHealth) listCount() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.completeLists
}

// reset is called when the resource is no longer watched.
func (h *watchHealth) reset() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.completeLists, h.since, h.err, h.loggedError = 0, time.Time{}, "", ""
}

// isCurrent reports whether the watch is up to date.
func (h *watchHealth) isCurrent() bool {
	since, _ := h.staleSince()
	return since.IsZero()
}

// staleSince returns when and why the watch became stale. The time is zero if the watch is up to date.
func (h *watchHealth) staleSince() (time.Time, string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.since.IsZero() {
		return h.since, ""
	}
	err := h.err
	switch {
	case h.completeLists == 0:
		if err != "" {
			err = ": " + err
		}
		err = fmt.Sprintf("not synced for %ds%s", int(time.Since(h.since).Seconds()), err)
	case err == "":
		err = "waiting for the API server to complete the list"
	}
	return h.since, h.resource + ": " + err
}
