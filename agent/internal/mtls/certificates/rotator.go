package certificates

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// startWait is how long a new sidecar waits for an unresponsive controller.
	startWait = 2 * time.Second
	// refusedInterval is the time before a refused request is retried.
	refusedInterval = 10 * time.Second
	// defaultTokenAge is how long a stream's token is used. The kubelet renews a token when a fifth of its lifetime is
	// left, which is at least two minutes.
	defaultTokenAge = 90 * time.Second
)

// Certificate is a certificate with its key, in PEM.
type Certificate struct {
	Chain, Key []byte
	// Version is the SDS resource version, and encodes the certificate's validity period. A sidecar sends it when it
	// reconnects, which tells a restarted agent that no placeholder is needed.
	Version string
}

// State is the state of a [Rotator].
type State struct {
	Pod         string       // NAMESPACE/NAME
	Certificate *Certificate // nil if none was issued on this stream
	Bundle      []byte       // the trust bundle in PEM; nil if unknown
	// Issued and Expires describe the sidecar's certificate, which may come from an earlier stream. They are zero if it
	// has none.
	Issued, Expires time.Time
	// Missing is set if the sidecar is known to have no valid certificate and cannot get one now.
	Missing bool
	// Recheck is the time at which Missing may change without any event, or zero if it will not.
	Recheck time.Time
	// Running is set if the sidecar received a certificate or the placeholder on an earlier stream, so its application
	// is already running.
	Running bool
	// NeedsToken is set if the sidecar must reconnect, because Envoy only sends its token at the start of a stream.
	NeedsToken bool
	Err        error // result of the last request
}

// IsRefused reports whether the controller has refused the last request.
func (s State) IsRefused() bool { return errors.As(s.Err, new(*client.RefusedError)) }

// Rotator keeps the certificate of the sidecar on one ADS stream valid. It is safe for concurrent use.
type Rotator struct {
	issuer          *Issuer
	pod, uid, token string
	client          string // rate limit key
	opened          time.Time

	// Issuer.mu guards the fields below.
	state      State
	subscribed bool // the sidecar has reported which certificate it holds
}

// NewRotator returns a rotator for a sidecar that claims to belong to the pod with the given UID. network is the
// cookie of its network namespace, or 0 if unknown. It is part of the rate limit key, so that an impostor cannot exhaust
// the pod's limit.
func (i *Issuer) NewRotator(pod, uid, token string, network uint64) *Rotator {
	return &Rotator{issuer: i, pod: pod, uid: uid, token: token, client: fmt.Sprint(pod, " ", network), opened: time.Now(), state: State{Pod: pod}}
}

// SetHeld records the [Certificate.Version] that the sidecar holds from an earlier stream, or "" for none.
func (r *Rotator) SetHeld(version string) {
	var issued, expires int64
	_, err := fmt.Sscanf(version, "%d-%d", &issued, &expires)
	r.issuer.mu.Lock()
	defer r.issuer.mu.Unlock()
	r.subscribed, r.state.Running = true, r.state.Running || version != ""
	const maxTime = 1 << 47 // in the year 6429; JSON cannot encode years after 9999
	if err == nil && issued >= 0 && issued < expires && expires < maxTime && r.state.Certificate == nil {
		r.state.Issued, r.state.Expires = time.UnixMilli(issued), time.UnixMilli(expires)
	}
}

// State returns the current state.
func (r *Rotator) State() State {
	r.issuer.mu.Lock()
	defer r.issuer.mu.Unlock()
	s := r.state
	s.Bundle = r.issuer.trust.Bundle
	now, validUntil, waitUntil := time.Now(), s.Expires.Add(-margin(s.Expires.Sub(s.Issued))), r.opened.Add(startWait)
	isValid, isWaiting := now.Before(validUntil), now.Before(waitUntil)
	s.Missing = r.subscribed && !isValid && (s.Running || s.Err != nil || !isWaiting)
	if isValid {
		s.Recheck = validUntil
	} else if isWaiting {
		s.Recheck = waitUntil
	}
	return s
}

// Run obtains a certificate and renews it at half its lifetime, until ctx is canceled. It calls changed after each
// attempt.
func (r *Rotator) Run(ctx context.Context, changed func()) {
	i := r.issuer
	i.mu.Lock()
	i.rotators[r] = struct{}{}
	i.mu.Unlock()
	for wait := time.Duration(0); notify.Sleep(ctx, wait); {
		wait = notify.UntilCheck(r.renewalTime())
		if wait <= 0 {
			wait = r.renew(ctx)
			changed()
		}
	}
	i.mu.Lock()
	delete(i.rotators, r)
	i.mu.Unlock()
}

