package view

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strings"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// Client asks the API through the API server, with the rights of a user. It is safe for concurrent use.
type Client struct {
	API *kubeclient.Client
	// Namespace is the one whose objects are asked for; empty: all. An explanation of a pod, a workload or a
	// call of a pod is asked for in the pod's own namespace.
	Namespace string
}

// Do implements [adminapi.Client] for the endpoints that the APIService exposes.
func (c *Client) Do(ctx context.Context, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	if e.Resource == nil {
		return nil, fmt.Errorf("no right to run commands in the agents' pods, which %s needs", e.Name())
	}
	prefix, namespace := groupPath, c.Namespace
	if e.Subject != nil && e.Subject(query) != "" {
		namespace, _, _ = strings.Cut(e.Subject(query), "/")
	}
	if namespace != "" {
		prefix += "/namespaces/" + url.PathEscape(namespace)
	}
	var object json.RawMessage
	if err := c.API.Send(ctx, http.MethodGet, prefix+path.Join("/", e.Resource.Name, e.Object), query, nil, &object); err != nil {
		return nil, c.explainError(ctx, err)
	}
	if e.Resource == adminapi.CallsResource {
		calls, err := adminapi.Decode[callsObject](object)
		return calls.Answer, err
	}
	if !e.Resource.IsList() {
		return withoutHeader(object)
	}
	l, err := adminapi.Decode[list](object)
	if err != nil {
		return nil, err
	}
	for i, item := range l.Items {
		if l.Items[i], err = withoutHeader(item); err != nil {
			return nil, err
		}
	}
	return json.Marshal(l.Items)
}

// explainError says what to ask an administrator for if the API is not there.
func (c *Client) explainError(ctx context.Context, err error) error {
	switch kubeclient.Code(err) {
	case http.StatusNotFound, http.StatusForbidden: // the latter also if nobody may ask for a group that is not there
		if kubeclient.Code(c.API.Get(ctx, groupPath, nil)) != http.StatusNotFound {
			return err
		}
		return errors.New("no right to run commands in the agents' pods, and the cluster has no read-only API for others: ask an administrator to switch on Fingerpost's controller")
	case http.StatusServiceUnavailable:
		return fmt.Errorf("the read-only API does not answer: %w; an administrator sees why with: kubectl get apiservice %s", err, apiServiceName)
	}
	return err
}
