// Package tlsclients serves clients whose pods cannot mount the agent's unix sockets, at a TCP port of the node.
//
//	connection ─▶ TLS ─┬─ the controller's certificate ──▶ admin API, reading alone
//	                   ├─ server name unknown.fingerpost ─▶ calls without a cluster
//	                   └─ else ───────────────────────────▶ ADS
//
// The controller signs the agent's certificate, and finds out which pod has sent a token. Each ADS stream and each call
// without a cluster has the token of its pod.
//
// The agent that holds the node's sockets also has the port. Both agents of an update listen for a moment, then the
// predecessor ends its connections, and its clients connect to the successor.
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
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/origin"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

const (
	// listenInterval is how long the agent waits after the port was not free.
	listenInterval = 2 * time.Second
	// overlap is how long a predecessor still listens, so that its successor does before it ends.
	overlap = time.Second
	// drainTimeout bounds how long calls go on that a client had made when the agent stopped listening.
	drainTimeout = 2 * time.Second
	// maxStreams bounds the ADS streams of a connection. A client has one.
	maxStreams = 32
)

// Options configures [Clients].
type Options struct {
	Address    string // HOST:PORT at which to listen
	Controller *client.Client
	StateDir   string           // where the certificate is kept; empty: in memory alone
	Node       string           // the name of this node
	Origins    *origin.Recorder // of connections to the port, for the redirection of their pods; nil: not known
	Store      *kube.Store
	Health     *health.Registry
	Logger     *slog.Logger
	Metrics    prometheus.Registerer
}

// Servers are what clients reach.
type Servers struct {
	ADS     *ads.Server
	Calls   *calls.Receiver
	Unknown func(unknown.Options) *unknown.Server // makes a server with these options besides the agent's
	Admin   http.Handler
}

// Clients serves the clients. It is safe for concurrent use.
type Clients struct {
	o           Options
	log         *slog.Logger
	certificate *client.Certificate
	tokens      *tokens
}

// New returns clients that are not served before [Clients.Run].
func New(o Options) *Clients {
	log := o.Logger.With("part", health.TLSClients)
	c := &Clients{o: o, log: log, certificate: client.NewCertificate(o.Controller, log)}
	c.certificate.KeepIn(o.StateDir)
	factory := promauto.With(o.Metrics)
	checks := factory.NewCounterVec(prometheus.CounterOpts{
		Name: "fingerpost_client_tokens_total", Help: "Tokens that clients by TLS sent, by what the controller said (accepted, refused or unavailable) or had said before (remembered).",
	}, []string{"result"})
	for _, result := range []string{"accepted", "refused", "unavailable", "remembered"} {
		checks.WithLabelValues(result)
	}
	factory.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fingerpost_client_certificate_expiry_seconds", Help: "Until the certificate for clients by TLS expires; 0 without one.",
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

// Run serves clients while this agent holds the node's sockets, until ctx ends.
func (c *Clients) Run(ctx context.Context, holding *notify.Flag, s Servers) {
	var running sync.WaitGroup
	defer running.Wait()
	renewed := make(chan struct{}, 1)
	running.Go(func() { c.certificate.Run(ctx, func() { notify.Wake(renewed) }) })
	running.Go(func() { c.tokens.keep(ctx) })
	defer c.o.Controller.Close()
	var current *port
	var overlapEnd <-chan time.Time
	warned := false
	for {
		changed := holding.Changed()
		holds := holding.IsSet()
		certificate, err := c.certificate.Get()
		var recheck <-chan time.Time
		if holds && err == nil {
			recheck = time.After(time.Until(certificate.Leaf.NotAfter)) // from then on every handshake fails
			if current == nil {
				if current, err = c.open(ctx, holding, s); err != nil {
					if !warned {
						c.log.Warn("the port for clients by TLS is not free; trying on", "address", c.o.Address, "error", err)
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

// setState sets the state of the part, and logs it if it has changed.
func (c *Clients) setState(state health.State) {
	if c.o.Health.Set(health.TLSClients, state) {
		c.log.Info("clients by TLS", "address", c.o.Address, "state", state.String())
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
	// The first protocol counts that a client has as well. gRPC has HTTP/2 alone.
	config := c.certificate.ServerConfig("http/1.1", "h2")
	p := &port{dispatcher: &dispatcher{
		listener: l, config: config, handshakes: map[netip.Addr]int{},
		ads: newQueue(l.Addr()), unknown: newQueue(l.Addr()), admin: newQueue(l.Addr()),
		refused: func(address, reason string) {
			c.tokens.logOnce(reason, func() { c.log.Warn("client is refused", "address", address, "reason", reason) })
		},
	}}
	// The handshake is over. These credentials bound the connections of each address.
	credentials := grpc.Creds(ads.Credentials(byToken{}))
	timeout := grpc.ConnectionTimeout(silence)
	idle := grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionIdle: silence})
	p.ads = ads.NewGRPCServer(s.ADS, credentials, timeout, idle, grpc.MaxConcurrentStreams(maxStreams),
		grpc.ChainStreamInterceptor(refuseUnless(holding), c.authenticateStream))
	s.Calls.Register(p.ads)
	p.unknown = s.Unknown(unknown.Options{
		Server: []grpc.ServerOption{credentials, timeout, idle},
		Caller: func(ctx context.Context) (string, error) {
			caller, err := c.tokens.authenticate(ctx)
			return caller.Pod, err
		},
	})
	p.admin = &http.Server{Handler: readOnly(s.Admin), ReadTimeout: silence, WriteTimeout: time.Minute, IdleTimeout: 2 * time.Minute}
	p.serving.Go(p.dispatcher.run)
	p.serving.Go(func() { _ = p.ads.Serve(p.dispatcher.ads) }) // all end by stop alone
	p.serving.Go(func() { _ = p.unknown.Serve(p.dispatcher.unknown) })
	p.serving.Go(func() { _ = p.admin.Serve(p.dispatcher.admin) })
	return p, nil
}

// stop closes the port and lets calls end for a moment.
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

// refuseUnless refuses the ADS streams of clients that reconnect to the predecessor. It no longer redirects, so it would
// take clusters from them that the successor sends again.
func refuseUnless(holding *notify.Flag) grpc.StreamServerInterceptor {
	return func(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if !holding.IsSet() {
			return status.Error(codes.Unavailable, "another agent of this node serves clients now; connect again")
		}
		return handle(server, stream)
	}
}

// authenticateStream adds the caller to the context of an ADS stream, or ends the stream.
func (c *Clients) authenticateStream(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	caller, err := c.tokens.authenticate(stream.Context())
	if err != nil {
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

// byToken is the [ads.Authenticator] of connections whose calls authenticate themselves.
type byToken struct{}

func (byToken) Prove(net.Conn) ads.Caller {
	return ads.Caller{Identity: ads.Identity{Method: "none", Reason: "each call has a token"}}
}

// readOnly answers what the controller may ask for.
func readOnly(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet || r.URL.Path == "/debug" || strings.HasPrefix(r.URL.Path, "/debug/") {
			http.Error(w, "the agent answers this at its admin socket alone", http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}
