package kube

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"strconv"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/fingerpost/fingerpost/agent/kube/internal/outage"
	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
)

// lostConnectionRetry is how long a watch keeps reconnecting after repeated connection losses before it relists.
const lostConnectionRetry = 30 * time.Second

// runReflector lists and watches one resource until ctx is done. After an etcd restore, it restarts with a fresh
// reflector that has no previous resourceVersion.
func (c *Cluster) runReflector(ctx context.Context, store *reflectorStore, onListError func(error)) {
	logger := klog.FromContext(ctx)
	for ctx.Err() == nil {
		// Create a new one each time, because a client-go list may outlive its reflector.
		from := c.newListerWatcher(store.resourceWatch, onListError, store.resume)
		r := cache.NewReflectorWithOptions(from, nil, store, cache.ReflectorOptions{
			Name:            store.resource,
			TypeDescription: store.resource,
			Logger:          &logger,
			// listerWatcher does its own backoff, since it knows why a request failed.
			Backoff: &wait.Backoff{Duration: 10 * time.Millisecond},
		})
		// A lost connection surfaces as an internal error. The watch then resumes from its last version.
		r.MaxInternalErrorRetryDuration = lostConnectionRetry
		run, cancel := context.WithCancel(ctx)
		c.mu.Lock()
		c.reflectors[r] = cancel
		c.mu.Unlock()
		r.RunWithContext(run)
		c.mu.Lock()
		delete(c.reflectors, r)
		c.mu.Unlock()
		cancel()
	}
}

// relistAll restarts the reflectors of all resources, so that they relist. ctx is the calling request's context; if it
// is done, another request has already triggered the restart.
//
// One resource detects a restore on behalf of all. A rarely changing resource may have a version so old that the
// restored API server has already reached it again.
func (c *Cluster) relistAll(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ctx.Err() != nil {
		return
	}
	for _, cancel := range c.reflectors {
		cancel()
	}
}

// listerWatcher sends one reflector's requests, and records their results in the watch's health.
type listerWatcher struct {
	*resourceWatch
	// client is the watch's client when the reflector started. A client-go list may outlive its reflector, by which
	// time the watch may have a different client.
	client      rest.Interface
	cluster     *Cluster
	onListError func(error)
	resume      *resumption // serves the first list; nil if there is no checkpoint
	// waitedAfter is the number of complete lists when a list was last delayed.
	waitedAfter int
	checked     time.Time // when the API server's version was last checked
	// streamFailed is set if a non-streamed list should follow without delay.
	streamFailed          bool
	listPause, watchPause outage.Pause
}

func (c *Cluster) newListerWatcher(w *resourceWatch, onListError func(error), resume *resumption) cache.ListerWatcher {
	l := &listerWatcher{resourceWatch: w, client: w.client, cluster: c, onListError: onListError, resume: resume}
	if resume != nil {
		l.waitedAfter = -1 // many agents may have checkpoints with expired versions
	}
	return cache.ToListWatcherWithWatchListSemantics(&cache.ListWatch{ListWithContextFunc: l.list, WatchFuncWithContext: l.watch}, w.client)
}

// list sends a non-streamed list request.
func (l *listerWatcher) list(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
	if list := l.resume.answerFirstList(); list != nil {
		return list, nil
	}
	if !l.streamFailed {
		if err := l.waitToList(ctx, o.ResourceVersion); err != nil {
			return nil, err
		}
	}
	l.streamFailed, o.FieldSelector = false, l.selector
	list, err := l.get(&o).Do(ctx).Get()
	if err != nil {
		l.reportError(ctx, err)
		l.onListError(err)
	}
	return list, err
}

// get returns a request that client-go does not retry.
func (l *listerWatcher) get(o *metav1.ListOptions) *rest.Request {
	return l.client.Get().MaxRetries(0).NamespaceIfScoped(l.namespace, l.namespace != "").Resource(l.resource).VersionedParams(o, metav1.ParameterCodec)
}

