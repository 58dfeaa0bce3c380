//go:build integration

package nodemodel_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// certificateLifetime is short, so that certificates are renewed and expire within a history.
const certificateLifetime = 5 * time.Minute

var errControllerDown = errors.New("the controller is down")

// controller signs certificates for the identity that the real controller derives from a pod. A pod's token is its UID.
type controller struct {
	pod      func(uid string) *corev1.Pod
	lifetime time.Duration
	ca       *x509.Certificate
	key      ed25519.PrivateKey
	bundle   []byte
	up       atomic.Bool
}

func newController(t *testing.T, lifetime time.Duration, pod func(uid string) *corev1.Pod) *controller {
	c := &controller{pod: pod, lifetime: lifetime, key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	c.ca = &x509.Certificate{Subject: pkix.Name{CommonName: "CA"}, IsCA: true, BasicConstraintsValid: true}
	var err error
	if c.bundle, err = c.sign(c.ca, c.key.Public()); err != nil {
		t.Fatal(err)
	}
	c.up.Store(true)
	return c
}

func (c *controller) isUp() bool { return c.up.Load() }

func (c *controller) sign(template *x509.Certificate, key any) ([]byte, error) {
	der, err := x509.CreateCertificate(rand.Reader, template, c.ca, key, c.key)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), err
}

func (c *controller) Trust(context.Context, []byte) (protocol.Trust, error) {
	if !c.isUp() {
		return protocol.Trust{}, errControllerDown
	}
	return protocol.Trust{Bundle: c.bundle, Lifetime: c.lifetime}, nil
}

func (c *controller) PodCertificate(_ context.Context, r *protocol.PodCertificateRequest) (protocol.Certificate, error) {
	if !c.isUp() {
		return protocol.Certificate{}, errControllerDown
	}
	pod := c.pod(r.Token)
	if pod == nil || r.UID != r.Token {
		return protocol.Certificate{}, &client.RefusedError{Reason: "the token is not bound to this pod"}
	}
	request, err := x509.ParseCertificateRequest(r.CSR)
	if err != nil {
		return protocol.Certificate{}, err
	}
	id := authz.IdentityOf(&kube.Convert(pod).Pod, pod.Spec.ServiceAccountName)
	chain, err := c.sign(&x509.Certificate{
		NotAfter: time.Now().Add(c.lifetime),
		URIs:     []*url.URL{id.URI()},
		DNSNames: []string{id.PodName(), id.WorkloadName()},
	}, request.PublicKey)
	return protocol.Certificate{Chain: chain, Bundle: c.bundle}, err
}
