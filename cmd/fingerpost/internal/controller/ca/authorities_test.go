//go:build integration

package ca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/test/harness"
)

// world is a namespace with a clock that all controllers share.
type world struct {
	*harness.APIServer
	t         *testing.T
	namespace string
	api       *kubeclient.Client
	now       time.Time
}

func newWorld(t *testing.T) *world {
	t.Helper()
	s := harness.SharedAPIServer(t)
	api, err := kubeclient.New(s.Config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(api.Close)
	return &world{s, t, s.Namespace(t), api, time.Now()}
}

func (w *world) controller() *Authorities {
	a := New(w.api, w.namespace, slog.New(slog.NewTextHandler(w.t.Output(), nil)), Options{AgentAccount: "default"})
	a.now = func() time.Time { return w.now }
	return a
}

func (w *world) synced() *Authorities {
	w.t.Helper()
	a := w.controller()
	w.sync(a)
	return a
}

func (w *world) sync(controllers ...*Authorities) {
	w.t.Helper()
	for _, a := range controllers {
		if err := a.Sync(w.t.Context()); err != nil {
			w.t.Fatal(err)
		}
	}
}

// setSecret updates the Secret as cert-manager or an administrator would, preserving its other fields.
func (w *world) setSecret(certificate, key []byte) {
	w.t.Helper()
	secrets := w.Client.CoreV1().Secrets(w.namespace)
	data := map[string][]byte{"tls.crt": certificate, "tls.key": key}
	found, err := secrets.Get(w.t.Context(), protocol.CAName, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		made := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: protocol.CAName}, Type: corev1.SecretTypeTLS, Data: data}
		_, err = secrets.Create(w.t.Context(), made, metav1.CreateOptions{})
	} else if err == nil {
		found.Data = data
		_, err = secrets.Update(w.t.Context(), found, metav1.UpdateOptions{})
	}
	if err != nil {
		w.t.Fatal(err)
	}
}

// published returns the CAs in the ConfigMap.
func (w *world) published() []*x509.Certificate {
	w.t.Helper()
	m, err := w.Client.CoreV1().ConfigMaps(w.namespace).Get(w.t.Context(), protocol.CAName, metav1.GetOptions{})
	if err != nil {
		w.t.Fatal(err)
	}
	return decodePEM([]byte(m.Data[protocol.CAKey]))
}

func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func encodeKey(t *testing.T, key crypto.PrivateKey) []byte {
	t.Helper()
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
}

// newCA creates a CA like one supplied by an administrator. change may be nil.
func newCA(t *testing.T, name string, now time.Time, lifetime time.Duration, change func(*x509.Certificate)) (certificate, key []byte) {
	t.Helper()
	template := &x509.Certificate{
		SerialNumber: newSerialNumber(), Subject: pkix.Name{CommonName: name}, NotBefore: now.Add(-time.Minute), NotAfter: now.Add(lifetime),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	if change != nil {
		change(template)
	}
	private := newKey(t)
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	return encodePEM(der), encodeKey(t, private)
}

func newRequest(t *testing.T, key crypto.Signer) []byte {
	t.Helper()
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		t.Fatal(err)
	}
	return csr
}

