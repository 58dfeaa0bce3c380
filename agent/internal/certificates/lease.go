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
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// startWait is how long a new sidecar waits for a controller that does not answer.
	startWait = 2 * time.Second
	// tokenAge is how long the token of a stream is used. The kubelet renews a token when a fifth of its life is left,
	// which is two minutes at least.
	tokenAge = 90 * time.Second
	// refusedInterval is how long a refused request is not repeated.
	refusedInterval = 10 * time.Second
)

// Certificate is a certificate with its key, in PEM.
type Certificate struct {
	Chain, Key []byte
	// Version is the version of the SDS resource. It says how long the certificate is valid. A sidecar names it when it
	// connects again, so a restarted agent knows that the sidecar needs no placeholder.
	Version string
}

// State is the state of a [Lease].
type State struct {
	Pod         string       // NAMESPACE/NAME
	Certificate *Certificate // nil if this stream has got none
	Bundle      []byte       // the CAs in PEM; nil if they are not known
	// Issued and Expires are of the sidecar's certificate, which may be from an earlier stream; zero without one.
	Issued, Expires time.Time
	// Missing is set if the sidecar is known to have no valid certificate, and gets none now.
	Missing bool
	// Recheck is when Missing may change merely because time has passed; zero for never.
	Recheck time.Time
	// Running is set if the sidecar has a certificate or the placeholder from an earlier stream, so that its
	// application makes calls.
	Running bool
	// NeedsToken is set if the sidecar has to connect again: Envoy sends the token when a stream begins.
	NeedsToken bool
	Err        error // of the last request
}

// IsRefused reports whether the controller has refused the last request.
func (s State) IsRefused() bool { return errors.As(s.Err, new(*client.RefusedError)) }

// Lease keeps the certificate of the sidecar on one ADS stream valid. It is safe for concurrent use.
type Lease struct {
	issuer          *Issuer
	pod, uid, token string
	client          string // whose requests are limited together
	opened          time.Time

	// Issuer.mu guards the fields below.
	state      State
	subscribed bool // the sidecar has said which certificate it has
}

// NewLease returns the lease of a sidecar that claims to be of the pod with the UID. network is the cookie of its
// network namespace, 0 if unknown: a client that merely claims to be a pod must not use up the pod's requests.
func (i *Issuer) NewLease(pod, uid, token string, network uint64) *Lease {
	return &Lease{issuer: i, pod: pod, uid: uid, token: token, client: fmt.Sprint(pod, " ", network), opened: time.Now(), state: State{Pod: pod}}
}

// SetHeld notes the [Certificate.Version] that the sidecar has from an earlier stream; empty for none.
func (l *Lease) SetHeld(version string) {
	var issued, expires int64
	_, err := fmt.Sscanf(version, "%d-%d", &issued, &expires)
	l.issuer.mu.Lock()
	defer l.issuer.mu.Unlock()
	l.subscribed, l.state.Running = true, l.state.Running || version != ""
	if err == nil && issued < expires && l.state.Certificate == nil {
		l.state.Issued, l.state.Expires = time.UnixMilli(issued), time.UnixMilli(expires)
	}
}

// State returns the present state.
func (l *Lease) State() State {
	l.issuer.mu.Lock()
	defer l.issuer.mu.Unlock()
	s := l.state
	s.Bundle = l.issuer.trust.Bundle
	now, validUntil, waitUntil := time.Now(), s.Expires.Add(-margin(s.Expires.Sub(s.Issued))), l.opened.Add(startWait)
	isValid, isWaiting := now.Before(validUntil), now.Before(waitUntil)
	s.Missing = l.subscribed && !isValid && (s.Running || s.Err != nil || !isWaiting)
	if isValid {
		s.Recheck = validUntil
	} else if isWaiting {
		s.Recheck = waitUntil
	}
	return s
}

// Run gets a certificate, and renews it at half its life, until ctx ends. It calls changed after each attempt.
func (l *Lease) Run(ctx context.Context, changed func()) {
	i := l.issuer
	i.mu.Lock()
	i.leases[l] = struct{}{}
	i.mu.Unlock()
	for wait := time.Duration(0); notify.Sleep(ctx, wait); changed() {
		wait = l.renew(ctx)
	}
	i.mu.Lock()
	delete(i.leases, l)
	i.mu.Unlock()
}

// renew makes one attempt, and returns the time until the next one.
func (l *Lease) renew(ctx context.Context) time.Duration {
	i := l.issuer
	i.mu.Lock()
	// One request for the CAs tells all sidecars when the controller is back.
	isAway := i.controller == nil || i.failures >= outageFailures
	if isAway {
		l.state.Err = i.err
	}
	l.state.NeedsToken = !isAway && time.Since(l.opened) > tokenAge
	skip := isAway || l.state.NeedsToken || !i.allowLocked(l.client)
	i.mu.Unlock()
	if skip {
		return retryInterval
	}
	wait, err := l.request(ctx)
	if ctx.Err() != nil {
		return 0
	}
	result := "signed"
	if (State{Err: err}).IsRefused() {
		result, wait = "refused", refusedInterval
	} else if err != nil {
		result, wait = "unavailable", retryInterval
	}
	i.requests.WithLabelValues(result).Inc()
	i.mu.Lock()
	before := l.state.Err
	l.state.Err = err
	i.mu.Unlock()
	if err != nil && before == nil {
		i.log.Warn("sidecar gets no certificate", "pod", l.pod, "error", err)
	}
	return wait
}

// allowLocked reports whether a client may ask for one more certificate.
func (i *Issuer) allowLocked(key string) bool {
	if i.limiters[key] == nil {
		i.limiters[key] = rate.NewLimiter(1, requestBurst)
	}
	return i.limiters[key].Allow()
}

// request has a new key signed, and returns half the life of the certificate.
func (l *Lease) request(ctx context.Context) (time.Duration, error) {
	key, keyPEM, err := newKey()
	if err != nil {
		return 0, err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return 0, err
	}
	i := l.issuer
	signed, err := i.controller.PodCertificate(ctx, &protocol.PodCertificateRequest{Token: l.token, UID: l.uid, CSR: csr})
	if err != nil {
		return 0, err
	}
	pair, err := tls.X509KeyPair(signed.Chain, keyPEM)
	if err != nil {
		return 0, fmt.Errorf("the controller's answer: %w", err)
	}
	issued, expires := time.Now(), pair.Leaf.NotAfter
	if !expires.After(issued) {
		return 0, fmt.Errorf("the new certificate ended at %s: compare the clocks of this node and the controller", expires.Format(time.RFC3339))
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.trust.Bundle == nil {
		i.setBundleLocked(signed.Bundle)
	}
	l.state.Issued, l.state.Expires = issued, expires
	l.state.Certificate = &Certificate{Chain: signed.Chain, Key: keyPEM, Version: fmt.Sprintf("%d-%d", issued.UnixMilli(), expires.UnixMilli())}
	return expires.Sub(issued) / 2, nil
}

// Placeholder returns a certificate that no sidecar trusts, and a CA that has signed nothing. Envoy uses no cluster
// before it has both, also for endpoints without TLS.
var Placeholder = sync.OnceValues(func() (certificate *Certificate, bundle []byte) {
	return selfSigned("no certificate yet"), selfSigned("no CA yet").Chain
})

func selfSigned(name string) *Certificate {
	key, keyPEM, err := newKey()
	if err != nil {
		panic(err) // the system has no randomness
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