// watch starts a streamed list that continues as a watch, or resumes a watch from the version in o.
func (l *listerWatcher) watch(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	o.Watch, o.FieldSelector = true, l.selector
	if o.SendInitialEvents != nil && *o.SendInitialEvents {
		return l.streamList(ctx, o)
	}
	if l.resume.isStalled(o.ResourceVersion) {
		const reason = "the API server's bookmarks do not advance"
		l.cluster.log.Info("cannot catch up from the checkpoint; listing pods instead", "reason", reason)
		return nil, apierrors.NewResourceExpired(reason)
	}
	w, err := l.continueWatch(ctx, o)
	switch {
	case err != nil:
		l.reportError(ctx, err)
		if ctx.Err() == nil && !utilnet.IsConnectionRefused(err) && !apierrors.IsTooManyRequests(err) {
			l.resume.reject(manifest.OneLine(err))
		}
	case l.resume.isInState(resumeWatching):
		w = l.resume.newResumedWatch(w)
	default:
		l.health.setCurrent(false)
	}
	return w, err
}

func (l *listerWatcher) streamList(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	if l.resume.isInState(resumeOffered) {
		return nil, errCheckpointFirst
	}
	if err := l.waitToList(ctx, o.ResourceVersion); err != nil {
		return nil, err
	}
	w, err := l.openWatch(ctx, &o)
	l.streamFailed = err != nil
	if l.resourceWatch == l.cluster.pods && (err == nil || apierrors.IsInvalid(err)) {
		l.cluster.listsNotStreamed.Store(err != nil)
	}
	switch {
	case err == nil:
		l.health.clearError()
	case apierrors.IsTooManyRequests(err):
		l.streamFailed = false // the reflector retries the streamed list
		l.reportError(ctx, err)
	case apierrors.IsInternalError(err):
		l.reportError(ctx, err)
	case utilnet.IsConnectionRefused(err):
		// Hide the error type, which would make the reflector back off and ignore cancellation. After any other error
		// it falls back to a plain list, whose error is reported.
		err = fmt.Errorf("API server: %s", manifest.OneLine(err))
	}
	return w, err
}

func (l *listerWatcher) continueWatch(ctx context.Context, o metav1.ListOptions) (w watch.Interface, err error) {
	if err := l.cluster.outage.Pause(ctx, &l.watchPause); err != nil {
		return nil, err
	}
	// Retry while the API server is unavailable, because returning an error triggers a relist.
	err = l.retry(ctx, func(attempt context.Context) error {
		version, err := l.checkVersion(attempt, o.ResourceVersion)
		if err != nil {
			return err
		}
		l.resume.setTarget(version)
		l.resume.shortenTimeout(&o)
		w, err = l.openWatch(ctx, &o) // the watch outlives the attempt
		return err
	})
	return w, err
}

var emptyWatch = reflect.TypeOf(watch.NewEmptyWatch())

// openWatch sends a watch request. If the connection is lost before the response, client-go returns an empty watch,
// which would make the reflector relist, so openWatch returns an error instead.
func (l *listerWatcher) openWatch(ctx context.Context, o *metav1.ListOptions) (watch.Interface, error) {
	w, err := l.get(o).Watch(ctx)
	if err == nil && reflect.TypeOf(w) == emptyWatch {
		return nil, fmt.Errorf("lost the connection to the API server: %w", io.ErrUnexpectedEOF)
	}
	return w, err
}

// When an API server loses a resource's history, for example after a restart, all agents must relist. A source that has
// listed before keeps serving its last state, so it waits a random time first. The delay grows with the number of pods,
// as does the cost of a list.
const (
	relistPodsPerSecond = 5000
	minRelistSpread     = time.Second
	maxRelistSpread     = 30 * time.Second
)

func relistSpread(pods int) time.Duration {
	return min(max(podsTime(pods), minRelistSpread), maxRelistSpread)
}