// renewalTime returns the middle of the certificate's lifetime, or zero if none was issued on this stream.
func (r *Rotator) renewalTime() time.Time {
	r.issuer.mu.Lock()
	defer r.issuer.mu.Unlock()
	if r.state.Certificate == nil {
		return time.Time{}
	}
	return r.state.Issued.Add(r.state.Expires.Sub(r.state.Issued) / 2)
}

// renew makes one attempt. It returns the time until a retry, or zero after a success.
func (r *Rotator) renew(ctx context.Context) time.Duration {
	i := r.issuer
	i.mu.Lock()
	// During an outage, the issuer's poll detects recovery on behalf of all rotators.
	isDown := i.controller == nil || i.failures >= outageFailures
	if isDown {
		r.state.Err = i.err
	}
	// A token also ages while the machine is suspended, so Round strips the monotonic clock.
	r.state.NeedsToken = !isDown && time.Since(r.opened.Round(0)) > tokenAge()
	skip := isDown || r.state.NeedsToken || !i.allowLocked(r.client)
	i.mu.Unlock()
	if skip {
		return retryInterval
	}
	err := r.request(ctx)
	if ctx.Err() != nil {
		return 0
	}
	result, wait := "signed", time.Duration(0)
	if (State{Err: err}).IsRefused() {
		result, wait = "refused", refusedInterval
	} else if err != nil {
		result, wait = "unavailable", retryInterval
	}
	i.requests.WithLabelValues(result).Inc()
	i.mu.Lock()
	before := r.state.Err
	r.state.Err = err
	i.mu.Unlock()
	if err != nil && before == nil {
		i.log.Warn("failed to obtain a sidecar certificate", "pod", r.pod, "error", err)
	}
	return wait
}

// allowLocked reports whether the rate limit allows a client another certificate request.
func (i *Issuer) allowLocked(key string) bool {
	if i.limiters[key] == nil {
		i.limiters[key] = rate.NewLimiter(1, requestBurst)
	}
	return i.limiters[key].Allow()
}

// request generates a key and has it signed.
func (r *Rotator) request(ctx context.Context) error {
	i := r.issuer
	namespace, _, _ := strings.Cut(r.pod, "/")
	waiting, cancel := context.WithTimeout(ctx, turnTimeout)
	defer cancel()
	if err := i.turns.Acquire(waiting, namespace); err != nil {
		return fmt.Errorf("too many concurrent certificate requests on this node: %w", err)
	}
	defer i.turns.Release()
	key, keyPEM, err := newKey()
	if err != nil {
		return err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return err
	}
	signed, err := i.controller.PodCertificate(ctx, &protocol.PodCertificateRequest{Token: r.token, UID: r.uid, CSR: csr})
	if err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(signed.Chain, keyPEM)
	if err != nil {
		return fmt.Errorf("invalid certificate from the controller: %w", err)
	}
	issued, expires := time.Now(), pair.Leaf.NotAfter
	if !expires.After(issued) {
		return fmt.Errorf("the new certificate already expired at %s: check for clock skew between this node and the controller", expires.Format(time.RFC3339))
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.trust.Bundle == nil {
		i.setBundleLocked(signed.Bundle)
	}
	r.state.Issued, r.state.Expires = issued, expires
	r.state.Certificate = &Certificate{Chain: signed.Chain, Key: keyPEM, Version: fmt.Sprintf("%d-%d", issued.UnixMilli(), expires.UnixMilli())}
	return nil
}

// Placeholder returns a certificate that no sidecar trusts, and a CA that has signed nothing. Envoy needs both before
// it uses any cluster, even for plaintext endpoints.
var Placeholder = sync.OnceValues(func() (certificate *Certificate, bundle []byte) {
	return selfSigned("no certificate yet"), selfSigned("no CA yet").Chain
})

func selfSigned(name string) *Certificate {
	key, keyPEM, err := newKey()
	if err != nil {
		panic(err) // the system's random source failed
	}
	template := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: time.Now(), NotAfter: time.Now().AddDate(10, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		panic(err) // the template is valid
	}
	return &Certificate{Chain: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), Key: keyPEM, Version: "placeholder"}
}

func newKey() (*ecdsa.PrivateKey, []byte, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}
