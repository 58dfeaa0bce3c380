package view

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// Client queries the read-only API through the API server, with the user's RBAC permissions. It is safe for concurrent
// use.
type Client struct {
	API *kubeclient.Client
	// Namespace restricts queries to one namespace; empty means all. Explanations of a pod, workload or call always use
	// the subject's own namespace.
	Namespace string
	// Warn and Timeout are as in agents.View.
	Warn    func(string)
	Timeout time.Duration
}

// Do implements [adminapi.Client] for the endpoints that the APIService exposes.
func (c *Client) Do(ctx context.Context, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	if e.Resource == nil {
		return nil, fmt.Errorf("no permission to exec into agent pods, which %s requires", e.Name())
	}
	prefix, namespace := groupPath, c.Namespace
	if e.Subject != nil && e.Subject(query) != "" {
		namespace, _, _ = strings.Cut(e.Subject(query), "/")
	}
	if namespace != "" {
		prefix += "/namespaces/" + url.PathEscape(namespace)
	}
	if c.Timeout > 0 {
		timed := url.Values{timeoutParam: {c.Timeout.String()}}
		maps.Copy(timed, query)
		query = timed
	}
	var object json.RawMessage
	if err := c.API.Query(ctx, prefix+path.Join("/", e.Resource.Name, e.Object), query, c.Warn, &object); err != nil {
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

// explainError adds advice to errors that mean that the API is not installed or unavailable.
func (c *Client) explainError(ctx context.Context, err error) error {
	switch kubeclient.Code(err) {
	case http.StatusNotFound, http.StatusForbidden: // RBAC may forbid a request for a group that does not exist
		if kubeclient.Code(c.API.Get(ctx, groupPath, nil)) != http.StatusNotFound {
			return err
		}
		return errors.New("no permission to exec into agent pods, and the read-only API is not installed; ask an administrator to enable the Fingerpost controller")
	case http.StatusServiceUnavailable:
		return fmt.Errorf("the read-only API is unavailable: %w; an administrator can check it with: %s",
			err, shell.Command("kubectl get apiservice %s", apiServiceName))
	}
	return err
}
