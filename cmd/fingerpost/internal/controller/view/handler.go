// Package view serves the read-only API for developers: what the agents know of a namespace, to users who may
// list its pods. It is an aggregated API of the group [Group], as metrics-server has one.
//
//	kubectl ── own credentials ──▶ API server ── its proxy certificate, X-Remote-User ──▶ controller ── TLS ──▶ agents
//	                                   ▲                                                      │
//	                                   └────────────────── SubjectAccessReview ───────────────┘
//
// [Handler] answers the API server, [Agents] reaches the agents, and [Client] is for the command line.
package view

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/adminapi"
	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// Options are those of [Handler]. All fields are needed.
type Options struct {
	API    *kubeclient.Client
	Agents agents.Client
	Log    *slog.Logger
}

// maxQuestions bounds the questions to agents that run at the same time. Answers about all namespaces of a large
// cluster have tens of megabytes.
const maxQuestions = 4

// server answers requests. It is safe for concurrent use.
type server struct {
	Options
	proxy     *frontProxy
	access    *accessCache
	questions chan struct{} // has a value for each question that runs
}

// Handler returns the handler for /apis, /apis/ and /openapi/. The TLS configuration of its server must have
// ClientAuth [tls.RequestClientCert]: the API server's certificate is of a CA that only the handler knows.
func Handler(o Options) http.Handler {
	s := &server{Options: o, proxy: newFrontProxy(o.API), access: newAccessCache(o.API), questions: make(chan struct{}, maxQuestions)}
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
		writeError(w, &statusError{http.StatusNotFound, metav1.StatusReasonNotFound, fmt.Sprintf("%s %s is not served: see kubectl api-resources --api-group %s", r.Method, r.URL.Path, Group)})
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

// writeError answers with a Status, as an API server does.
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
	_ = json.NewEncoder(w).Encode(v) // the client is gone
}

// userKey is the key of the user in the context of a request.
type userKey struct{}

// authenticated lets answer answer if the API server asks on behalf of a user.
func (s *server) authenticated(
	resource *adminapi.Resource, answer func(*http.Request, *adminapi.Resource) (any, error),
) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		u, err := s.proxy.authenticate(r)
		if err == nil {
			var v any
			if v, err = answer(r.WithContext(context.WithValue(r.Context(), userKey{}, u)), resource); err == nil {
				writeJSON(w, http.StatusOK, v)
				return
			}
		}
		var known *statusError
		if !errors.As(err, &known) {
			s.Log.Warn("a request to the read-only API failed", "path", r.URL.Path, "error", err)
		}
		writeError(w, err)
	}
}

// authorize returns an error unless the user may list the pods of the namespace; an empty one stands for all.
func (s *server) authorize(r *http.Request, namespace string) error {
	u := r.Context().Value(userKey{}).(*user)
	allowed, err := s.access.mayListPods(r.Context(), u, namespace)
	switch {
	case err != nil:
		return &statusError{http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable, fmt.Sprintf("ask the API server for the rights of %q: %v", u.name, err)}
	case allowed:
		return nil
	}
	text := fmt.Sprintf("user %q may not list pods in namespace %q, and Fingerpost shows a namespace only to those who may", u.name, namespace)
	if namespace == "" {
		text = fmt.Sprintf("user %q may not list pods in all namespaces: name one with -n", u.name)
	}
	return &statusError{http.StatusForbidden, metav1.StatusReasonForbidden, text}
}

// ask returns the answer of the agents for a namespace; an empty one stands for all.
func (s *server) ask(ctx context.Context, namespace string, e *adminapi.Endpoint, query url.Values) ([]byte, error) {
	select {
	case s.questions <- struct{}{}:
		defer func() { <-s.questions }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	v := agents.View{Client: s.Agents, Namespace: namespace, Warn: func(text string) { s.Log.Warn(text) }}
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
