// Package admin serves the agent's HTTP API: on the admin sockets for the CLI and xDS tools, and on the HTTP address
// for probes and Prometheus.
package admin

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"golang.org/x/net/netutil"

	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// listenInterval is the retry interval for an address that is in use. During an upgrade, the old agent holds the
// address until it exits.
const listenInterval = 2 * time.Second

// MaxConnections limits concurrent connections to the HTTP address, which is open to anything that can reach the node.
// Additional connections wait.
const MaxConnections = 256

// NewServer returns a server for HTTP/1 and, for gRPC, HTTP/2 without TLS.
func NewServer(h http.Handler) *http.Server {
	var p http.Protocols
	p.SetHTTP1(true)
	p.SetUnencryptedHTTP2(true)
	return &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second, Protocols: &p}
}

// Serve runs s on l until ctx is canceled.
func Serve(ctx context.Context, l net.Listener, s *http.Server) error {
	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	defer stop()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// ListenAndServe serves HTTP/1 on a TCP address until ctx is canceled, and retries while the address is unavailable. It
// maintains the state of the http component.
func ListenAndServe(ctx context.Context, address string, h http.Handler, states *health.Registry, log *slog.Logger) error {
	const component = "http"
	for waited := false; ; waited = true {
		l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
		if err == nil {
			states.Set(component, health.OK)
			if waited {
				log.Info("listening on HTTP address", "address", address)
			}
			return Serve(ctx, netutil.LimitListener(l, MaxConnections), &http.Server{
				Handler: h, ReadTimeout: 10 * time.Second, WriteTimeout: time.Minute, IdleTimeout: 2 * time.Minute,
			})
		}
		states.Set(component, health.Failed(err))
		if !waited {
			log.Warn("failed to listen on HTTP address; will retry", "address", address, "error", err)
		}
		if !notify.Sleep(ctx, listenInterval) {
			return nil
		}
	}
}
