// Package kubeclient is the Kubernetes API client of the CLI, the controller and the agent. It is built on client-go's
// REST client and Reflector. It avoids the typed clientset, which would cost every agent 16 MB of memory.
package kubeclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
)

const (
	// timeout bounds a request.
	timeout = 30 * time.Second
	// maxResponse is the largest response that is read, in bytes.
	maxResponse = 64 << 20
)

// Client sends JSON requests to one API server. It does not rate-limit or retry them. An error response is returned
// as an [apierrors.StatusError]. Paths are URL-escaped. A Client is safe for concurrent use.
type Client struct {
	rest *rest.RESTClient
}

// New returns a client with the credentials of the configuration.
func New(config *rest.Config) (*Client, error) {
	config = rest.CopyConfig(config)
	config.QPS, config.RateLimiter = -1, nil
	client, err := NewREST(config, nil, corev1.SchemeGroupVersion, Codecs())
	if err != nil {
		return nil, err
	}
	return &Client{rest: client}, nil
}

// Host returns the address of the API server.
func (c *Client) Host() string { return c.rest.Get().URL().Host }

// Close closes idle connections.
func (c *Client) Close() { c.rest.Client.CloseIdleConnections() }

// Get reads the object at a path, such as /api/v1/namespaces/shop.
func (c *Client) Get(ctx context.Context, path string, into any) error {
	return c.Send(ctx, http.MethodGet, path, nil, nil, into)
}

// Query is like [Client.Get] with parameters. It passes the response's API warnings to warn, which may be nil.
func (c *Client) Query(ctx context.Context, path string, query url.Values, warn func(string), into any) error {
	return send(ctx, c.request(http.MethodGet, path, query).WarningHandler(warningFunc(warn)), nil, into)
}

type warningFunc func(string)

// HandleWarningHeader implements [rest.WarningHandler].
func (f warningFunc) HandleWarningHeader(_ int, _, text string) {
	if f != nil {
		f(text)
	}
}

// Apply creates or changes an object by server-side apply. It takes fields over from other managers.
func (c *Client) Apply(ctx context.Context, path, manager string, object any) error {
	r := c.request(http.MethodPatch, path, url.Values{"fieldManager": {manager}, "force": {"true"}})
	return send(ctx, r.SetHeader("Content-Type", string(types.ApplyYAMLPatchType)), object, nil)
}

// Delete deletes an object, and what it owns in the background. An object that does not exist is no error.
func (c *Client) Delete(ctx context.Context, path string) error {
	err := c.Send(ctx, http.MethodDelete, path, url.Values{"propagationPolicy": {"Background"}}, nil, nil)
	if apierrors.IsNotFound(err) {
		return nil
	}
	return err
}

// Send sends a request with a JSON body, unless body is nil, and decodes the response, unless into is nil. If into
// is a *[]byte, it receives the raw response, such as the log of a pod.
func (c *Client) Send(ctx context.Context, method, path string, query url.Values, body, into any) error {
	return send(ctx, c.request(method, path, query), body, into)
}

func (c *Client) request(method, path string, query url.Values) *rest.Request {
	// AbsPath takes an unescaped path. An escaped slash stays escaped, so that a name cannot select another resource.
	if unescaped, err := url.PathUnescape(strings.ReplaceAll(path, "%2F", "%252F")); err == nil {
		path = unescaped
	}
	r := c.rest.Verb(method).AbsPath(path).MaxRetries(0).
		SetHeader("Accept", "application/json").SetHeader("Content-Type", "application/json")
	for name, values := range query {
		for _, value := range values {
			r.Param(name, value)
		}
	}
	return r
}

func send(ctx context.Context, r *rest.Request, body, into any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return err
		}
		r.Body(data)
	}
	response, err := r.Stream(ctx) // Do would read a response of any size
	if err != nil {
		return shorten(err)
	}
	defer response.Close()
	data, err := io.ReadAll(io.LimitReader(response, maxResponse))
	if err != nil {
		return err
	}
	switch into := into.(type) {
	case nil:
		return nil
	case *[]byte:
		*into = data
		return nil
	}
	return json.Unmarshal(data, into)
}

