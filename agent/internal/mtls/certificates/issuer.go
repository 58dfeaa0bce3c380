// Package certificates obtains mTLS certificates for the node's sidecars from the controller.
//
//	ADS stream with the pod's token ─▶ Rotator ── token, CSR ──▶ controller ── certificate ──▶ SDS on that stream
//
// Each stream gets its own key, certified for the token that the stream presented. Keys are never stored or sent on
// another stream, so a pod cannot obtain another pod's key even if the agent misidentifies it.
package certificates

import (
	"bytes"
	"context"
	"crypto/subtle"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"golang.org/x/time/rate"

	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// retryInterval is the time between retries while the controller is unavailable.
	retryInterval = time.Second
	// pollTimeout is the timeout of a trust bundle request.
	pollTimeout = 3 * time.Second
	// outageFailures is the number of consecutive failures after which the controller is considered down.
	outageFailures = 2
	// recovery is the time that all agents need to obtain their certificates after an outage.
	recovery = 2 * protocol.TrustInterval
	// requestBurst is the burst size of a pod's certificate requests, which are limited to one per second.
	requestBurst = 5
	// maxRequests limits concurrent certificate requests to the number of connections to the controller. Further
	// requests wait for up to turnTimeout, and namespaces take turns.
	maxRequests = 8
	turnTimeout = 10 * time.Second
)

// ErrNoController is returned by [Issuer.Err] if no controller is configured.
var ErrNoController = errors.New("no controller is configured: set controller.enabled=true in the Helm chart")

// Controller is the part of the controller's client that an [Issuer] uses.
type Controller interface {
	PodCertificate(context.Context, *protocol.PodCertificateRequest) (protocol.Certificate, error)
	Trust(ctx context.Context, bundle []byte) (protocol.Trust, error)
}

// Issuer manages the rotators of all sidecars and their trust bundle. It is safe for concurrent use.
type Issuer struct {
	controller    Controller // nil if none is configured
	log           *slog.Logger
	file          *statedir.File[savedOutage]
	requests      *prometheus.CounterVec
	turns         *fairshare.Semaphore
	bundleChanged notify.Signal

	// mu guards the fields below and the fields of all rotators.
	mu          sync.Mutex
	rotators    map[*Rotator]struct{}
	limiters    map[string]*rate.Limiter // by [Rotator.client]
	trust       protocol.Trust
	lastSuccess time.Time // time of the last successful poll, or of the agent's start
	failures    int       // since lastSuccess
	err         error     // result of the last poll
	// The controller's most recent outage. outageEnd is zero while it lasts.
	outageBegin, outageEnd time.Time
}

// NewIssuer returns an issuer. If controller is nil, no certificates are issued.
func NewIssuer(controller Controller, log *slog.Logger, metrics prometheus.Registerer) *Issuer {
	i := &Issuer{controller: controller, log: log, rotators: map[*Rotator]struct{}{}, limiters: map[string]*rate.Limiter{}, lastSuccess: time.Now()}
	i.turns = fairshare.NewSemaphore(maxRequests)
	if controller == nil {
		i.err = ErrNoController
	}
	factory := promauto.With(metrics)
	i.requests = factory.NewCounterVec(prometheus.CounterOpts{
		Name: "fingerpost_pod_certificate_requests_total", Help: "Number of sidecar certificate requests, by result: signed, refused or unavailable.",
	}, []string{"result"})
	for _, result := range []string{"signed", "refused", "unavailable"} {
		i.requests.WithLabelValues(result)
	}
	factory.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fingerpost_pod_certificate_remaining_ratio", Help: "Smallest fraction of its lifetime that any sidecar certificate has left; 1 if there are no sidecars. Certificates are renewed at 0.5.",
	}, i.leastRemaining)
	return i
}

// Run polls the controller for the trust bundle until ctx is canceled.
func (i *Issuer) Run(ctx context.Context) {
	if i.controller == nil {
		return
	}
	for wait := time.Duration(0); notify.Sleep(ctx, wait); i.saveOutage() {
		wait = i.poll(ctx)
	}
}

// poll fetches the trust bundle once, and returns the time until the next poll.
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
			if i.uncertifiedSinceLocked().IsZero() { // otherwise the previous outage continues
				// Certificates also age while the machine is suspended, so Round strips the monotonic clock.
				i.outageBegin = i.lastSuccess.Round(0)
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
		i.trust, i.lastSuccess, i.failures = trust, time.Now(), 0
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

// Err returns why certificates are currently unavailable, or nil if the controller is responding.
func (i *Issuer) Err() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.err
}

// UncertifiedSince returns the creation time from which pods may lack a valid certificate, or zero if all have one.
// This covers the pods that started during a controller outage, and all pods once certificates begin to expire.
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
	return i.outageBegin.Truncate(time.Second) // same precision as a pod's creationTimestamp
}

// States returns the states of all rotators, in any order.
func (i *Issuer) States() []State {
	i.mu.Lock()
	rotators := slices.Collect(maps.Keys(i.rotators))
	i.mu.Unlock()
	states := make([]State, len(rotators))
	for n, r := range rotators {
		states[n] = r.State()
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

// margin returns how long before its expiry a certificate is treated as expired, to allow for clock skew.
func margin(life time.Duration) time.Duration { return min(life/10, time.Minute) }

// IsTokenOf reports whether the controller accepted the token for a connected sidecar of the pod (NAMESPACE/NAME). This
// authenticates the sidecar's other streams when the kernel cannot.
func (i *Issuer) IsTokenOf(pod, token string) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	for r := range i.rotators {
		if r.pod == pod && r.state.Certificate != nil && subtle.ConstantTimeCompare([]byte(r.token), []byte(token)) == 1 {
			return true
		}
	}
	return false
}
