// Package certificates gets the certificates of the node's sidecars from the controller.
//
//	ADS stream with the pod's token ─▶ Lease ── token, CSR ──▶ controller ── certificate ──▶ SDS on that stream
//
// Each stream gets a key of its own, for the token that it has sent. No key is stored, or sent on a second stream. So a
// pod cannot get the key of another one, whoever the agent takes it for.
package certificates

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/time/rate"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/statedir"
)

const (
	// retryInterval is how often a request is repeated while the controller is away.
	retryInterval = time.Second
	// pollTimeout bounds a request for the CAs.
	pollTimeout = 3 * time.Second
	// outageFailures is how many requests in a row fail before the controller counts as away.
	outageFailures = 2
	// recovery is how long the agents of all nodes need for their certificates after an outage.
	recovery = 2 * protocol.TrustInterval
	// requestBurst is how many certificates a pod gets at once; then one a second.
	requestBurst = 5
)

// ErrNoController is returned by [Issuer.Err] if the configuration has no controller.
var ErrNoController = errors.New("the agent has no controller: set controller.enabled=true in the chart")

// Controller is what an [Issuer] asks; the client of the controller is one.
type Controller interface {
	PodCertificate(context.Context, *protocol.PodCertificateRequest) (protocol.Certificate, error)
	Trust(ctx context.Context, bundle []byte) (protocol.Trust, error)
}

// Issuer has the leases of all sidecars, and the CAs that they trust. It is safe for concurrent use.
type Issuer struct {
	controller    Controller // nil: there is none
	log           *slog.Logger
	file          *statedir.File[savedOutage]
	requests      *prometheus.CounterVec
	bundleChanged notify.Signal

	// mu guards the fields below, and those of all leases.
	mu       sync.Mutex
	leases   map[*Lease]struct{}
	limiters map[string]*rate.Limiter // by [Lease.client]
	trust    protocol.Trust
	answered time.Time // when the controller last did, or the agent started
	failures int       // since then
	err      error     // of the last request for the CAs
	// The last outage of the controller. Its end is zero while it lasts.
	outageBegin, outageEnd time.Time
}

// NewIssuer returns an issuer. Without a controller no sidecar gets a certificate.
func NewIssuer(controller Controller, log *slog.Logger, metrics prometheus.Registerer) *Issuer {
	i := &Issuer{controller: controller, log: log, leases: map[*Lease]struct{}{}, limiters: map[string]*rate.Limiter{}, answered: time.Now()}
	if controller == nil {
		i.err = ErrNoController
	}
	factory := promauto.With(metrics)
	i.requests = factory.NewCounterVec(prometheus.CounterOpts{
		Name: "fingerpost_pod_certificate_requests_total", Help: "Requests for certificates of sidecars, by what the controller answered (signed, refused or unavailable).",
	}, []string{"result"})
	for _, result := range []string{"signed", "refused", "unavailable"} {
		i.requests.WithLabelValues(result)
	}
	factory.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fingerpost_pod_certificate_remaining_ratio", Help: "The least share of its life that the certificate of a sidecar has left; 1 without sidecars. They are renewed at 0.5.",
	}, i.leastRemaining)
	return i
}

// Run asks the controller for the CAs until ctx ends.
func (i *Issuer) Run(ctx context.Context) {
	if i.controller == nil {
		return
	}
	for wait := time.Duration(0); notify.Sleep(ctx, wait); i.saveOutage() {
		wait = i.poll(ctx)
	}
}

// poll asks for the CAs once, and returns the time until the next request.
func (i *Issuer) poll(ctx context.Context) time.Duration {
	i.mu.Lock()
	bundle := i.trust.Bundle
	i.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	trust, err := i.controller.Trust(ctx, bundle)

	i.mu.Lock()
	defer i.mu.Unlock()
	maps.DeleteFunc(i.limiters, func(_ string, l *rate.Limiter) bool { return l.Tokens() >= requestBurst })
	if i.err = err; err != nil {
		if i.failures++; i.failures == outageFailures {
			if i.uncertifiedSinceLocked().IsZero() { // else the previous outage goes on
				i.outageBegin = i.answered
			}
			i.outageEnd = time.Time{}
		}
		if i.failures < outageFailures {
			return retryInterval
		}
	} else {
		if i.failures >= outageFailures {
			i.outageEnd = time.Now()
		}
		i.setBundleLocked(trust.Bundle)
		i.trust, i.answered, i.failures = trust, time.Now(), 0
	}
	if i.trust.Lifetime > 0 {
		return min(protocol.TrustInterval, i.trust.Lifetime/10)
	}
	return protocol.TrustInterval
}

func (i *Issuer) setBundleLocked(bundle []byte) {
	if !bytes.Equal(bundle, i.trust.Bundle) {
		i.trust.Bundle = bundle
		i.bundleChanged.Notify()
	}
}

// BundleChanged returns a channel that is closed at the next change of [State.Bundle]. Call it before reading a state.
func (i *Issuer) BundleChanged() <-chan struct{} { return i.bundleChanged.Changed() }

// Err returns why no certificate can be had now; nil if the controller answers.
func (i *Issuer) Err() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.err
}

// UncertifiedSince returns a time if the pods that were created since then may have no valid certificate, else zero.
// These are the pods that started during an outage of the controller, and all pods once certificates begin to expire.
func (i *Issuer) UncertifiedSince() time.Time {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.uncertifiedSinceLocked()
}

func (i *Issuer) uncertifiedSinceLocked() time.Time {
	end := i.outageEnd
	if end.IsZero() {
		end = time.Now()
	}
	switch life := i.trust.Lifetime; {
	case i.outageBegin.IsZero(), time.Since(end) > recovery:
		return time.Time{}
	case life > 0 && end.Sub(i.outageBegin) > life/2-margin(life):
		return time.Unix(0, 0)
	}
	return i.outageBegin.Truncate(time.Second) // as the creationTimestamp of pods
}

// States returns the states of all leases, in any order.
func (i *Issuer) States() []State {
	i.mu.Lock()
	leases := slices.Collect(maps.Keys(i.leases))
	i.mu.Unlock()
	states := make([]State, len(leases))
	for n, l := range leases {
		states[n] = l.State()
	}
	return states
}

func (i *Issuer) leastRemaining() float64 {
	least := 1.0
	for _, s := range i.States() {
		if s.IsRefused() && s.Certificate == nil { // any client can claim to be a pod
			continue
		}
		if s.Missing {
			return 0
		}
		if !s.Expires.IsZero() {
			least = min(least, time.Until(s.Expires).Seconds()/s.Expires.Sub(s.Issued).Seconds())
		}
	}
	return least
}

// margin is how long before its end a certificate is no longer relied on: the clocks of nodes differ.
func margin(life time.Duration) time.Duration { return min(life/10, time.Minute) }
