// Package tlsclients serves xDS over TLS on a node port, for clients whose pods cannot mount the agent's Unix sockets.
//
//	connection ─▶ TLS ─┬─ the controller's certificate ──▶ admin API, read-only
//	                   ├─ server name unknown.fingerpost ─▶ calls without a cluster
//	                   └─ otherwise ──────────────────────▶ ADS
//
// The controller signs the agent's certificate and resolves tokens to pods. Every ADS stream and every call without a
// cluster carries its pod's token.
//
// The agent that holds the node's sockets also serves the port. During an upgrade both agents listen briefly; then the
// old agent closes its connections, and its clients reconnect to the new one.
package tlsclients

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

const (
	// listenInterval is the retry interval after a failure to listen.
	listenInterval = 2 * time.Second
	// overlap is how long the old agent keeps listening, so that the new one is listening before it stops.
	overlap = time.Second
	// drainTimeout limits how long in-flight calls may continue after the agent stops listening.
	drainTimeout = 2 * time.Second
	// maxStreams limits the concurrent streams per connection. A client needs one for ADS.
	maxStreams = 32
)

// Options configures [Clients].
type Options struct {
	Address    string // HOST:PORT to listen on
	Controller *client.Client
	StateDir   string          // where the certificate is saved; empty: in memory only
	Node       string          // the name of this node
	Origins    *kernel.Origins // identifies the origin of connections to the port, for redirection; may be nil
	Store      *kube.Store
	Budget     *intake.Budget
	Health     *health.Registry
	Logger     *slog.Logger
	Metrics    prometheus.Registerer
}

// Servers are the services offered on the port.
type Servers struct {
	ADS     *ads.Server
	Calls   *calls.Receiver
	Unknown func(unknown.Options) *unknown.Server // creates a server with these options in addition to the agent's
	Admin   http.Handler
}

// Clients is the server for xDS over TLS. It is safe for concurrent use.
type Clients struct {
	o           Options
	log         *slog.Logger
	certificate *client.Certificate
	tokens      *tokens
}

// New creates the server. Call [Clients.Run] to start it.
func New(o Options) *Clients {
	log := o.Logger.With("part", health.TLSClients)
	c := &Clients{o: o, log: log, certificate: client.NewCertificate(o.Controller, log)}
	c.certificate.KeepIn(o.StateDir)
	factory := promauto.With(o.Metrics)
	checks := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "fingerpost_client_tokens_total", Help: "Number of token checks for xDS over TLS, by result: accepted, refused, unavailable, or remembered (cached).",
	}, []string{"result"})
	for _, result := range []string{"accepted", "refused", "unavailable", "remembered"} {
		checks.WithLabelValues(result)
	}
	factory.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fingerpost_client_certificate_expiry_seconds", Help: "Time until the agent's serving certificate for xDS over TLS expires; 0 if it has none.",
	}, func() float64 {
		certificate, err := c.certificate.Get()
		if err != nil {
			return 0
		}
		return time.Until(certificate.Leaf.NotAfter).Seconds()
	})
	c.tokens = newTokens(o.Controller, o.Node, o.Store, log, checks)
	c.tokens.restore(o.StateDir)
	return c
}

// Run serves clients whenever this agent holds the node's sockets, until ctx is canceled.
func (c *Clients) Run(ctx context.Context, holding *notify.Flag, s Servers) {
	var running sync.WaitGroup
	defer running.Wait()
	renewed := make(chan struct{}, 1)
	running.Go(func() { c.certificate.Run(ctx, func() { notify.Wake(renewed) }) })
	running.Go(func() { c.tokens.keep(ctx) })
	defer c.o.Controller.Close()
	var current *port
	var overlapEnd <-chan time.Time
	originsRecovered := c.o.Origins.Recovered()
	warned := false
	for {
		changed := holding.Changed()
		holds := holding.IsSet()
		certificate, err := c.certificate.Get()
		var recheck <-chan time.Time
		if holds && err == nil {
			recheck = time.After(notify.UntilCheck(certificate.Leaf.NotAfter)) // all handshakes fail after that
			if current == nil {
				if current, err = c.open(ctx, holding, s); err != nil {
					if !warned {
						c.log.Warn("failed to listen for xDS over TLS; will retry", "address", c.o.Address, "error", err)
					}
					warned, recheck = true, time.After(listenInterval)
				}
			}
		}
		switch {
		case holds && err != nil:
			overlapEnd = nil
			c.setState(health.Failed(err))
		case holds:
			overlapEnd = nil
			c.setState(health.OK)
		case current == nil:
			c.setState(health.ByOtherAgent)
		case overlapEnd == nil:
			overlapEnd = time.After(overlap)
		}
		select {
		case <-changed:
		case <-renewed:
		case <-recheck:
		case <-originsRecovered:
			// Reopen the port, so that clients make new connections, whose origins are known.
			originsRecovered = nil
			if current != nil {
				running.Go(current.stop)
				current = nil
				overlapEnd = nil
			}
		case <-overlapEnd:
			running.Go(current.stop)
			current, overlapEnd = nil, nil
		case <-ctx.Done():
			if current != nil {
				current.stop()
			}
			return
		}
	}
}