// shorten removes the URL from a transport error, since callers name the request. For a response without a Status
// object it replaces client-go's message, which guesses at the cause, with the HTTP status.
func shorten(err error) error {
	var transport *url.Error
	var status *apierrors.StatusError
	switch {
	case errors.As(err, &transport):
		return transport.Err
	case errors.As(err, &status) && (apierrors.IsUnexpectedServerError(err) || status.Error() == ""):
		status.ErrStatus.Message = fmt.Sprintf("%d %s", Code(err), http.StatusText(Code(err)))
	}
	return err
}

// Code returns the HTTP status of an error response. It returns 0 for nil and for other errors.
func Code(err error) int {
	var status *apierrors.StatusError
	if errors.As(err, &status) {
		return int(status.ErrStatus.Code)
	}
	return 0
}

// Each calls f for every object of a list, which it reads in pages. An empty label selector selects all objects.
func Each[T any](ctx context.Context, c *Client, path, labelSelector string, f func(*T)) error {
	_, err := list(ctx, c, path, selectorQuery("labelSelector", labelSelector), f)
	return err
}

// EachMetadata is like [Each] for all objects of a list, but transfers only their metadata.
func EachMetadata(ctx context.Context, c *Client, path string, f func(*metav1.PartialObjectMetadata)) error {
	const accept = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json"
	_, err := listAs(ctx, c, path, accept, url.Values{}, f)
	return err
}

// list implements [Each], and returns the resourceVersion of the list.
func list[T any](ctx context.Context, c *Client, path string, query url.Values, f func(*T)) (string, error) {
	return listAs(ctx, c, path, "application/json", query, f)
}

func listAs[T any](ctx context.Context, c *Client, path, accept string, query url.Values, f func(*T)) (string, error) {
	query.Set("limit", "500")
	for {
		var page struct {
			Metadata metav1.ListMeta
			Items    []T
		}
		if err := send(ctx, c.request(http.MethodGet, path, query).SetHeader("Accept", accept), nil, &page); err != nil {
			return "", err
		}
		for i := range page.Items {
			f(&page.Items[i])
		}
		if page.Metadata.Continue == "" {
			return page.Metadata.ResourceVersion, nil
		}
		query.Set("continue", page.Metadata.Continue)
	}
}

func selectorQuery(name, selector string) url.Values {
	if selector == "" {
		return url.Values{}
	}
	return url.Values{name: {selector}}
}

// EachAgentPod calls f for every pod with the agents' label in a namespace, or in all namespaces if it is empty.
// The pods can be in any phase.
func (c *Client) EachAgentPod(ctx context.Context, namespace string, f func(*corev1.Pod)) error {
	path := "/api/v1/pods"
	if namespace != "" {
		path = "/api/v1/namespaces/" + url.PathEscape(namespace) + "/pods"
	}
	return Each(ctx, c, path, "app.kubernetes.io/name=fingerpost", f)
}

// CanI reports whether the client's own user may perform an action, like kubectl auth can-i.
func (c *Client) CanI(ctx context.Context, action authorizationv1.ResourceAttributes) (bool, error) {
	spec := authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &action}
	return c.review(ctx, "SelfSubjectAccessReview", spec)
}

// CanUser reports whether another user may perform an action. It needs permission to create SubjectAccessReviews.
func (c *Client) CanUser(ctx context.Context, spec authorizationv1.SubjectAccessReviewSpec) (bool, error) {
	return c.review(ctx, "SubjectAccessReview", spec)
}

func (c *Client) review(ctx context.Context, kind string, spec any) (bool, error) {
	version := authorizationv1.SchemeGroupVersion.String()
	request := map[string]any{"apiVersion": version, "kind": kind, "spec": spec}
	var response struct {
		Status authorizationv1.SubjectAccessReviewStatus
	}
	err := c.Send(ctx, http.MethodPost, "/apis/"+version+"/"+strings.ToLower(kind)+"s", nil, request, &response)
	return response.Status.Allowed && !response.Status.Denied, err
}
