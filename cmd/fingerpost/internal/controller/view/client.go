package view

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/fingerpost/fingerpost/internal/fleet"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// Client asks the API through the API server, with the rights of a user. It is safe for concurrent use.
type Client struct {
	API *kubeclient.Client
	// Namespace is the one whose objects are asked for; empty: all. An explanation of a pod, a workload or a
	// call of a pod is asked for in the pod's own namespace.
	Namespace string
}

// Get returns the answer to a path and query of the agents' admin API, with the same keys: /services, /owners,
// /proxies, /explain/…, or /calls and what is below it.
func (c *Client) Get(ctx context.Context, path string, query url.Values) ([]byte, error) {
	namespace := c.Namespace
	if subject := subjectOf(path, query); subject != "" {
		namespace, _, _ = strings.Cut(subject, "/")
	}
	at := groupPath
	if namespace != "" {
		at += "/namespaces/" + url.PathEscape(namespace)
	}
	calls := callsName(path)
	isServed := calls != "" || strings.HasPrefix(path, "/explain/")
	for i := range kinds {
		isServed = isServed || path == "/"+kinds[i].resource
	}
	if !isServed {
		return nil, fmt.Errorf("no right to run commands in the agents' pods, which %s needs", strings.TrimPrefix(path, "/"))
	}
	if calls != "" {
		var o callsObject
		if err := c.API.Send(ctx, http.MethodGet, at+"/calls/"+calls, query, nil, &o); err != nil {
			return nil, c.explainError(ctx, err)
		}
		return o.Answer, nil
	}
	var object json.RawMessage
	if err := c.API.Send(ctx, http.MethodGet, at+path, query, nil, &object); err != nil {
		return nil, c.explainError(ctx, err)
	}
	if strings.HasPrefix(path, "/explain/") {
		return withoutType(object)
	}
	var l list
	if err := json.Unmarshal(object, &l); err != nil {
		return nil, err
	}
	for i, item := range l.Items {
		var err error
		if l.Items[i], err = withoutType(item); err != nil {
			return nil, err
		}
	}
	return json.Marshal(l.Items)
}

// subjectOf returns the pod or workload, as NAMESPACE/NAME, that a question is about; empty if there is none.
func subjectOf(path string, query url.Values) string {
	switch path {
	case "/explain/call":
		return fleet.CallerOf(query)
	case "/explain/pod", "/explain/workload":
		return query.Get("name")
	}
	return ""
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
