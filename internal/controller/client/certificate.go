package client

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/fingerpost/fingerpost/internal/backoff"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/notify"
)

// The retry delay after a failed signing request doubles from minPause to maxPause.
const minPause, maxPause = time.Second, time.Minute

// Certificate is the agent's serving certificate for its node's addresses. It is safe for concurrent use.
type Certificate struct {
	client  *Client
	log     *slog.Logger
	file    *statedir.File[*keyPair]
	current atomic.Pointer[keyPair] // nil until the controller has signed one
	err     atomic.Pointer[error]   // error of the last request
}

// NewCertificate returns an empty Certificate. [Certificate.Run] requests its content from the controller.
func NewCertificate(c *Client, log *slog.Logger) *Certificate {
	return &Certificate{client: c, log: log}
}

// Run requests a certificate from the controller, and renews it at half of its lifetime until ctx is canceled. It calls
// changed after each attempt. While the controller is unavailable, the previous certificate stays in use.
func (c *Certificate) Run(ctx context.Context, changed func()) {
	retry := backoff.Doubling(minPause, maxPause)
	for {
		next, err := c.renew(ctx)
		if ctx.Err() != nil {
			return
		}
		pause := minPause
		if err == nil {
			c.current.Store(next)
			c.store(next)
			c.err.Store(nil)
			c.log.Info("obtained a serving certificate for xDS over TLS", "addresses", next.Leaf.IPAddresses, "expires", next.Leaf.NotAfter)
			retry = backoff.Doubling(minPause, maxPause)
		} else {
			if old := c.err.Swap(&err); old == nil || (*old).Error() != err.Error() {
				c.log.Warn("failed to obtain a serving certificate for xDS over TLS", "error", err)
			}
			pause = wait.Jitter(retry.Step()/2, 1) // 50% to 100% of the step
		}
		changed()
		if err == nil {
			c.waitUntilRemaining(ctx, time.Until(next.Leaf.NotAfter)/2)
		}
		if !notify.Sleep(ctx, pause) {
			return
		}
	}
}

// waitUntilRemaining waits until the current certificate expires within d, or ctx is canceled.
func (c *Certificate) waitUntilRemaining(ctx context.Context, d time.Duration) {
	for {
		pause := notify.UntilCheck(c.current.Load().Leaf.NotAfter.Add(-d))
		if pause <= 0 || !notify.Sleep(ctx, pause) {
			return
		}
	}
}

func (c *Certificate) renew(ctx context.Context) (*keyPair, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, err
	}
	answer, err := c.client.Certificate(ctx, csr)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(answer.Chain)
	if block == nil {
		return nil, errors.New("the controller's response contains no certificate")
	}
	leaf, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("invalid response from the controller: %w", err)
	}
	return &keyPair{
		Certificate: tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: key, Leaf: leaf},
		forSidecars: answer.ForSidecars,
	}, nil
}

// Get returns the current certificate, or an error that explains why there is none.
func (c *Certificate) Get() (*tls.Certificate, error) { return c.forServerName("") }

// forServerName returns the certificate for a client that sent the TLS server name.
func (c *Certificate) forServerName(name string) (*tls.Certificate, error) {
	current := c.current.Load()
	if current != nil && time.Now().Before(current.Leaf.NotAfter) {
		return current.forServerName(name), nil
	}
	if err := c.err.Load(); err != nil {
		return nil, *err
	}
	return nil, errors.New("the controller has not signed a certificate yet")
}

// ServerConfig returns the TLS configuration of the agent's xDS server. Client certificates are optional, but must be
// signed by the controller's CA if they are presented.
func (c *Certificate) ServerConfig(protocols ...string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, // supported by all gRPC libraries
		NextProtos: protocols,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			certificate, err := c.forServerName(hello.ServerName)
			if err != nil {
				return nil, err
			}
			cas, err := c.client.CAs()
			if err != nil {
				return nil, err
			}
			return &tls.Config{
				MinVersion: tls.VersionTLS12, NextProtos: protocols,
				Certificates: []tls.Certificate{*certificate}, ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: cas,
			}, nil
		},
	}
}

// IsController reports whether the peer of a connection that uses [Certificate.ServerConfig] is the controller.
func IsController(s *tls.ConnectionState) bool {
	if s == nil || len(s.VerifiedChains) == 0 {
		return false
	}
	names := s.VerifiedChains[0][0].DNSNames
	return slices.Contains(names, protocol.ControllerName) || slices.Contains(names, protocol.ControllerAltName)
}
