package kube

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/backoff"
	"github.com/fingerpost/fingerpost/internal/cluster/manifest"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// discoverEvery is how often the agent checks which Gateway API kinds are installed. It is jittered by 50% to
	// stagger agents.
	discoverEvery = 30 * time.Second
	// discoverRetry is the initial retry delay after a failure or after a kind disappears.
	discoverRetry = time.Second
	// discoverAfterCRD is the initial interval after a CRD has changed. It doubles with each discovery, because API
	// servers list a new kind only some time later.
	discoverAfterCRD = 250 * time.Millisecond
	// gatewaySyncWait limits how long the source waits for routes once everything else has synced.
	gatewaySyncWait = 3 * time.Second
)

// gatewayWatches watches each installed Gateway API kind in its preferred version. Its errors do not affect the rest of
// the source.
type gatewayWatches struct {
	cluster     *Cluster
	clients     map[string]rest.Interface // by version
	kinds       []*gatewayWatch
	interval    time.Duration
	discoverNow chan struct{} // capacity 1
	crdChanged  chan struct{} // capacity 1

	// mu protects the fields below.
	mu    sync.Mutex
	found map[string][]string // served versions by resource; nil before the first response
	err   string              // error from the last discovery, or empty
}

// gatewayWatch is the watch of one kind. The goroutine in gatewayWatches.run owns the fields.
type gatewayWatch struct {
	*resourceWatch
	kind    string
	version string // the version being watched, or empty
	missed  bool   // the last discovery did not find the kind
	stop    func() // stops the reflector or the watch of the CRD, and waits for it; nil if none is running
}

func (c *Cluster) newGatewayWatches(config *rest.Config) (*gatewayWatches, error) {
	w := &gatewayWatches{
		cluster:     c,
		clients:     map[string]rest.Interface{},
		interval:    discoverEvery,
		discoverNow: make(chan struct{}, 1),
		crdChanged:  make(chan struct{}, 1),
	}
	for _, version := range gateway.Versions {
		client, err := newClient(config, c.httpClient, schema.GroupVersion{Group: gateway.Group, Version: version})
		if err != nil {
			return nil, err
		}
		w.clients[version] = client
	}
	routes := c.store.routes
	for _, kind := range gateway.Kinds {
		names := func() []nodecache.Name { return routes.Names(kind) }
		apply := applyKept(routes.Upsert, func(namespace, name string, uids ...string) {
			routes.Remove(kind, nodecache.Name{Namespace: namespace, Name: name}, uids...)
		})
		watch := c.newResourceWatch(gateway.Resource(kind), nil, names, apply)
		if kind != gateway.ReferenceGrant { // whose schema keeps it small
			c.limitStorage(watch, func(o *storedObject) rest.Interface { return w.clients[o.Value.(*gateway.Object).APIVersion] })
		}
		w.kinds = append(w.kinds, &gatewayWatch{kind: kind, resourceWatch: watch})
	}
	return w, nil
}

// run starts and stops the watches until ctx is done.
func (w *gatewayWatches) run(ctx context.Context) {
	defer func() {
		for _, k := range w.kinds {
			k.stopWatch()
		}
	}()
	retry := backoff.Doubling(discoverRetry, w.interval)
	poll := backoff.Doubling(w.interval, w.interval)
	logged := ""
	for {
		found, err := w.discover(ctx)
		if err == nil {
			err = w.addStillServed(ctx, found)
		}
		pause := poll.Step()
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			pause = retry.Step()
		default:
			retry = backoff.Doubling(discoverRetry, w.interval)
			if w.updateWatches(ctx, found) {
				pause = min(discoverRetry, pause)
			}
		}
		w.mu.Lock()
		w.err = ""
		if err != nil {
			w.err = manifest.OneLine(err)
		} else {
			w.found = found
		}
		w.mu.Unlock()
		if _, notes := w.describe(); err == nil && logged != strings.Join(notes, "; ") {
			logged = strings.Join(notes, "; ")
			w.cluster.log.Info("Gateway API availability changed", "state", w.state().String())
		}
		select {
		case <-time.After(backoff.Jitter(pause)):
		case <-w.discoverNow:
		case <-w.crdChanged:
			poll = backoff.Doubling(discoverAfterCRD, w.interval)
		case <-ctx.Done():
		}
	}
}

// discover returns the versions that the cluster serves, by resource.
func (w *gatewayWatches) discover(ctx context.Context) (map[string][]string, error) {
	found := map[string][]string{}
	var group metav1.APIGroup
	if err := w.get(ctx, &group, "/apis", gateway.Group); apierrors.IsNotFound(err) {
		return found, nil
	} else if err != nil {
		return nil, err
	}
	for _, v := range group.Versions {
		var list metav1.APIResourceList
		if err := w.get(ctx, &list, "/apis", gateway.Group, v.Version); apierrors.IsNotFound(err) {
			continue // removed since the group was read
		} else if err != nil {
			return nil, err
		}
		for _, r := range list.APIResources {
			found[r.Name] = append(found[r.Name], v.Version)
		}
	}
	return found, nil
}

