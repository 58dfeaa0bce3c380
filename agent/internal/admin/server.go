// Package admin serves the agent's HTTP API: at the admin sockets for the command line
// and tools for xDS, and at the HTTP address for probes and Prometheus.
package admin

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"golang.org/x/net/netutil"

	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// listenInterval is how long the agent waits until it listens again at an address that
// is in use: an agent that is being replaced has the address until it ends.
const listenInterval = 2 * time.Second

// MaxConnections bounds the connections to the HTTP address, which any process that reaches
// the node may open. Further ones wait.
const MaxConnections = 256

// WriteJSON answers a request with v.
func WriteJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // the client is gone
}

// NewServer returns a server for HTTP/1 and, for gRPC, HTTP/2 without TLS.
func NewServer(h http.Handler) *http.Server {
	var p http.Protocols
	p.SetHTTP1(true)
	p.SetUnencryptedHTTP2(true)
	return &http.Server{Handler: h, ReadHeaderTimeout: 10 * time.Second, Protocols: &p}
}

// Serve serves until ctx ends.
func Serve(ctx context.Context, l net.Listener, s *http.Server) error {
	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	defer stop()
	if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// ListenAndServe listens at a TCP address as soon as the address is free, and serves HTTP/1
// until ctx ends. It keeps the state of part http.
func ListenAndServe(ctx context.Context, address string, h http.Handler, states *health.Registry, log *slog.Logger) error {
	const part = "http"
	for waited := false; ; waited = true {
		l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
		if err == nil {
			states.Set(part, health.OK)
			if waited {
				log.Info("http address is free now", "address", address)
			}
			return Serve(ctx, netutil.LimitListener(l, MaxConnections), &http.Server{
				Handler: h, ReadTimeout: 10 * time.Second, WriteTimeout: time.Minute, IdleTimeout: 2 * time.Minute,
			})
		}
		states.Set(part, health.Failed(err))
		if !waited {
			log.Warn("http address is not free; trying on", "address", address, "error", err)
		}
		if !notify.Sleep(ctx, listenInterval) {
			return nil
		}
	}
}
