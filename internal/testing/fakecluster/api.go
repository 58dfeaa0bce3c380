// Package fakecluster is a Kubernetes API for tests of age and size. It serves lists and watches from memory, and has
// the objects that Kubernetes' controllers would write. A real API server would take far more CPU time than the agent
// under test, and the file source parses all objects for each change.
package fakecluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// Object is a Kubernetes object in its JSON form.
type Object = map[string]any

const gateway = "gateway.networking.k8s.io"

var kinds = map[string]struct{ version, name string }{
	"pods":           {"v1", "Pod"},
	"services":       {"v1", "Service"},
	"namespaces":     {"v1", "Namespace"},
	"endpointslices": {"discovery.k8s.io/v1", "EndpointSlice"},
	"grpcroutes":     {gateway + "/v1", "GRPCRoute"},
	"httproutes":     {gateway + "/v1", "HTTPRoute"},
	authz.Resource:   {authz.APIVersion, authz.Kind},
}

var discoveryDocuments = map[string]string{
	"/apis/" + gateway:         `{"kind":"APIGroup","apiVersion":"v1","name":"` + gateway + `","versions":[{"version":"v1"}]}`,
	"/apis/" + gateway + "/v1": `{"kind":"APIResourceList","apiVersion":"v1","resources":[{"name":"grpcroutes"},{"name":"httproutes"}]}`,
	"/apis/" + authz.Group:     `{}`,
}

// Cluster holds objects and serves them over HTTP. It supports one writer and any number of concurrent readers.
type Cluster struct {
	pods, services int // ever created
	changed        notify.Signal

	// mu guards the fields below.
	mu      sync.Mutex
	objects map[string]map[string]json.RawMessage // by resource and UID
	events  []event                               // the index is the resourceVersion
}

type event struct {
	resource, kind string
	object         []byte
}

// New returns an empty cluster.
func New() *Cluster {
	c := &Cluster{objects: map[string]map[string]json.RawMessage{}, events: make([]event, 2)}
	for resource := range kinds {
		c.objects[resource] = map[string]json.RawMessage{}
	}
	return c
}

// Put creates or replaces an object. It has the given fields, which may include further metadata.
func (c *Cluster) Put(resource, namespace, name string, fields Object) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o, kind := Object{}, "ADDED"
	maps.Copy(o, fields)
	if c.objects[resource][UID(namespace, name)] != nil {
		kind = "MODIFIED"
	}
	c.objects[resource][UID(namespace, name)] = c.recordLocked(resource, kind, namespace, name, o)
}

// Delete deletes an object, if it exists.
func (c *Cluster) Delete(resource, namespace, name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var o Object
	if json.Unmarshal(c.objects[resource][UID(namespace, name)], &o) == nil {
		c.recordLocked(resource, "DELETED", namespace, name, o)
		delete(c.objects[resource], UID(namespace, name))
	}
}

// Get decodes the object with a UID, and reports whether it exists.
func (c *Cluster) Get(resource, uid string, into any) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return json.Unmarshal(c.objects[resource][uid], into) == nil
}

// UID returns the UID of an object.
func UID(namespace, name string) string { return namespace + "-" + name }

func (c *Cluster) recordLocked(resource, kind, namespace, name string, o Object) []byte {
	metadata := Object{"namespace": namespace, "name": name, "uid": UID(namespace, name), "creationTimestamp": "2000-01-01T00:00:00Z"}
	more, _ := o["metadata"].(Object)
	maps.Copy(metadata, more)
	metadata["resourceVersion"] = strconv.Itoa(len(c.events))
	o["apiVersion"], o["kind"], o["metadata"] = kinds[resource].version, kinds[resource].name, metadata
	raw, err := json.Marshal(o)
	if err != nil {
		panic(err)
	}
	c.events = append(c.events, event{resource, kind, raw})
	c.changed.Notify()
	return raw
}

// ServeHTTP serves discovery, watches, and lists that only show the current version.
func (c *Cluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	resource, query := path.Base(r.URL.Path), r.URL.Query()
	switch kind, known := kinds[resource]; {
	case discoveryDocuments[r.URL.Path] != "":
		fmt.Fprint(w, discoveryDocuments[r.URL.Path])
	case known && query.Has("watch"):
		c.watch(w, r, resource)
	case known && query.Get("limit") == "1":
		c.mu.Lock()
		version := len(c.events) - 1
		c.mu.Unlock()
		fmt.Fprintf(w, `{"apiVersion":%q,"kind":"%sList","metadata":{"resourceVersion":"%d"}}`, kind.version, kind.name, version)
	default:
		w.WriteHeader(http.StatusNotFound)
		fmt.Fprint(w, `{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"NotFound","code":404}`)
	}
}

func (c *Cluster) watch(w http.ResponseWriter, r *http.Request, resource string) {
	query := r.URL.Query()
	version, _ := strconv.Atoi(query.Get("resourceVersion"))
	send := func(kind string, object []byte) {
		if kind == "BOOKMARK" || !query.Has("fieldSelector") { // the agent's selector matches nothing
			fmt.Fprintf(w, "{\"type\":%q,\"object\":%s}\n", kind, object)
		}
	}
	sendBookmark := func(endsList bool) {
		const format = `{"apiVersion":%q,"kind":%q,"metadata":{"resourceVersion":"%d","annotations":{"k8s.io/initial-events-end":"%t"}}}`
		send("BOOKMARK", fmt.Appendf(nil, format, kinds[resource].version, kinds[resource].name, version, endsList))
	}
	if query.Has("sendInitialEvents") {
		c.mu.Lock()
		objects := slices.Collect(maps.Values(c.objects[resource]))
		version = len(c.events) - 1
		c.mu.Unlock()
		for _, o := range objects {
			send("ADDED", o)
		}
		sendBookmark(true)
	}
	var timeout <-chan time.Time
	if seconds, err := strconv.Atoi(query.Get("timeoutSeconds")); err == nil {
		timeout = time.After(time.Duration(seconds) * time.Second)
	}
	for isFirst := true; ; isFirst = false {
		c.mu.Lock()
		changed, events := c.changed.Changed(), c.events[version+1:]
		c.mu.Unlock()
		for _, e := range events {
			if version++; e.resource == resource {
				send(e.kind, e.object)
			}
		}
		if isFirst {
			sendBookmark(false)
		}
		_ = http.NewResponseController(w).Flush()
		select {
		case <-changed:
		case <-timeout:
			sendBookmark(false)
			return
		case <-r.Context().Done():
			return
		}
	}
}
