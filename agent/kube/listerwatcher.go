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
	"github.com/fingerpost/fingerpost/internal/manifest"
)

// lostConnectionRetry is how long a watch that loses its connections again and again continues
// before everything is listed.
const lostConnectionRetry = 30 * time.Second

// runReflector lists and watches one resource until ctx ends. After a restore of etcd it
// starts again, with a reflector that knows no earlier version.
func (c *Cluster) runReflector(ctx context.Context, store *reflectorStore, onListError func(error)) {
	logger := klog.FromContext(ctx)
	for ctx.Err() == nil {
		// A new one each time: a list of client-go may outlive its reflector.
		from := c.newListerWatcher(store.resourceWatch, onListError, store.resume)
		r := cache.NewReflectorWithOptions(from, nil, store, cache.ReflectorOptions{
			Name:            store.resource,
			TypeDescription: store.resource,
			Logger:          &logger,
			// The pauses are those of listerWatcher: it knows why a request failed.
			Backoff: &wait.Backoff{Duration: 10 * time.Millisecond},
		})
		// A lost connection comes as such an error. The watch then continues from its version.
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

// relistAll stops the reflectors of all resources, which start again with a list. It does
// nothing if ctx, that of a request, has ended: then another request has called it.
//
// One resource finds out for all. A resource that seldom changes can have a version so old
// that the API server has reached it again.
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

// listerWatcher sends the requests of one reflector, and reports the result to the health of
// the watch.
type listerWatcher struct {
	*resourceWatch
	// client is that of the watch when the reflector began. A list of client-go may outlive its
	// reflector, and the watch may then have another one.
	client      rest.Interface
	cluster     *Cluster
	onListError func(error)
	resume      *resumption // answers the first list; nil if there is no checkpoint
	// waitedAfter is the number of complete lists when a list was last delayed.
	waitedAfter int
	checked     time.Time // when the version of the API server was last asked for
	// streamFailed is set if a list that is not streamed follows, without a pause.
	streamFailed          bool
	listPause, watchPause outage.Pause
}

func (c *Cluster) newListerWatcher(w *resourceWatch, onListError func(error), resume *resumption) cache.ListerWatcher {
	l := &listerWatcher{resourceWatch: w, client: w.client, cluster: c, onListError: onListError, resume: resume}
	if resume != nil {
		l.waitedAfter = -1 // many agents may have a checkpoint whose version is forgotten
	}
	return cache.ToListWatcherWithWatchListSemantics(&cache.ListWatch{ListWithContextFunc: l.list, WatchFuncWithContext: l.watch}, w.client)
}

// list sends a list that is not streamed.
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

// get returns a request that client-go sends once.
func (l *listerWatcher) get(o *metav1.ListOptions) *rest.Request {
	return l.client.Get().MaxRetries(0).NamespaceIfScoped(l.namespace, l.namespace != "").Resource(l.resource).VersionedParams(o, metav1.ParameterCodec)
}

// watch starts a streamed list, which goes on as a watch, or continues a watch from the
// version in o.
func (l *listerWatcher) watch(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	o.Watch, o.FieldSelector = true, l.selector
	if o.SendInitialEvents != nil && *o.SendInitialEvents {
		return l.streamList(ctx, o)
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
		l.streamFailed = false // the reflector streams again
		l.reportError(ctx, err)
	case apierrors.IsInternalError(err):
		l.reportError(ctx, err)
	case utilnet.IsConnectionRefused(err):
		// With this error the reflector would wait and not notice the end of ctx. After any
		// other error it sends a plain list, whose error is reported.
		err = fmt.Errorf("API server: %s", manifest.OneLine(err))
	}
	return w, err
}

func (l *listerWatcher) continueWatch(ctx context.Context, o metav1.ListOptions) (w watch.Interface, err error) {
	if err := l.cluster.outage.Pause(ctx, &l.watchPause); err != nil {
		return nil, err
	}
	// An error other than that of an API server which does not serve yet would end in a list.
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

// openWatch sends a request for a watch. client-go returns an empty one if the connection is
// lost before the answer, which for a reflector means that it has to list.
func (l *listerWatcher) openWatch(ctx context.Context, o *metav1.ListOptions) (watch.Interface, error) {
	w, err := l.get(o).Watch(ctx)
	if err == nil && reflect.TypeOf(w) == emptyWatch {
		return nil, fmt.Errorf("API server: the connection was lost: %w", io.ErrUnexpectedEOF)
	}
	return w, err
}

// An API server that has lost the history of a resource, as after a restart, has lost it for
// all nodes at once. A source that has listed before serves its last state meanwhile, so it
// waits for a random time before it lists again: the more pods, the longer, because so much
// more does a list cost.
const (
	relistPodsPerSecond = 5000
	minRelistSpread     = time.Second
	maxRelistSpread     = 30 * time.Second
)

func relistSpread(pods int) time.Duration {
	return min(max(podsTime(pods), minRelistSpread), maxRelistSpread)
}

func podsTime(pods int) time.Duration { return time.Duration(pods) * time.Second / relistPodsPerSecond }

// listSpread returns the longest time that the source waits before it lists again.
func (l *listerWatcher) listSpread() time.Duration {
	spread := relistSpread(l.cluster.store.Len())
	if l.cluster.outage.HasJustEnded() {
		spread -= minRelistSpread // agents did not notice the end of the outage together
	}
	if l.resource != "pods" || l.namespace != "" || l.selector != "" || l.cluster.lean.isRelay() {
		spread /= 10 // these lists are much shorter or fewer, and calls depend on them
	}
	return spread
}

// waitToList waits until the source can list. The version is the last one that the reflector
// knows; empty or 0 if it knows none.
func (l *listerWatcher) waitToList(ctx context.Context, version string) error {
	l.health.startList()
	if err := l.cluster.outage.Pause(ctx, &l.listPause); err != nil {
		return err
	}
	if (version != "" && version != "0" || l.health.hasError()) && time.Since(l.checked) > recentCheck {
		err := l.retry(ctx, func(ctx context.Context) error { _, err := l.checkVersion(ctx, version); return err })
		// Any other error will be that of the list too, and is reported there.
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
		spread = minRelistSpread // what the source has may be older than the outage
	}
	l.waitedAfter = lists
	return outage.Sleep(ctx, rand.N(spread+1))
}

// recentCheck is how old the last check of the API server's version may be.
const recentCheck = time.Second

// reportError reports an error that the reflector only logs.
func (l *listerWatcher) reportError(ctx context.Context, err error) {
	if ctx.Err() == nil {
		l.health.setError(err)
	}
}

// errVersionWentBack means that the API server is at an earlier resourceVersion than before,
// as after a restore of etcd. It would accept a watch from the later version, and send nothing
// until it has reached that version again.
var errVersionWentBack = errors.New("the API server went back to an earlier version, as after a restore of etcd; everything is listed again")

// retry calls request until the API server serves it. It reports the errors before.
func (l *listerWatcher) retry(ctx context.Context, request func(context.Context) error) error {
	return l.cluster.outage.Retry(ctx, func(err error) { l.health.setError(err); l.onListError(err) }, request)
}

// checkVersion returns the API server's version of the resource. If that is before the known
// version, the error is errVersionWentBack, and all reflectors start again.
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

// versionTimeout is short: a connection that looks open may have lost its other end.
const versionTimeout = 10 * time.Second

// serverVersion returns the latest resourceVersion of the resource, or 0 if it is not a
// number. Versions of different resources cannot be compared. The answer has one object at most.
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