// Kubelets update mounted files up to two minutes late. Every unexpired certificate must be trusted by every client
// throughout, even while controllers restart.
func TestReplacedCAIsRolledOverWithoutAMomentInWhichAValidCertificateIsNotTrusted(t *testing.T) {
	w := newWorld(t)
	const lag = 2 * time.Minute
	type bundleAt struct {
		at   time.Time
		pool *x509.CertPool
	}
	var (
		controllers = []*Authorities{w.synced(), w.synced()}
		start       = w.now
		request     = newRequest(t, newKey(t))
		names       = Names{Addresses: []netip.Addr{netip.MustParseAddr("10.0.0.1")}}
		bundles     []bundleAt
		issued      = map[string]*x509.Certificate{} // by CA: the one that expires last
	)
	first, err := w.Client.CoreV1().Secrets(w.namespace).Get(t.Context(), protocol.CAName, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	second, secondKey := newCA(t, "second", start, 90*24*time.Hour, nil)
	third, thirdKey := newCA(t, "third", start, 90*24*time.Hour, nil)
	events := map[time.Duration]func(){
		10 * time.Minute: func() { w.setSecret(second, secondKey) },
		// Both controllers restart before the second CA may sign.
		12 * time.Minute: func() { controllers = []*Authorities{w.controller(), w.controller()} },
		40 * time.Minute: func() { w.setSecret(third, thirdKey) },
		42 * time.Minute: func() { controllers[0] = w.controller() },
		// Roll back to a previously published CA.
		50 * time.Minute: func() { w.setSecret(first.Data["tls.crt"], first.Data["tls.key"]) },
		5 * time.Hour:    func() { w.setSecret(third, thirdKey) },
	}
	for elapsed := time.Duration(0); elapsed < 32*time.Hour; {
		if change := events[elapsed]; change != nil {
			change()
		}
		w.sync(controllers...)
		pool := x509.NewCertPool()
		for _, c := range w.published() {
			pool.AddCert(c)
		}
		bundles = append(bundles, bundleAt{w.now, pool})
		for _, c := range controllers {
			answer, err := c.Sign(request, names)
			if err != nil {
				t.Fatal(err)
			}
			leaf := decodePEM(answer.Chain)[0]
			issued[leaf.Issuer.CommonName] = leaf
		}
		for len(bundles) > 1 && bundles[1].at.Before(w.now.Add(-lag)) {
			bundles = bundles[1:]
		}
		for _, leaf := range issued {
			if w.now.After(leaf.NotAfter) {
				continue
			}
			for _, b := range bundles {
				if _, err := leaf.Verify(x509.VerifyOptions{Roots: b.pool, DNSName: "10.0.0.1", CurrentTime: w.now}); err != nil {
					t.Fatalf("after %s: a certificate of %s is not trusted by a client that has the CAs of %s ago: %v", elapsed, leaf.Issuer, w.now.Sub(b.at), err)
				}
			}
		}
		step := time.Minute
		if elapsed >= time.Hour && (elapsed < 5*time.Hour || elapsed >= 6*time.Hour) {
			step = 20 * time.Minute
		}
		elapsed += step
		w.now = w.now.Add(step)
	}
	if len(issued) != 3 {
		t.Errorf("%d CAs have signed, want 3", len(issued))
	}
	if left := w.published(); len(left) != 1 || left[0].Subject.CommonName != "third" {
		t.Errorf("%d CAs are still trusted", len(left))
	}
}

func TestControllerOwnCertificateIsOfTheCAThatClientsKnow(t *testing.T) {
	w := newWorld(t)
	controller := w.synced()
	old, cas, err := controller.Own()
	if err != nil {
		t.Fatal(err)
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		for _, name := range []string{protocol.ControllerName, protocol.ServerName(w.namespace)} {
			if _, err := old.Leaf.Verify(x509.VerifyOptions{Roots: cas, DNSName: name, KeyUsages: []x509.ExtKeyUsage{usage}, CurrentTime: w.now}); err != nil {
				t.Error(err)
			}
		}
	}
	w.setSecret(newCA(t, "next", w.now, 90*24*time.Hour, nil))
	w.sync(controller)
	issuerAfter := func(d time.Duration) string {
		w.now = w.now.Add(d)
		w.sync(controller)
		own, _, err := controller.Own()
		if err != nil {
			t.Fatal(err)
		}
		return own.Leaf.Issuer.CommonName
	}
	if got := issuerAfter(DefaultDelay - time.Second); got != protocol.CAName {
		t.Errorf("signed by %q before clients know it", got)
	}
	if got := issuerAfter(2 * time.Second); got != "next" {
		t.Errorf("still signed by %q", got)
	}
}

func TestSecretWithoutAUsableCAIsRefusedWithTheCause(t *testing.T) {
	w := newWorld(t)
	controller := w.synced()
	valid, key := newCA(t, "valid", w.now, time.Hour, nil)
	_, otherKey := newCA(t, "other", w.now, time.Hour, nil)
	with := func(change func(*x509.Certificate)) func() ([]byte, []byte) {
		return func() ([]byte, []byte) { return newCA(t, "mine", w.now, time.Hour, change) }
	}
	for _, test := range []struct {
		name, cause string
		secret      func() (certificate, key []byte)
	}{
		{"certificate of a server", `"CN=mine" is not a CA`, with(func(c *x509.Certificate) { c.IsCA, c.KeyUsage = false, x509.KeyUsageDigitalSignature })},
		{"CA that may not sign", "cert sign", with(func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageCRLSign })},
		{"expired", "expired at", with(func(c *x509.Certificate) { c.NotAfter = w.now.Add(-time.Second) })},
		{"not valid yet", "is not valid before", with(func(c *x509.Certificate) { c.NotBefore = w.now.Add(time.Minute) })},
		{"CA for other names", "clients would reject", with(func(c *x509.Certificate) { c.PermittedDNSDomains = []string{"example.org"} })},
		{"CA for mail alone", "clients would reject", with(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageEmailProtection} })},
		{"key of another CA", "private key does not match", func() ([]byte, []byte) { return valid, otherKey }},
		{"no certificate", "failed to find any PEM data", func() ([]byte, []byte) { return []byte("-"), key }},
	} {
		t.Run(test.name, func(t *testing.T) {
			w.setSecret(test.secret())
			err := controller.Sync(t.Context())
			if err == nil || !strings.Contains(err.Error(), test.cause) {
				t.Errorf("got %v, want %q", err, test.cause)
			}
			t.Log(err)
			if _, err := controller.Sign(newRequest(t, newKey(t)), Names{}); err != nil {
				t.Errorf("the CA before it does not sign any more: %v", err)
			}
			if err := w.controller().Sync(t.Context()); err == nil {
				t.Error("another controller takes it")
			}
		})
	}
	w.setSecret(valid, key)
	w.sync(controller)
}

