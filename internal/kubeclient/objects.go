package kubeclient

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// minWatch is the shortest time after which a watch ends and the objects are listed again, so that no
	// missed event counts for long.
	minWatch = 5 * time.Minute
	// The pause after a failed list or watch doubles from minPause to maxPause.
	minPause, maxPause = 500 * time.Millisecond, 15 * time.Second
)

// ErrNotListed is returned by [Objects.All] before the answer to the first list.
var ErrNotListed = errors.New("the first list is not there yet")

// Objects has the objects of one path, and follows their changes. It is for small sets: T has the fields that are
// needed, and the agents' own watches are in agent/kube. All methods are safe for concurrent use.
type Objects[T any] struct {
	client   *Client
	path     string
	selector string // of fields; empty: all objects
	changed  func()

	// mu protects the fields below.
	mu      sync.Mutex
	objects map[string]*T // by NAMESPACE/NAME; nil before the first list
	err     error
}

// NewObjects returns the objects of a path such as /api/v1/namespaces. A field selector such as metadata.name=shop
// limits them. Run calls changed after each change, and must not be kept waiting.
func NewObjects[T any](c *Client, path, fieldSelector string, changed func()) *Objects[T] {
	return &Objects[T]{client: c, path: path, selector: fieldSelector, changed: changed}
}

// All returns the objects by NAMESPACE/NAME, or by NAME for those without a namespace. They must not be changed.
// Before the first list it returns why there is none.
func (o *Objects[T]) All() (map[string]*T, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.objects == nil {
		return nil, cmp.Or(o.err, ErrNotListed)
	}
	return maps.Clone(o.objects), nil
}

// Run follows the objects until ctx ends. It tries again after each error.
func (o *Objects[T]) Run(ctx context.Context) {
	pause := minPause
	for ctx.Err() == nil {
		listed, err := o.follow(ctx)
		if listed {
			pause = minPause
		}
		if err == nil {
			continue
		}
		o.mu.Lock()
		o.err = fmt.Errorf("%s: %w", o.path, err)
		o.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-time.After(pause/2 + rand.N(pause)/2):
		}
		pause = min(2*pause, maxPause)
	}
}

// follow lists the objects, and watches them until the watch ends. It returns nil if it ended in time, and whether
// the list succeeded.
func (o *Objects[T]) follow(ctx context.Context) (listed bool, err error) {
	objects := map[string]*T{}
	version, err := o.list(ctx, objects)
	if err != nil {
		return false, err
	}
	o.update(func() { o.objects, o.err = objects, nil })
	query := url.Values{
		"watch": {"true"}, "resourceVersion": {version}, "allowWatchBookmarks": {"true"},
		"timeoutSeconds": {strconv.Itoa(int((minWatch + rand.N(minWatch)).Seconds()))},
	}
	if o.selector != "" {
		query.Set("fieldSelector", o.selector)
	}
	return true, o.watch(ctx, query)
}

func (o *Objects[T]) update(change func()) {
	o.mu.Lock()
	change()
	o.mu.Unlock()
	o.changed()
}

// list reads all pages, and returns the version from which a watch goes on.
func (o *Objects[T]) list(ctx context.Context, into map[string]*T) (version string, err error) {
	query := url.Values{"limit": {"500"}}
	if o.selector != "" {
		query.Set("fieldSelector", o.selector)
	}
	for {
		var page struct {
			Metadata metav1.ListMeta
			Items    []json.RawMessage
		}
		if err := o.client.Send(ctx, http.MethodGet, o.path, query, nil, &page); err != nil {
			return "", err
		}
		for _, raw := range page.Items {
			key, object, err := decodeObject[T](raw)
			if err != nil {
				return "", err
			}
			into[key] = object
		}
		if page.Metadata.Continue == "" {
			return page.Metadata.ResourceVersion, nil
		}
		query.Set("continue", page.Metadata.Continue)
	}
}

func (o *Objects[T]) watch(ctx context.Context, query url.Values) error {
	u := o.client.base.JoinPath(o.path)
	u.RawQuery = query.Encode()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/json")
	resp, err := o.client.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return &responseError{resp.StatusCode, "watch: " + resp.Status}
	}
	events := json.NewDecoder(resp.Body)
	for {
		var event struct {
			Type   string
			Object json.RawMessage
		}
		if err := events.Decode(&event); err != nil {
			return nil //nolint:nilerr // a watch ends after its time, or with its connection: the next list tells
		}
		switch event.Type {
		case "BOOKMARK":
			continue
		case "ERROR":
			var s metav1.Status
			if err := json.Unmarshal(event.Object, &s); err != nil {
				return err
			}
			if s.Code == http.StatusGone { // the version is too old
				return nil
			}
			return errors.New(s.Message)
		}
		key, object, err := decodeObject[T](event.Object)
		if err != nil {
			return err
		}
		o.update(func() {
			if event.Type == "DELETED" {
				delete(o.objects, key)
			} else {
				o.objects[key] = object
			}
		})
	}
}

func decodeObject[T any](raw json.RawMessage) (key string, object *T, err error) {
	var named struct {
		Metadata struct{ Namespace, Name string }
	}
	if err := json.Unmarshal(raw, &named); err != nil {
		return "", nil, err
	}
	object = new(T)
	return strings.TrimPrefix(named.Metadata.Namespace+"/"+named.Metadata.Name, "/"), object, json.Unmarshal(raw, object)
}