// addStillServed adds the watched versions that discovery has omitted although they can be listed. A starting API server
// can return 404 for discovery paths, but not for an installed resource.
func (w *gatewayWatches) addStillServed(ctx context.Context, found map[string][]string) error {
	for _, k := range w.kinds {
		if k.version == "" || slices.Contains(found[k.resource], k.version) {
			continue
		}
		list := k.client.Get().Resource(k.resource).Param("limit", "1").MaxRetries(0).Timeout(versionTimeout)
		switch err := list.Do(ctx).Error(); {
		case err == nil:
			found[k.resource] = append(found[k.resource], k.version)
		case apierrors.IsNotFound(err):
		case apierrors.IsForbidden(err) && len(k.heldNames()) == 0: // there are no objects to lose
		default:
			return fmt.Errorf("failed to check whether %s is still installed: %w", k.kind, err)
		}
	}
	return nil
}

func (w *gatewayWatches) get(ctx context.Context, into runtime.Object, path ...string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return w.clients[gateway.Versions[0]].Get().AbsPath(path...).Do(ctx).Into(into)
}

// updateWatches starts and stops watches to match the discovered versions. It reports whether a kind has disappeared.
// That kind's objects are deleted only if the next discovery confirms it.
func (w *gatewayWatches) updateWatches(ctx context.Context, found map[string][]string) (disappeared bool) {
	for _, k := range w.kinds {
		version := preferredVersion(found[k.resource])
		if version == "" && k.version != "" && !k.missed {
			k.missed, disappeared = true, true
			continue
		}
		k.missed = false
		if version != k.version {
			k.stopWatch()
			if k.version = version; version == "" {
				k.health.reset()
				k.replaceList(nil)
			} else {
				w.startWatch(ctx, k)
			}
		}
		if version == "" {
			k.closeSynced()
			if k.stop == nil && k.kind != gateway.ReferenceGrant { // routes attached to Services need no grants
				w.startCRDWatch(ctx, k)
			}
		}
	}
	return disappeared
}

// preferredVersion returns the version to watch, or "" if no served version is supported.
func preferredVersion(served []string) string {
	for _, v := range gateway.Versions {
		if slices.Contains(served, v) {
			return v
		}
	}
	return ""
}

func (w *gatewayWatches) startWatch(ctx context.Context, k *gatewayWatch) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	k.stop = func() { cancel(); <-done }
	k.client = w.clients[k.version]
	k.health.startList()
	onListError := func(err error) {
		k.handleListError(err)
		if apierrors.IsNotFound(err) {
			notify.Wake(w.discoverNow)
		}
	}
	go func() {
		defer close(done)
		w.cluster.runReflector(ctx, k.newReflectorStore(), onListError)
	}()
}

// stopWatch stops the watch if it is running. Its last events remain in the queue.
func (k *gatewayWatch) stopWatch() {
	if k.stop != nil {
		k.stop()
		k.stop = nil
	}
}

// waitSynced waits up to gatewaySyncWait for the first list of every kind to be applied or rejected.
func (w *gatewayWatches) waitSynced(ctx context.Context) {
	timeout := time.After(gatewaySyncWait)
	for _, k := range w.kinds {
		select {
		case <-k.synced:
		case <-timeout:
			w.cluster.log.Warn("timed out waiting for Gateway API routes; continuing without them", "state", w.state())
			return
		case <-ctx.Done():
			return
		}
	}
}

// isCurrent reports whether all installed route kinds are up to date.
func (w *gatewayWatches) isCurrent() bool {
	w.mu.Lock()
	discovered := w.found != nil
	w.mu.Unlock()
	return discovered && !slices.ContainsFunc(w.kinds, func(k *gatewayWatch) bool {
		since, _ := k.health.staleSince()
		return k.kind != gateway.ReferenceGrant && !since.IsZero()
	})
}

// state returns [Status.Routes].
func (w *gatewayWatches) state() health.State {
	on, notes := w.describe()
	w.mu.Lock()
	var reason health.Reason
	switch {
	case w.err != "":
		reason = health.Error
	case w.found == nil:
		reason = health.Starting
	case !on:
		reason = health.NotInstalled
	}
	w.mu.Unlock()
	for _, k := range w.kinds {
		if since, err := k.health.staleSince(); !since.IsZero() {
			notes, reason = append(notes, err), health.Error
		}
	}
	if on {
		return health.On(reason, strings.Join(notes, "; "))
	}
	return health.Off(reason, strings.Join(notes, "; "))
}

// describe reports whether routes are being watched, with notes on missing kinds and older versions.
func (w *gatewayWatches) describe() (on bool, notes []string) {
	w.mu.Lock()
	found, err := w.found, w.err
	w.mu.Unlock()
	if found == nil {
		if err == "" {
			err = "API discovery has not run yet"
		}
		return false, []string{err}
	}
	var missing []string
	for _, k := range w.kinds {
		served := found[k.resource]
		switch v := preferredVersion(served); {
		case len(served) == 0:
			missing = append(missing, k.kind)
		case v == "":
			notes = append(notes, fmt.Sprintf("%s is only available in unsupported version %s", k.kind, strings.Join(served, " and ")))
		default:
			on = on || k.kind != gateway.ReferenceGrant
			if v != gateway.Versions[0] {
				notes = append(notes, fmt.Sprintf("%s uses older version %s", k.kind, v))
			}
		}
	}
	if len(missing) > 0 {
		notes = append(notes, "CRDs not installed: "+strings.Join(missing, ", "))
	}
	return on, notes
}
