package controller

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/ca"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/tokens"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/view"
	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/controller/webhook"
)

const (
	headerTimeout   = 10 * time.Second
	requestTimeout  = 30 * time.Second // for reading the whole request
	handlerTimeout  = 10 * time.Second // for handling an agent's request
	idleTimeout     = 2 * time.Minute
	shutdownTimeout = 5 * time.Second
	// maxAgentRequest is the maximum size of an agent's request body, in bytes.
	maxAgentRequest = 64 << 10
	// maxLargeReviews limits the concurrent webhook requests of more than smallReview bytes, each of which can take
	// many times its size in memory.
	maxLargeReviews = 4
	smallReview     = 256 << 10
)

// handler routes all paths of the HTTPS server. Handlers from other packages use c.api, and connect to agents with the
// credentials from c.authorities.Own.
func (c *Controller) handler() http.Handler {
	mux := http.NewServeMux()
	forAgents := func(path string, h http.Handler) { mux.Handle("POST "+path, c.https.forAgents(h)) }
	forAgents(protocol.IdentifyPath, agentHandler(c, c.tokens, c.identify))
	forAgents(protocol.CertificatePath, agentHandler(c, c.tokens, c.signCertificate))
	forAgents(protocol.PodCertificatePath, agentHandler(c, c.tokens, c.signPodCertificate))
	forAgents(protocol.TrustPath, agentHandler(c, c.pollTokens, c.exchangeTrust))
	api := view.Handler(view.Options{API: c.api, Agents: c.agents, Log: c.log})
	for _, path := range []string{"/apis", "/apis/", "/openapi/"} {
		mux.Handle(path, api)
	}
	injector := injection.Options{Image: c.options.SidecarImage, EgressPort: c.options.EgressPort, Resources: c.options.SidecarResources}
	inject := webhook.Handler(webhook.Options{API: c.api, Namespaces: c.namespaces, Review: injector.Review, Log: c.log})
	mux.Handle(protocol.InjectPath, limitLargeReviews(inject))
	return c.metrics.count(mux)
}

// limitLargeReviews makes the clients of large requests take turns. Ordinary pods never wait.
func limitLargeReviews(h http.Handler) http.Handler {
	turns := fairshare.NewSemaphore(maxLargeReviews)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength < 0 || r.ContentLength > smallReview {
			ctx, cancel := context.WithTimeout(r.Context(), handlerTimeout)
			defer cancel()
			if turns.Acquire(ctx, hostOf(r.RemoteAddr)) != nil {
				text := fmt.Sprintf("more than %d concurrent admission reviews exceed %d KiB; retry, or make the object smaller",
					maxLargeReviews, smallReview>>10)
				http.Error(w, text, http.StatusServiceUnavailable)
				return
			}
			defer turns.Release()
		}
		h.ServeHTTP(w, r)
	})
}

func (c *Controller) newServer() *http.Server {
	return &http.Server{
		Handler: c.handler(), ReadHeaderTimeout: headerTimeout, ReadTimeout: requestTimeout, IdleTimeout: idleTimeout,
		ErrorLog: newServerLog(c.log), ConnContext: c.https.connContext, ConnState: c.https.connState,
		TLSConfig: &tls.Config{
			MinVersion: tls.VersionTLS13,
			NextProtos: []string{"h2", "http/1.1"},
			// The API server presents a certificate from another CA, which the /apis/ handler verifies.
			ClientAuth: tls.RequestClientCert,
			GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
				own, _, err := c.authorities.Own()
				return &own, err
			},
		},
	}
}

// healthHandler serves probes and metrics.
func (c *Controller) healthHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /live", func(w http.ResponseWriter, _ *http.Request) {
		writeJSON(w, http.StatusOK, map[string]bool{"live": true})
	})
	mux.HandleFunc("GET /ready", func(w http.ResponseWriter, _ *http.Request) {
		if err := c.Ready(); err != nil {
			writeJSON(w, http.StatusServiceUnavailable, map[string]any{"ready": false, "reason": err.Error()})
			return
		}
		writeJSON(w, http.StatusOK, map[string]bool{"ready": true})
	})
	mux.Handle("GET /metrics", promhttp.HandlerFor(c.registry, promhttp.HandlerOpts{}))
	return mux
}

func writeJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // fails only if the client disconnected
}

// statusError is an error with the HTTP status code to return to the agent.
type statusError struct {
	code int
	err  error
}

func (e *statusError) Error() string { return e.err.Error() }