func podsTime(pods int) time.Duration { return time.Duration(pods) * time.Second / relistPodsPerSecond }

// listSpread returns the maximum delay before a relist.
func (l *listerWatcher) listSpread() time.Duration {
	spread := relistSpread(l.cluster.store.Len())
	if l.cluster.outage.HasJustEnded() {
		spread -= minRelistSpread // agents are already staggered by noticing the recovery at different times
	}
	if l.resource != "pods" || l.namespace != "" || l.selector != "" || l.cluster.lean.isRelay() {
		spread /= 10 // these lists are much smaller or rarer, and calls depend on them
	}
	return spread
}

// waitToList blocks until the source may list. version is the reflector's last known version, or "" or "0" if it has
// none.
func (l *listerWatcher) waitToList(ctx context.Context, version string) error {
	l.health.startList()
	if err := l.cluster.outage.Pause(ctx, &l.listPause); err != nil {
		return err
	}
	if (version != "" && version != "0" || l.health.hasError()) && time.Since(l.checked) > recentCheck {
		err := l.retry(ctx, func(ctx context.Context) error { _, err := l.checkVersion(ctx, version); return err })
		// Any other error will also fail the list, and is reported there.
		if ctx.Err() != nil || errors.Is(err, errVersionWentBack) {
			return err
		}
	}
	lists := l.health.listCount()
	spread := l.listSpread()
	switch {
	case lists == l.waitedAfter:
		return nil // the last list failed
	case l.resume.isCatchingUp():
		spread = minRelistSpread // the cached pods may predate the outage
	}
	l.waitedAfter = lists
	return outage.Sleep(ctx, rand.N(spread+1))
}

// recentCheck is how long a check of the API server's version remains valid.
const recentCheck = time.Second

// reportError records an error that the reflector would only log.
func (l *listerWatcher) reportError(ctx context.Context, err error) {
	if ctx.Err() == nil {
		l.health.setError(err)
	}
}

// errVersionWentBack means that the API server's resourceVersion has decreased, for example after an etcd restore. The
// server would accept a watch from the later version, but send nothing until it reached that version again.
var errVersionWentBack = errors.New("relisting all resources because the API server's resourceVersion decreased, " +
	"possibly after an etcd restore")

// retry calls request until the API server is available, and records each retried error.
func (l *listerWatcher) retry(ctx context.Context, request func(context.Context) error) error {
	return l.cluster.outage.Retry(ctx, func(err error) { l.health.setError(err); l.onListError(err) }, request)
}

// checkVersion returns the API server's version of the resource. If it is older than known, checkVersion restarts all
// reflectors and returns errVersionWentBack.
func (l *listerWatcher) checkVersion(ctx context.Context, known string) (uint64, error) {
	version, err := l.serverVersion(ctx)
	if err != nil {
		return 0, err
	}
	l.checked = time.Now()
	if v, err := strconv.ParseUint(known, 10, 64); err == nil && version != 0 && version < v {
		err := fmt.Errorf("%w: from %d to %d", errVersionWentBack, v, version)
		l.reportError(ctx, err)
		l.resume.reject(manifest.OneLine(err))
		l.cluster.relistAll(ctx)
		return version, err
	}
	return version, nil
}

// versionTimeout is short because the connection may be half-open.
const versionTimeout = 10 * time.Second

// serverVersion returns the resource's latest resourceVersion, or 0 if it is not numeric. It fetches at most one
// object. Versions of different resources are not comparable.
func (l *listerWatcher) serverVersion(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	list, err := l.get(&metav1.ListOptions{Limit: 1}).Do(ctx).Get()
	if err != nil {
		return 0, err
	}
	m, err := meta.ListAccessor(list)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", l.resource, err)
	}
	version, _ := strconv.ParseUint(m.GetResourceVersion(), 10, 64)
	return version, nil
}
