package certificates

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

const day = 24 * time.Hour

// signer is a fake controller for simulated time. test/e2e/mtls uses the real one, with lifetimes of seconds.
type signer struct {
	away   atomic.Bool
	signed atomic.Int64
}

var errAway = errors.New("connection refused")

func (s *signer) Trust(context.Context, []byte) (protocol.Trust, error) {
	if s.away.Load() {
		return protocol.Trust{}, errAway
	}
	return protocol.Trust{Bundle: []byte("CAs"), Lifetime: day}, nil
}

func (s *signer) PodCertificate(_ context.Context, r *protocol.PodCertificateRequest) (protocol.Certificate, error) {
	csr, err := x509.ParseCertificateRequest(r.CSR)
	key, _, _ := newKey()
	if err != nil || s.away.Load() {
		return protocol.Certificate{}, errors.Join(err, errAway)
	}
	s.signed.Add(1)
	template := &x509.Certificate{NotAfter: time.Now().Add(day)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, csr.PublicKey, key)
	return protocol.Certificate{Chain: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}, err
}

func start(t *testing.T) (*signer, *Issuer, func(held string) *Rotator) {
	s := &signer{}
	i := NewIssuer(s, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	go i.Run(t.Context())
	return s, i, func(held string) *Rotator {
		r := i.NewRotator("shop/web", "uid", "token", 1)
		r.SetHeld(held)
		go r.Run(t.Context(), func() {})
		synctest.Wait()
		return r
	}
}

func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func TestRenewalAsksForANewTokenOnlyIfTheControllerAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, connect := start(t)
		r := connect("")
		pass(day/2 - time.Minute)
		if state := r.State(); state.NeedsToken || state.Certificate == nil {
			t.Fatalf("before half its life: %+v", state)
		}
		s.away.Store(true)
		pass(time.Hour)
		if state := r.State(); state.NeedsToken || state.Missing || state.Err == nil {
			t.Errorf("without a controller: %+v", state)
		}
		s.away.Store(false)
		pass(2 * protocol.TrustInterval)
		if state := r.State(); !state.NeedsToken || s.signed.Load() != 1 {
			t.Errorf("after %d certificates: %+v", s.signed.Load(), state)
		}
	})
}

func TestOutageConcernsNewPodsFirstAndAllWhenCertificatesEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, i, connect := start(t)
		held, began := connect("").State().Certificate.Version, time.Now()
		s.away.Store(true)
		pass(time.Minute)
		running, fresh := connect(held), connect("")
		if since := i.UncertifiedSince(); !since.Equal(began) || running.State().Missing || !fresh.State().Missing {
			t.Errorf("after a minute: since %v, running %+v, new %+v", since, running.State(), fresh.State())
		}
		pass(day / 2)
		if since := i.UncertifiedSince(); since.Unix() != 0 || running.State().Missing {
			t.Errorf("after half a day: since %v, running %+v", since, running.State())
		}
		pass(day / 2)
		if !running.State().Missing {
			t.Error("an expired certificate is used")
		}
		s.away.Store(false)
		pass(protocol.TrustInterval)
		if i.UncertifiedSince().IsZero() {
			t.Error("the agents of other nodes get no time")
		}
		if pass(2 * recovery); !i.UncertifiedSince().IsZero() {
			t.Error("the outage does not end")
		}
	})
}

func TestPodThatConnectsInALoopDoesNotLoadTheController(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _, connect := start(t)
		for range 100 {
			connect("")
		}
		if n := s.signed.Load(); n != requestBurst {
			t.Errorf("%d certificates at once", n)
		}
	})
}

func TestRestartedAgentKnowsSinceWhenTheControllerIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, dir, began := &signer{}, t.TempDir(), time.Now()
		run := func(d time.Duration) time.Time {
			i := NewIssuer(s, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
			i.KeepOutageIn(dir)
			ctx, cancel := context.WithTimeout(t.Context(), d)
			defer cancel()
			i.Run(ctx)
			return i.UncertifiedSince()
		}
		s.away.Store(true)
		run(time.Minute)
		if since := run(time.Minute); !since.Equal(began) {
			t.Errorf("since %v, want %v", since, began)
		}
		s.away.Store(false)
		run(time.Minute)
		if since := run(time.Second); !since.IsZero() {
			t.Errorf("after the outage: since %v", since)
		}
	})
}