// agentHandler returns a handler for an agent-only endpoint. It authenticates the agent and decodes the request.
func agentHandler[Q, A any](c *Controller, reviewer *tokens.Reviewer, handle func(ctx context.Context, agent protocol.PodIdentity, request *Q) (A, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), handlerTimeout)
		defer cancel()
		agent, err := c.authenticateAgent(ctx, reviewer, r)
		if err != nil {
			writeError(w, err)
			return
		}
		var request Q
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxAgentRequest)).Decode(&request); err != nil {
			writeError(w, &statusError{http.StatusBadRequest, fmt.Errorf("failed to decode the request: %w", err)})
			return
		}
		a, err := handle(ctx, agent, &request)
		if err != nil {
			writeError(w, err)
			return
		}
		writeJSON(w, http.StatusOK, a)
	})
}

// writeError sends a plain-text error. Errors without a status come from the API server or the controller, and map to
// 503.
func writeError(w http.ResponseWriter, err error) {
	code := http.StatusServiceUnavailable
	var s *statusError
	if errors.As(err, &s) {
		code = s.code
	}
	http.Error(w, err.Error(), code)
}

func (c *Controller) authenticateAgent(ctx context.Context, reviewer *tokens.Reviewer, r *http.Request) (protocol.PodIdentity, error) {
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok {
		return protocol.PodIdentity{}, &statusError{http.StatusUnauthorized, errors.New("missing \"Authorization: Bearer TOKEN\" header")}
	}
	agent, err := reviewer.Identify(ctx, hostOf(r.RemoteAddr), token)
	switch {
	case tokens.IsRefused(err):
		return agent, &statusError{http.StatusUnauthorized, fmt.Errorf("invalid agent token: %w", err)}
	case err != nil:
		return agent, err
	case agent.Namespace != c.options.Namespace || agent.ServiceAccount != c.options.AgentAccount:
		return agent, &statusError{http.StatusForbidden, fmt.Errorf("service account %s/%s is not allowed: only the agents' service account %s/%s may use this endpoint",
			agent.Namespace, agent.ServiceAccount, c.options.Namespace, c.options.AgentAccount)}
	}
	return agent, nil
}

// identify validates a pod's token on behalf of an agent.
func (c *Controller) identify(ctx context.Context, agent protocol.PodIdentity, request *protocol.Token) (protocol.PodIdentity, error) {
	identity, err := c.tokens.Identify(ctx, agent.UID, request.Token)
	if tokens.IsRefused(err) {
		err = &statusError{http.StatusUnprocessableEntity, err}
	}
	return identity, err
}

// signCertificate issues an agent's certificate for its node's addresses.
func (c *Controller) signCertificate(ctx context.Context, agent protocol.PodIdentity, request *protocol.CertificateRequest) (*protocol.Certificate, error) {
	addresses, err := c.nodeAddresses(ctx, agent)
	if err != nil {
		return nil, err
	}
	certificate, err := c.authorities.Sign(request.CSR, ca.Names{Addresses: addresses})
	var bad *ca.RequestError
	if errors.As(err, &bad) {
		return nil, &statusError{http.StatusBadRequest, err}
	}
	if err == nil {
		c.log.Info("issued agent certificate", "node", agent.Node, "pod", agent.Pod, "addresses", addresses)
	}
	return certificate, err
}

// nodeAddresses returns the addresses of the node on which an agent runs, as the node's kubelet reports them.
func (c *Controller) nodeAddresses(ctx context.Context, agent protocol.PodIdentity) (addresses []netip.Addr, err error) {
	var pod struct {
		Metadata metav1.ObjectMeta
		Status   struct{ HostIPs []struct{ IP string } }
	}
	err = c.api.Get(ctx, "/api/v1/namespaces/"+agent.Namespace+"/pods/"+url.PathEscape(agent.Pod), &pod)
	if kubeclient.Code(err) == http.StatusNotFound || err == nil && string(pod.Metadata.UID) != agent.UID {
		return nil, &statusError{http.StatusUnauthorized, fmt.Errorf("pod %s/%s with UID %s no longer exists", agent.Namespace, agent.Pod, agent.UID)}
	}
	if err != nil {
		return nil, fmt.Errorf("failed to get pod %s/%s: %w", agent.Namespace, agent.Pod, err)
	}
	for _, host := range pod.Status.HostIPs {
		addr, err := netip.ParseAddr(host.IP)
		if err != nil {
			return nil, fmt.Errorf("invalid status.hostIPs in pod %s/%s: %w", agent.Namespace, agent.Pod, err)
		}
		addresses = append(addresses, addr)
	}
	if len(addresses) == 0 {
		return nil, fmt.Errorf("the kubelet has not reported status.hostIPs for pod %s/%s yet", agent.Namespace, agent.Pod)
	}
	return addresses, nil
}
