//go:build integration

package nodemodel_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// slowStart is how long a slow watch sends nothing. It exceeds the time that the agent waits for namespaces.
const slowStart = 5 * time.Second

// kinds has the type of each resource as JSON members, without the last quote so that "List" can follow.
var kinds = map[string]string{
	"namespaces":     `"apiVersion":"v1","kind":"Namespace`,
	"pods":           `"apiVersion":"v1","kind":"Pod`,
	"services":       `"apiVersion":"v1","kind":"Service`,
	"endpointslices": `"apiVersion":"discovery.k8s.io/v1","kind":"EndpointSlice`,
	authz.Resource:   `"apiVersion":"` + authz.APIVersion + `","kind":"` + authz.Kind,
}

type object interface {
	metav1.Object
	GetObjectKind() schema.ObjectKind
}

// apiServer is an [http.RoundTripper] that serves streamed lists and watches from memory.
type apiServer struct {
	changed notify.Signal

	// mu guards the fields below.
	mu      sync.Mutex
	events  []event           // the resourceVersion of an event is its index plus one
	objects map[string]object // by RESOURCE/NAMESPACE/NAME
	slow    string            // the resource whose next watch starts slowly
}

type event struct {
	kind, resource string
	object         object
}

func newAPIServer() *apiServer { return &apiServer{objects: map[string]object{}} }

func (s *apiServer) put(o object)    { s.write(o, false) }
func (s *apiServer) remove(o object) { s.write(o, true) }

func (s *apiServer) write(o object, remove bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := event{"MODIFIED", resourceOf(o), o}
	key := path.Join(e.resource, o.GetNamespace(), o.GetName())
	if s.objects[key] == nil {
		e.kind = "ADDED"
	}
	if s.objects[key] = o; remove {
		e.kind = "DELETED"
		delete(s.objects, key)
	}
	s.events = append(s.events, e)
	o.SetResourceVersion(strconv.Itoa(len(s.events)))
	s.changed.Notify()
}

func resourceOf(o object) string {
	if _, ok := o.(*authz.Policy); ok {
		return authz.Resource
	}
	return strings.ToLower(o.GetObjectKind().GroupVersionKind().Kind) + "s"
}

// pod returns the pod with the UID, or nil.
func (s *apiServer) pod(uid string) *corev1.Pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.objects {
		if p, ok := o.(*corev1.Pod); ok && string(p.UID) == uid {
			return p.DeepCopy()
		}
	}
	return nil
}

func (s *apiServer) setSlow(resource string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slow = resource
}

func (s *apiServer) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	response := &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}}}
	text := func(body string) io.ReadCloser { return io.NopCloser(strings.NewReader(body)) }
	switch resource, query := path.Base(r.URL.Path), r.URL.Query(); {
	case r.URL.Path == "/apis/"+authz.Group:
		response.Body = text("{}")
	case kinds[resource] != "" && query.Get("limit") == "1": // the agent asks only for the resourceVersion
		response.Body = text(fmt.Sprintf(`{%sList","metadata":{"resourceVersion":"%d"}}`, kinds[resource], len(s.events)))
	case kinds[resource] != "" && query.Has("watch"):
		response.Body = s.watchLocked(r, resource)
	default:
		response.StatusCode, response.Body = http.StatusNotFound, http.NoBody
	}
	return response, nil
}

func (s *apiServer) watchLocked(r *http.Request, resource string) io.ReadCloser {
	query := r.URL.Query()
	next, _ := strconv.Atoi(query.Get("resourceVersion"))
	var list []event
	isList, selectsNothing := query.Has("sendInitialEvents"), query.Get("fieldSelector") != ""
	if isList {
		next = len(s.events)
		for _, e := range s.events {
			if s.objects[path.Join(e.resource, e.object.GetNamespace(), e.object.GetName())] == e.object {
				list = append(list, event{"ADDED", e.resource, e.object})
			}
		}
	}
	var delay time.Duration
	if s.slow == resource {
		s.slow, delay = "", slowStart
	}
	body, w := io.Pipe()
	ctx := r.Context()
	context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })
	// Write errors are ignored, because they only mean that the agent has closed the watch.
	send := func(events []event, annotations string) {
		for _, e := range events {
			if e.resource == resource && !selectsNothing {
				_ = json.NewEncoder(w).Encode(map[string]any{"type": e.kind, "object": e.object})
			}
		}
		_, _ = fmt.Fprintf(w, `{"type":"BOOKMARK","object":{%s","metadata":{"resourceVersion":"%d","annotations":{%s}}}}`+"\n",
			kinds[resource], next, annotations)
	}
	go func() {
		if notify.Sleep(ctx, delay) && isList {
			send(list, `"`+metav1.InitialEventsAnnotationKey+`":"true"`)
		}
		for first := true; ctx.Err() == nil; first = false {
			s.mu.Lock()
			changed, events := s.changed.Changed(), s.events[next:]
			s.mu.Unlock()
			next += len(events)
			if first || slices.ContainsFunc(events, func(e event) bool { return e.resource == resource }) {
				send(events, "")
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}()
	return body
}
