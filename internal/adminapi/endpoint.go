// Package adminapi defines the agent's admin API. table.go lists every endpoint. The agent's HTTP server, the
// cluster-wide fan-out (package agents), the controller's APIService and the support bundle all range over that table.
//
// A new cluster-wide list needs an entry in the table, a handler in package agent, and a command.
//
// Responses travel as raw JSON, so that fields of newer agents pass through. Filters decode only the fields that they
// need, and callers choose the response type with [Get].
package adminapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// Endpoint describes one endpoint of the admin API. Endpoints are compared by pointer, and must not be modified.
type Endpoint struct {
	Path   string
	Method string // GET unless the table specifies another one
	// Public endpoints are also served at the agent's HTTP address, which has no authentication.
	Public bool
	// SkipRefresh makes the agent respond without first applying pending changes of its source.
	SkipRefresh bool

	// Merge specifies which agents are queried for a cluster-wide response, and how their responses are combined.
	Merge Merge
	// Trim removes what a cluster-wide response omits from each agent's response. It may be nil.
	Trim Filter

	// Restrict removes other namespaces from an agent's response. If it is nil, requests for one namespace are denied.
	Restrict Filter
	// NamespaceParam is the query parameter that limits the agent's response to a namespace.
	NamespaceParam string
	// Subject returns the pod or workload that a query is about, as NAMESPACE/NAME. A request for one namespace must
	// have its subject there. It is nil if queries have no subject.
	Subject func(url.Values) string

	// Resource exposes the endpoint through the APIService, to users who may list the pods of a namespace. It is nil
	// if the endpoint is not exposed.
	Resource *Resource
	// Object is the endpoint's name within a Resource that is not a list.
	Object string

	// BundleFile is the name of the response in a support bundle, or empty if it is not collected. A collected response
	// must not contain payloads of calls.
	BundleFile string
}

// Name returns the path without its leading slash.
func (e *Endpoint) Name() string { return strings.TrimPrefix(e.Path, "/") }

var table []*Endpoint

// All returns all endpoints in the order of the table. The slice must not be modified.
func All() []*Endpoint { return table }

func add(e Endpoint) *Endpoint {
	e.Method = cmp.Or(e.Method, http.MethodGet)
	table = append(table, &e)
	return &e
}

// Client sends requests to one agent, or to all agents of a cluster.
type Client interface {
	// Do returns the response body.
	Do(ctx context.Context, e *Endpoint, query url.Values) ([]byte, error)
}

// Get sends a request and decodes the response. Use [Raw] in T to keep fields that T does not have.
func Get[T any](ctx context.Context, c Client, e *Endpoint, query url.Values) (response T, err error) {
	body, err := c.Do(ctx, e, query)
	if err != nil {
		return response, err
	}
	return Decode[T](body)
}

// Decode decodes an agent's response, or a part of it.
func Decode[T any](body []byte) (v T, err error) {
	if err := json.Unmarshal(body, &v); err != nil {
		return v, fmt.Errorf("failed to decode the agent's response (version mismatch?): %w", err)
	}
	return v, nil
}

// UnknownPath is the body with which an agent responds to a path that it does not serve. The status does not
// identify this case: agents respond with 404 to all failed requests.
const UnknownPath = "404 page not found"
