// Package view serves the read-only API, which shows the agents' data about a namespace to users who may list its pods.
// Like metrics-server, it is an aggregated API; its group is [Group].
//
//	kubectl ── own credentials ──▶ API server ── its proxy certificate, X-Remote-User ──▶ controller ── TLS ──▶ agents
//	                                   ▲                                                      │
//	                                   └────────────────── SubjectAccessReview ───────────────┘
//
// [Handler] serves the API server, [Agents] queries the agents, and [Client] is used by the CLI.
package view

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// Options configures [Handler]. All fields are required.
type Options struct {
	API    *kubeclient.Client
	Agents agents.Client
	Log    *slog.Logger
}

// maxQueries limits concurrent queries to agents. In a large cluster, a response for all namespaces is tens of
// megabytes.
const maxQueries = 4

const (
	// timeoutParam is the query parameter for [agents.View.Timeout].
	timeoutParam = "agentTimeout"
	// maxTimeout keeps a user from holding one of the maxQueries for long, and is below the CLI's own timeout.
	maxTimeout = 25 * time.Second
)

// server handles API requests. It is safe for concurrent use.
type server struct {
	Options
	proxy   *frontProxy
	access  *accessCache
	queries *fairshare.Semaphore // for queries to agents; namespaces take turns
}

// Handler returns the handler for /apis, /apis/ and /openapi/. The server's TLS configuration must set ClientAuth to
// [tls.RequestClientCert], because only the handler knows the CA of the API server's certificate.
func Handler(o Options) http.Handler {
	s := &server{
		Options: o,
		proxy:   newFrontProxy(o.API),
		access:  newAccessCache(o.API),
		queries: fairshare.NewSemaphore(maxQueries),
	}
	mux := http.NewServeMux()
	addDiscovery(mux)
	for _, prefix := range []string{groupPath, groupPath + "/namespaces/{namespace}"} {
		for _, resource := range adminapi.Resources() {
			list, get := s.list, s.getRow
			if !resource.IsList() {
				list, get = refuseList, s.getResponse
			}
			mux.HandleFunc("GET "+prefix+"/"+resource.Name, s.authenticated(resource, list))
			mux.HandleFunc("GET "+prefix+"/"+resource.Name+"/{name}", s.authenticated(resource, get))
		}
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		text := fmt.Sprintf("%s %s is not served; see %s",
			r.Method, r.URL.Path, shell.Command("kubectl api-resources --api-group %s", Group))
		writeError(w, &statusError{http.StatusNotFound, metav1.StatusReasonNotFound, text})
	})
	return mux
}

// statusError is an error with its HTTP status.
type statusError struct {
	code   int
	reason metav1.StatusReason
	text   string
}

func (e *statusError) Error() string { return e.text }

func badRequest(format string, args ...any) error {
	return &statusError{http.StatusBadRequest, metav1.StatusReasonBadRequest, fmt.Sprintf(format, args...)}
}

func notFound(format string, args ...any) error {
	return &statusError{http.StatusNotFound, metav1.StatusReasonNotFound, fmt.Sprintf(format, args...)}
}

// writeError sends an error as a Kubernetes Status object.
func writeError(w http.ResponseWriter, err error) {
	var s *statusError
	if !errors.As(err, &s) {
		s = &statusError{http.StatusInternalServerError, metav1.StatusReasonInternalError, err.Error()}
	}
	writeJSON(w, s.code, metav1.Status{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Status"},
		Status:   metav1.StatusFailure, Code: int32(s.code), Reason: s.reason, Message: s.text,
	})
}

func writeJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // fails only if the client disconnected
}

// userKey is the context key for the authenticated user.
type userKey struct{}

// authenticated wraps handle so that it runs only for requests that the API server forwards on behalf of a user.
func (s *server) authenticated(
	resource *adminapi.Resource, handle func(*http.Request, *adminapi.Resource) (any, error),
) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		u, err := s.proxy.authenticate(r)
		if err == nil {
			var v any
			var unread warnings
			ctx := context.WithValue(context.WithValue(r.Context(), userKey{}, u), warningsKey{}, &unread)
			if v, err = handle(r.WithContext(ctx), resource); err == nil {
				unread.write(w.Header())
				writeJSON(w, http.StatusOK, v)
				return
			}
		}
		var known *statusError
		if !errors.As(err, &known) {
			s.Log.Warn("read-only API request failed", "path", r.URL.Path, "error", err)
		}
		writeError(w, err)
	}
}

// authorize returns an error unless the user may list pods in the namespace, or in all namespaces if it is empty.
func (s *server) authorize(r *http.Request, namespace string) error {
	u := r.Context().Value(userKey{}).(*user)
	allowed, err := s.access.mayListPods(r.Context(), u, namespace)
	switch {
	case err != nil:
		return &statusError{http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable, fmt.Sprintf("failed to check the RBAC permissions of %q: %v", u.name, err)}
	case allowed:
		return nil
	}
	text := fmt.Sprintf("user %q may not list pods in namespace %q, which is required to view it in Fingerpost", u.name, namespace)
	if namespace == "" {
		text = fmt.Sprintf("user %q may not list pods in all namespaces; specify a namespace with -n", u.name)
	}
	return &statusError{http.StatusForbidden, metav1.StatusReasonForbidden, text}
}

// queryAgents returns the agents' response for a namespace, or for all namespaces if it is empty.
func (s *server) queryAgents(r *http.Request, namespace string, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	ctx := r.Context()
	if err := s.queries.Acquire(ctx, namespace); err != nil {
		return nil, err
	}
	defer s.queries.Release()
	v := agents.View{Client: s.Agents, Namespace: namespace, Warn: func(text string) {
		s.Log.Warn(text)
		ctx.Value(warningsKey{}).(*warnings).add(text)
	}}
	if timeout, err := time.ParseDuration(r.URL.Query().Get(timeoutParam)); err == nil && timeout > 0 {
		v.Timeout = min(timeout, maxTimeout)
	}
	body, err := v.Do(ctx, e, query)
	var refused *agents.RefusedError
	switch {
	case err == nil:
		return body, nil
	case errors.As(err, &refused):
		return nil, notFound("%s", refused.Text)
	case errors.Is(err, agents.ErrForbidden):
		return nil, badRequest("%v", err)
	}
	return nil, &statusError{http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable, err.Error()}
}
