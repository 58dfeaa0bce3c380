package kubeclient

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
)

// ErrNotListed is returned by [Objects.All] before the response to the first list.
var ErrNotListed = errors.New("cache not synced")

// Objects caches the objects of one path, for small sets. T has only the JSON fields that the caller needs. All
// methods are safe for concurrent use.
type Objects[T any] struct {
	client        *Client
	path          string
	fieldSelector string
	changed       func()

	// mu protects the fields below.
	mu      sync.Mutex
	objects map[string]*T // by NAMESPACE/NAME; nil before the first list
	err     error         // of the last failed list
}

// NewObjects returns a cache for a path such as /api/v1/namespaces. An empty field selector selects all objects. Run
// calls changed after each change; it must not block.
func NewObjects[T any](c *Client, path, fieldSelector string, changed func()) *Objects[T] {
	return &Objects[T]{client: c, path: path, fieldSelector: fieldSelector, changed: changed}
}

// All returns the objects by NAMESPACE/NAME, or by NAME if they are cluster-scoped. They must not be modified. Until
// a list has succeeded, it returns the last error or [ErrNotListed].
func (o *Objects[T]) All() (map[string]*T, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.objects == nil {
		return nil, cmp.Or(o.err, ErrNotListed)
	}
	return maps.Clone(o.objects), nil
}

// Run keeps the cache current until ctx ends. It retries after errors, and logs nothing.
func (o *Objects[T]) Run(ctx context.Context) {
	source := &reflected[T]{Objects: o}
	backoff := wait.Backoff{
		Duration: 250 * time.Millisecond,
		Factor:   2,
		Jitter:   1,
		Steps:    math.MaxInt,
		Cap:      7500 * time.Millisecond,
	}
	lw := cache.ToListWatcherWithWatchListSemantics(
		&cache.ListWatch{ListWithContextFunc: source.list, WatchFuncWithContext: source.watch}, source)
	cache.NewReflectorWithOptions(lw, nil, source, cache.ReflectorOptions{Name: o.path, Backoff: &backoff}).
		RunWithContext(klog.NewContext(ctx, logr.Discard()))
}

// reflected adapts [Objects] to a Reflector, as both its source and its store.
type reflected[T any] struct {
	*Objects[T]
	watched bool // since the last list
}

// IsWatchListSemanticsUnSupported turns streaming lists off. Their backoff ignores the context.
func (*reflected[T]) IsWatchListSemanticsUnSupported() bool { return true }

// list ignores the Reflector's options, which would permit a stale response.
func (r *reflected[T]) list(ctx context.Context, _ metav1.ListOptions) (_ runtime.Object, err error) {
	var all metav1.List
	all.ResourceVersion, err = list(ctx, r.client, r.path, selectorQuery("fieldSelector", r.fieldSelector),
		func(i *item[T]) { all.Items = append(all.Items, runtime.RawExtension{Object: i}) })
	if err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.err = fmt.Errorf("%s: %w", r.path, err)
	}
	return &all, err
}

// watch forces a new list after each watch, so at least every 10 minutes. A resumed watch would miss changes after
// a restore of etcd.
func (r *reflected[T]) watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
	if r.watched {
		return nil, apierrors.NewResourceExpired("the watch has ended")
	}
	r.watched = true
	body, err := r.client.request(http.MethodGet, r.path, selectorQuery("fieldSelector", r.fieldSelector)).
		Param("watch", "true").
		Param("resourceVersion", options.ResourceVersion).
		Param("timeoutSeconds", strconv.FormatInt(*options.TimeoutSeconds, 10)).
		Stream(ctx)
	if err != nil {
		return nil, err
	}
	reporter := apierrors.NewClientErrorReporter(http.StatusInternalServerError, http.MethodGet, "ClientWatchDecoding")
	return watch.NewStreamWatcherWithLogger(logr.Discard(), eventDecoder[T]{body, json.NewDecoder(body)}, reporter), nil
}

func (r *reflected[T]) Replace(items []any, _ string) error {
	r.watched = false
	objects := make(map[string]*T, len(items))
	for _, i := range items {
		objects[i.(*item[T]).key()] = i.(*item[T]).value
	}
	return r.update(func() { r.objects = objects })
}

func (r *reflected[T]) Add(i any) error { return r.Update(i) }

func (r *reflected[T]) Update(i any) error {
	return r.update(func() { r.objects[i.(*item[T]).key()] = i.(*item[T]).value })
}

func (r *reflected[T]) Delete(i any) error {
	return r.update(func() { delete(r.objects, i.(*item[T]).key()) })
}

func (*reflected[T]) Resync() error { return nil }

func (r *reflected[T]) update(change func()) error {
	r.mu.Lock()
	change()
	r.mu.Unlock()
	r.changed()
	return nil
}

// item is a T with the metadata that a Reflector needs.
type item[T any] struct {
	metav1.PartialObjectMetadata
	value *T
}

func (i *item[T]) key() string { return cache.MetaObjectToName(i).String() }

func (i *item[T]) UnmarshalJSON(data []byte) error {
	i.value = new(T)
	return cmp.Or(json.Unmarshal(data, &i.PartialObjectMetadata), json.Unmarshal(data, i.value))
}

// eventDecoder implements [watch.Decoder] for items. The Reflector lists again after any error event.
type eventDecoder[T any] struct {
	body   io.Closer
	events *json.Decoder
}

func (d eventDecoder[T]) Decode() (watch.EventType, runtime.Object, error) {
	var event struct {
		Type   watch.EventType
		Object item[T]
	}
	err := d.events.Decode(&event)
	return event.Type, &event.Object, err
}

func (d eventDecoder[T]) Close() { _ = d.body.Close() }