// cert-manager writes the whole chain into tls.crt.
func TestIssuerOfTheCAIsNotTrusted(t *testing.T) {
	w := newWorld(t)
	root, _ := newCA(t, "company", w.now, time.Hour, nil)
	own, key := newCA(t, "fingerpost", w.now, time.Hour, nil)
	w.setSecret(slices.Concat(own, root), key)
	w.synced()
	if trusted := w.published(); len(trusted) != 1 || trusted[0].Subject.CommonName != "fingerpost" {
		t.Errorf("%d CAs are trusted, first %s", len(trusted), trusted[0].Subject)
	}
}

func TestCAThatAControllerMadeIsRenewedBeforeItsEnd(t *testing.T) {
	w := newWorld(t)
	controller := w.synced()
	made := w.published()[0]
	w.now = made.NotAfter.Add(-renewBefore - time.Hour)
	w.sync(controller)
	if !w.published()[0].Equal(made) {
		t.Error("renewed too early")
	}
	w.now = w.now.Add(2 * time.Hour)
	w.sync(controller)
	next := w.published()
	if len(next) != 2 || next[0].Equal(made) || !next[1].Equal(made) {
		t.Errorf("%d CAs are trusted", len(next))
	}
	// cert-manager takes over the Secret, and issues short-lived CAs.
	certificate, key := newCA(t, "cert-manager", w.now, time.Hour, nil)
	w.setSecret(certificate, key)
	w.sync(controller)
	if got := w.published()[0]; got.Subject.CommonName != "cert-manager" {
		t.Errorf("a CA that is not the controller's was replaced by %s", got.Subject)
	}
}

func TestDeletedConfigMapIsMadeAgainWithAllCAs(t *testing.T) {
	w := newWorld(t)
	controller := w.synced()
	w.setSecret(newCA(t, "next", w.now, time.Hour, nil))
	w.sync(controller)
	if err := w.Client.CoreV1().ConfigMaps(w.namespace).Delete(t.Context(), protocol.CAName, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	w.sync(controller)
	if n := len(w.published()); n != 2 {
		t.Errorf("%d CAs are trusted, want 2", n)
	}
}

func TestWeakOrForeignCertificateRequestsAreRefused(t *testing.T) {
	w := newWorld(t)
	controller := w.synced()
	weak, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	forged := newRequest(t, newKey(t))
	forged[len(forged)-1] ^= 1
	for name, test := range map[string]struct {
		csr   []byte
		cause string
	}{
		"none":     {nil, "failed to parse"},
		"weak key": {newRequest(t, weak), "1024-bit"},
		"forged":   {forged, "invalid signature"},
	} {
		_, err := controller.Sign(test.csr, Names{})
		var bad *RequestError
		if !errors.As(err, &bad) || !strings.Contains(err.Error(), test.cause) {
			t.Errorf("%s: got %v, want %q", name, err, test.cause)
		}
	}
}
