// Package kubeclient sends single requests to an API server, and watches small sets of objects. The typed clientset of
// client-go would cost each agent, which is the same program, 16 MB of memory.
package kubeclient

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
)

const (
	// timeout bounds a request.
	timeout = 30 * time.Second
	// maxResponse is the largest response that is read, in bytes.
	maxResponse = 64 << 20
)

// Client sends requests to one API server. It is safe for concurrent use.
type Client struct {
	http *http.Client
	base *url.URL
}

// New returns a client with the rights of the configuration.
func New(config *rest.Config) (*Client, error) {
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, err
	}
	base, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, err
	}
	return &Client{http: client, base: base}, nil
}

// Host returns the address of the API server.
func (c *Client) Host() string { return c.base.Host }

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// Get reads the object at a path, such as /api/v1/namespaces/shop.
func (c *Client) Get(ctx context.Context, path string, into any) error {
	return c.Send(ctx, http.MethodGet, path, nil, nil, into)
}

// Apply creates or changes an object by server-side apply. It takes fields over from other managers.
func (c *Client) Apply(ctx context.Context, path, manager string, object any) error {
	return c.send(ctx, http.MethodPatch, path, url.Values{"fieldManager": {manager}, "force": {"true"}}, "application/apply-patch+yaml", object, nil)
}

// Delete deletes an object, and what it owns in the background. An object that does not exist is no error.
func (c *Client) Delete(ctx context.Context, path string) error {
	err := c.Send(ctx, http.MethodDelete, path, url.Values{"propagationPolicy": {"Background"}}, nil, nil)
	if Code(err) == http.StatusNotFound {
		return nil
	}
	return err
}

// Send sends a request with a JSON body, if there is one, and decodes the response, if into is not nil. If into
// is a *[]byte, it gets the response as it is, such as the log of a pod.
func (c *Client) Send(ctx context.Context, method, path string, query url.Values, body, into any) error {
	return c.send(ctx, method, path, query, "application/json", body, into)
}

func (c *Client) send(ctx context.Context, method, path string, query url.Values, contentType string, body, into any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	u := c.base.JoinPath(path)
	u.RawQuery = query.Encode()
	var in io.Reader
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return err
		}
		in = bytes.NewReader(text)
	}
	req, err := http.NewRequestWithContext(ctx, method, u.String(), in)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("Content-Type", contentType)
	resp, err := c.http.Do(req)
	if err != nil {
		var u *url.Error
		if errors.As(err, &u) {
			err = u.Err
		}
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if err != nil {
		return err
	}
	if resp.StatusCode/100 != 2 {
		var s metav1.Status
		if json.Unmarshal(text, &s) != nil || s.Message == "" {
			s.Message = resp.Status
		}
		return &responseError{resp.StatusCode, s.Message}
	}
	switch into := into.(type) {
	case nil:
		return nil
	case *[]byte:
		*into = text
		return nil
	}
	return json.Unmarshal(text, into)
}

// Each calls f for every object of a list. It reads the list in pages. An empty selector selects all labels.
func Each[T any](ctx context.Context, c *Client, path, selector string, f func(*T)) error {
	query := url.Values{"limit": {"500"}}
	if selector != "" {
		query.Set("labelSelector", selector)
	}
	for {
		var list struct {
			Metadata metav1.ListMeta
			Items    []T
		}
		if err := c.Send(ctx, http.MethodGet, path, query, nil, &list); err != nil {
			return err
		}
		for i := range list.Items {
			f(&list.Items[i])
		}
		if list.Metadata.Continue == "" {
			return nil
		}
		query.Set("continue", list.Metadata.Continue)
	}
}

// responseError is a response with a status other than 2xx.
type responseError struct {
	code    int
	message string
}

func (e *responseError) Error() string { return e.message }

// Code returns the HTTP status if the API server answered with an error, else 0.
func Code(err error) int {
	var e *responseError
	if errors.As(err, &e) {
		return e.code
	}
	return 0
}