// setState sets the component's state and logs changes.
func (c *Clients) setState(state health.State) {
	if c.o.Health.Set(health.TLSClients, state) {
		c.log.Info("xDS over TLS state changed", "address", c.o.Address, "state", state.String())
	}
}

// port is the open port with its servers.
type port struct {
	dispatcher *dispatcher
	ads        *grpc.Server
	unknown    *unknown.Server
	admin      *http.Server
	serving    sync.WaitGroup
}

func (c *Clients) open(ctx context.Context, holding *notify.Flag, s Servers) (*port, error) {
	l, err := listen(ctx, c.o.Address)
	if err != nil {
		return nil, err
	}
	// ALPN selects the first protocol in this list that the client supports. gRPC clients offer only h2.
	config := c.certificate.ServerConfig("http/1.1", "h2")
	p := &port{dispatcher: &dispatcher{
		listener: l, config: config, handshakes: map[netip.Addr]int{}, budget: c.o.Budget, tenantAt: c.tokens.tenantAt,
		ads: newQueue(l.Addr()), unknown: newQueue(l.Addr()), admin: newQueue(l.Addr()),
		refused: func(address, reason string) {
			c.tokens.logOnce(reason, func() { c.log.Warn("rejected client", "address", address, "reason", reason) })
		},
	}}
	// The TLS handshake is already done. These credentials only limit the connections.
	credentials := intake.Credentials{
		TransportCredentials: ads.Credentials(byToken{}),
		Budget:               c.o.Budget,
		Tenant:               c.tokens.tenantOf,
	}
	timeout := grpc.ConnectionTimeout(connectTimeout)
	idle := grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionIdle: connectTimeout})
	options := append(credentials.ServerOptions(), calls.ServerOptions()...)
	p.ads = ads.NewGRPCServer(s.ADS, append(options, timeout, idle, s.Calls.TrackDiscovery(),
		grpc.MaxConcurrentStreams(maxStreams), grpc.ChainStreamInterceptor(refuseUnless(holding), c.authenticateStream))...)
	s.Calls.Register(p.ads)
	p.unknown = s.Unknown(unknown.Options{
		Credentials: credentials,
		Server:      []grpc.ServerOption{timeout, idle},
		Caller: func(ctx context.Context) (string, error) {
			caller, err := c.tokens.authenticate(ctx)
			return caller.Pod, err
		},
	})
	p.admin = &http.Server{Handler: readOnly(s.Admin), ReadTimeout: connectTimeout, WriteTimeout: time.Minute, IdleTimeout: 2 * time.Minute}
	p.serving.Go(p.dispatcher.run)
	p.serving.Go(func() { _ = p.ads.Serve(p.dispatcher.ads) }) // the servers exit only through stop
	p.serving.Go(func() { _ = p.unknown.Serve(p.dispatcher.unknown) })
	p.serving.Go(func() { _ = p.admin.Serve(p.dispatcher.admin) })
	return p, nil
}

// stop closes the port and gives in-flight calls drainTimeout to finish.
func (p *port) stop() {
	_ = p.dispatcher.listener.Close()
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	var draining sync.WaitGroup
	draining.Go(p.ads.GracefulStop)
	draining.Go(p.unknown.Drain)
	draining.Go(func() {
		if errors.Is(p.admin.Shutdown(ctx), context.DeadlineExceeded) {
			_ = p.admin.Close()
		}
	})
	defer context.AfterFunc(ctx, func() { p.ads.Stop(); p.unknown.Stop() })()
	draining.Wait()
	p.serving.Wait()
}

// refuseUnless rejects ADS streams while holding is unset. The old agent no longer redirects, so it would remove
// clusters from a reconnecting client that the new agent would then have to resend.
func refuseUnless(holding *notify.Flag) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if !holding.IsSet() {
			return status.Error(codes.Unavailable, "another agent on this node has taken over; reconnect")
		}
		return handle(server, stream)
	}
}

// authenticateStream adds the caller to an ADS stream's context, or rejects the stream.
func (c *Clients) authenticateStream(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	caller, err := c.tokens.authenticate(stream.Context())
	if err != nil {
		return err
	}
	if err := intake.Identify(stream.Context(), intake.TenantOf(caller.Pod, "")); err != nil {
		return err
	}
	if remote, ok := remoteAddress(stream.Context()); ok {
		if from, ok := c.o.Origins.Of(remote); ok {
			caller.Network, caller.User = from.Network, from.User
		}
	}
	return handle(server, authenticatedStream{stream, ads.WithCaller(stream.Context(), caller)})
}

type authenticatedStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s authenticatedStream) Context() context.Context { return s.ctx }

// byToken is the [ads.Authenticator] for connections whose calls are authenticated individually.
type byToken struct{}

func (byToken) Prove(net.Conn) ads.Caller {
	return ads.Caller{Identity: ads.Identity{Method: "none", Reason: "calls are authenticated by token"}}
}

// readOnly restricts h to the requests that the controller may make.
func readOnly(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet || r.URL.Path == "/debug" || strings.HasPrefix(r.URL.Path, "/debug/") {
			http.Error(w, "this endpoint is only available on the agent's admin socket", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}
