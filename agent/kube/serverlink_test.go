//go:build integration

package kube_test

import (
	"context"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
)

// serverLink is the connection of an agent to the API server.
type serverLink struct {
	next http.RoundTripper
	// Without streams the link refuses streamed lists, as an API server without the feature
	// WatchList.
	streams bool

	// mu protects the fields below.
	mu      sync.Mutex
	watches []context.CancelFunc
	lists   map[string]int // lists of everything, by resource
	forget  []string       // resources whose next watch is from a forgotten version
}

// RoundTrip implements [http.RoundTripper].
func (l *serverLink) RoundTrip(req *http.Request) (*http.Response, error) {
	resource, q := path.Base(req.URL.Path), req.URL.Query()
	streamed := q.Get("sendInitialEvents") == "true"
	if streamed && !l.streams {
		return &http.Response{
			StatusCode: http.StatusUnprocessableEntity, Request: req, Header: http.Header{"Content-Type": {"application/json"}},
			Body: io.NopCloser(strings.NewReader(`{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"Invalid","code":422,"message":"sendInitialEvents is forbidden for watch unless the WatchList feature gate is enabled"}`)),
		}, nil
	}
	l.mu.Lock()
	if streamed && q.Get("fieldSelector") == "" || q.Get("watch") == "" && q.Get("limit") != "1" {
		if l.lists == nil {
			l.lists = map[string]int{}
		}
		l.lists[resource]++
	}
	if q.Get("watch") == "" {
		l.mu.Unlock()
		return l.next.RoundTrip(req)
	}
	ctx, cancel := context.WithCancel(req.Context())
	req = req.Clone(ctx)
	l.watches = append(l.watches, cancel)
	if i := slices.Index(l.forget, resource); i >= 0 && !streamed {
		l.forget = slices.Delete(l.forget, i, i+1)
		q.Set("resourceVersion", "1")
		req.URL.RawQuery = q.Encode()
	}
	l.mu.Unlock()
	resp, err := l.next.RoundTrip(req)
	if err == nil {
		resp.Body = &breakable{resp.Body, ctx}
	}
	return resp, err
}

// breakWatches ends all watches like a lost connection. The next watch of each of the resources is
// from a version that the API server has no history of.
func (l *serverLink) breakWatches(forget ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forget = forget
	for _, cancel := range l.watches {
		cancel()
	}
	l.watches = nil
}

// listed returns the number of lists of the resource.
func (l *serverLink) listed(resource string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lists[resource]
}

// breakable is the body of a watch, whose connection is lost when ctx ends.
type breakable struct {
	io.ReadCloser
	ctx context.Context
}

func (b *breakable) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.ctx.Err() != nil { // the transport cancels asynchronously, and may still deliver a later event
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}
