// Package controller runs the cluster's controller: the CA, and one HTTPS server for agents, the API server and users.
// Replicas are active-active: each serves every request, and all write identical data.
//
//	agents ──────────▶ /agents/…   tokens.Reviewer, ca.Authorities
//	API server ──────▶ /inject     the admission webhook
//	kubectl, users ──▶ /apis/…     the read-only API, behind the API server
//
// While no controller is available, certificates cannot be issued and new clients cannot use xDS over TLS. Other
// traffic is unaffected.
package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/bundle"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/ca"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/guard"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/tokens"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/view"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	shared "github.com/fingerpost/fingerpost/internal/controller"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/controller/webhook"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// Options configures a controller.
type Options = shared.Options

// Controller is a running controller. All fields but syncErr are set by [New] and read-only.
type Controller struct {
	options  Options
	log      *slog.Logger
	api      *kubeclient.Client
	registry *prometheus.Registry
	metrics  *metrics

	authorities *ca.Authorities
	tokens      *tokens.Reviewer
	pollTokens  *tokens.Reviewer // for agents that poll the CA bundle
	refusalLog  *rate.Limiter    // rate-limited, since any pod can cause denials
	publisher   *bundle.Publisher
	namespaces  *webhook.NamespaceCache
	agents      *view.Agents
	caChanged   chan struct{} // signals a change to the CA's Secret or ConfigMap, or an agent's confirmation

	syncErr atomic.Pointer[error] // result of the last CA sync; nil before the first

	https, http *listener // http is nil without an HTTPAddress
}

// Run runs a controller until ctx is canceled, and then returns nil.
func Run(ctx context.Context, o Options) error {
	c, err := New(ctx, o)
	if err != nil {
		return err
	}
	return c.Run(ctx)
}

// New returns a controller with open listeners. It serves requests once [Controller.Run] is called.
func New(ctx context.Context, o Options) (_ *Controller, err error) {
	o.AgentAccount = cmp.Or(o.AgentAccount, "fingerpost")
	o.Address = cmp.Or(o.Address, "127.0.0.1:0")
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	config := rest.CopyConfig(o.API)
	config.UserAgent = "fingerpost-controller/" + o.Version
	c := &Controller{options: o, log: o.Logger, registry: prometheus.NewRegistry(), caChanged: make(chan struct{}, 1)}
	if c.api, err = kubeclient.New(config); err != nil {
		return nil, err
	}
	c.authorities = ca.New(c.api, o.Namespace, c.log, ca.Options{
		AgentAccount: o.AgentAccount, PodLifetime: o.CertificateLifetime, Delay: o.RotationDelay, AgentTimeout: o.RotationTimeout,
	})
	c.tokens, c.pollTokens = tokens.New(c.api, tokenCacheTime), tokens.New(c.api, pollTokenCacheTime)
	c.refusalLog = rate.NewLimiter(1, 100)
	c.agents = view.NewAgents(c.api, o.Namespace, c.authorities.Own)
	c.publisher = bundle.NewPublisher(bundle.Options{
		API: c.api, Namespace: o.Namespace, Log: c.log,
		// Each returns nil if the object that it writes to is not installed.
		Publish: []func(context.Context, *kubeclient.Client, []byte) error{view.PublishBundle, webhook.PublishBundle},
	})
	c.namespaces = webhook.NewNamespaceCache(c.api)
	c.metrics = newMetrics(c)
	if c.https, err = listen(ctx, o.Address); err != nil {
		return nil, err
	}
	if o.HTTPAddress != "" {
		if c.http, err = listen(ctx, o.HTTPAddress); err != nil {
			_ = c.https.Close()
			return nil, err
		}
	}
	return c, nil
}

func listen(ctx context.Context, address string) (*listener, error) {
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("failed to listen on %s: %w", address, err)
	}
	return newListener(l, maxAgentConnections, maxOtherConnections), nil
}

// Address returns the address of the HTTPS server.
func (c *Controller) Address() string { return c.https.Addr().String() }

// HTTPAddress returns the address that serves /live, /ready and /metrics, or "" if there is none.
func (c *Controller) HTTPAddress() string {
	if c.http == nil {
		return ""
	}
	return c.http.Addr().String()
}

// Run serves requests and maintains the CA until ctx is canceled, and then returns nil. Call it only once.
func (c *Controller) Run(ctx context.Context) error {
	defer c.api.Close()
	defer c.agents.Close()
	c.log.Info("starting controller", "version", c.options.Version, "namespace", c.options.Namespace, "address", c.Address())
	g, ctx := errgroup.WithContext(ctx)
	run := func(f func(context.Context)) { g.Go(func() error { f(ctx); return nil }) }
	for _, resource := range []string{"secrets", "configmaps"} {
		run(kubeclient.NewObjects[struct{}](c.api, "/api/v1/namespaces/"+c.options.Namespace+"/"+resource, "metadata.name="+protocol.CAName, c.notifyCAChanged).Run)
	}
	run(c.syncAuthorities)
	run(c.publisher.Run)
	run(c.namespaces.Run)
	if c.options.RemovalGuards {
		run(func(ctx context.Context) { guard.Run(ctx, c.api, c.options.Namespace, c.log) })
	}
	g.Go(func() error { return serve(ctx, c.https, c.newServer()) })
	if c.http != nil {
		g.Go(func() error {
			return serve(ctx, c.http, &http.Server{Handler: c.healthHandler(), ReadHeaderTimeout: headerTimeout})
		})
	}
	return g.Wait()
}

const (
	// syncInterval is the CA's resync period. Expiry of certificates and CAs produces no watch event.
	syncInterval = time.Minute
	// retryInterval is how long the controller waits after an error.
	retryInterval = 2 * time.Second
	// tokenCacheTime is how long the token of a deleted pod may still be accepted.
	tokenCacheTime = 10 * time.Second
	// pollTokenCacheTime is the token cache time for CA bundle polls, which every agent sends every few seconds. It can
	// be long, because the bundle is public and an agent confirms it only for its own pod.
	pollTokenCacheTime = 10 * time.Minute
)

func (c *Controller) notifyCAChanged() { notify.Wake(c.caChanged) }

// syncAuthorities syncs the CA on each change and periodically, until ctx is canceled.
func (c *Controller) syncAuthorities(ctx context.Context) {
	var reported string
	for {
		err := c.authorities.Sync(ctx)
		wait := c.authorities.NextSync(syncInterval)
		message := "failed to sync the CA"
		if err != nil {
			wait = retryInterval
		} else {
			message, err = "the CA does not work for all pods", c.authorities.CheckEnvoySupport()
		}
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			reported = ""
		case err.Error() != reported:
			reported = err.Error()
			c.log.Error(message, "error", err)
		}
		c.syncErr.Store(&err)
		select {
		case <-ctx.Done():
			return
		case <-c.caChanged:
		case <-time.After(wait):
		}
	}
}

// Ready returns nil if the controller can serve agents, and the cause otherwise.
func (c *Controller) Ready() error {
	_, _, err := c.authorities.Own()
	if cause := c.syncErr.Load(); err != nil && cause != nil && *cause != nil {
		return *cause
	}
	return err
}

// serve serves until ctx is canceled, then gives in-flight requests shutdownTimeout to finish.
func serve(ctx context.Context, l net.Listener, s *http.Server) error {
	stopped := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(stopped)
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		if s.Shutdown(last) != nil {
			_ = s.Close()
		}
	})
	var err error
	if s.TLSConfig != nil {
		err = s.ServeTLS(l, "", "")
	} else {
		err = s.Serve(l)
	}
	if !stop() {
		<-stopped
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}
