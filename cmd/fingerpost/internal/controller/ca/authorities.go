package ca

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

const (
	// generatedAnnotation holds the fingerprint of a CA that a controller generated. Controllers renew only that CA, because
	// cert-manager may take over the Secret and keep the annotation.
	generatedAnnotation = "fingerpost.dev/made-ca"
	// maxConflicts is the maximum number of Sync attempts when writes conflict with other controllers.
	maxConflicts = 8
)

// NotYetError indicates that no CA can sign, because the CA in the Secret is too new to be trusted everywhere.
type NotYetError struct{ From time.Time }

func (e *NotYetError) Error() string {
	return fmt.Sprintf("CA rotation in progress: the new CA starts signing at %s, once all agents trust it", e.From.UTC().Format(time.RFC3339))
}

// Defaults for [Options].
const (
	DefaultPodLifetime  = 24 * time.Hour
	DefaultDelay        = 5 * time.Minute // a kubelet needs up to two minutes to update the files of its pods
	DefaultAgentTimeout = time.Hour
)

// Options configures [Authorities]. A zero duration selects the default.
type Options struct {
	AgentAccount string        // service account that identifies agent pods
	PodLifetime  time.Duration // lifetime of pod certificates
	Delay        time.Duration // time for kubelets to distribute a new CA before it signs
	AgentTimeout time.Duration // additional time to wait for agents to confirm a new CA
}

// Authorities manages a controller's CAs. It is safe for concurrent use.
type Authorities struct {
	api       *kubeclient.Client
	namespace string
	log       *slog.Logger
	options   Options
	now       func() time.Time

	// mu protects the fields below.
	mu        sync.RWMutex
	bundle    bundle                // as last published
	keys      map[string]*Authority // CAs in the bundle whose keys this process has seen, by fingerprint
	own       *tls.Certificate      // the controller's certificate
	signer    *Authority            // issuer of own
	confirmed map[string]string     // fingerprint of the pending CA that each agent confirmed, by agentKey
	awaited   []string              // nodes that have not confirmed the pending CA
}

// New returns Authorities without a CA. Call [Authorities.Sync] to load or generate one.
func New(api *kubeclient.Client, namespace string, log *slog.Logger, o Options) *Authorities {
	o.PodLifetime = cmp.Or(o.PodLifetime, DefaultPodLifetime)
	o.Delay = cmp.Or(o.Delay, DefaultDelay)
	o.AgentTimeout = cmp.Or(o.AgentTimeout, DefaultAgentTimeout)
	return &Authorities{
		api: api, namespace: namespace, log: log, options: o, now: time.Now,
		keys: map[string]*Authority{}, confirmed: map[string]string{},
	}
}

type secret struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Type              string            `json:"type"`
	Data              map[string][]byte `json:"data"`
}

func newSecret(namespace, name string) *secret {
	return &secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, Labels: map[string]string{protocol.PartOfLabel: protocol.PartOf}},
		Type:       "kubernetes.io/tls",
	}
}

// ConfigMap is a Kubernetes ConfigMap that holds the CA bundle.
type ConfigMap struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Data              map[string]string `json:"data"`
}

// NewConfigMap returns the CA bundle ConfigMap for a namespace.
func NewConfigMap(namespace string, bundle []byte) *ConfigMap {
	return &ConfigMap{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: protocol.CAName,
			Labels: map[string]string{protocol.PartOfLabel: protocol.PartOf},
		},
		Data: protocol.BundleData(bundle),
	}
}

// Sync loads the CA from the Secret and publishes it in the ConfigMap in the controller's namespace. It generates a CA
// if the Secret does not exist. If the Secret is invalid, the previous CAs stay in use.
func (s *Authorities) Sync(ctx context.Context) error {
	for range maxConflicts {
		again, err := s.trySync(ctx)
		if err != nil || !again {
			return err
		}
	}
	return errors.New("too many write conflicts with other controllers")
}

// trySync makes one sync attempt. It reads the ConfigMap before the Secret, so a controller with a stale Secret cannot
// overwrite a newer bundle: the API server rejects its outdated ConfigMap version.
func (s *Authorities) trySync(ctx context.Context) (again bool, err error) {
	configMaps := "/api/v1/namespaces/" + s.namespace + "/configmaps"
	published := &ConfigMap{}
	err = s.api.Get(ctx, configMaps+"/"+protocol.CAName, published)
	missing := kubeclient.Code(err) == http.StatusNotFound
	if err != nil && !missing {
		return false, fmt.Errorf("failed to read ConfigMap %s/%s: %w", s.namespace, protocol.CAName, err)
	}
	now := s.now()
	authority, again, err := s.readSecret(ctx, now)
	if err != nil || again {
		return again, err
	}
	old := parseBundle(published.Data[protocol.CAKey], published.Annotations)
	if len(old) == 0 { // the ConfigMap is new or was emptied manually
		old = s.lastBundle()
	}
	next := old.with(authority.certificate, now)
	unconfirmed, err := s.advance(ctx, next, now)
	if err != nil {
		return false, err
	}
	method, path := http.MethodPut, configMaps+"/"+protocol.CAName
	if missing {
		method, path, published = http.MethodPost, configMaps, NewConfigMap(s.namespace, nil)
	}
	data := protocol.BundleData(next.encode())
	hasCAs := isCurrent(published.Data, data)
	if changed := next.annotate(&published.ObjectMeta); hasCAs && !changed {
		return false, s.apply(ctx, next, authority, unconfirmed)
	}
	published.Data = data
	err = s.api.Send(ctx, method, path, nil, published, nil)
	switch kubeclient.Code(err) {
	case http.StatusConflict, http.StatusNotFound:
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("failed to write ConfigMap %s/%s: %w", s.namespace, protocol.CAName, err)
	}
	if !hasCAs {
		s.log.Info("CA published", "subject", authority.certificate.Subject.String(), "expires", authority.certificate.NotAfter,
			"signs-in", max(0, next[0].signsFrom(s.options.Delay).Sub(now)).Round(time.Second), "trusted", len(next))
	}
	return false, s.apply(ctx, next, authority, unconfirmed)
}

// isCurrent reports whether a ConfigMap has the same CAs and all expected keys. The values of the other keys are not
// compared, or two controller versions would keep overwriting each other during an upgrade.
func isCurrent(published, data map[string]string) bool {
	for key := range data {
		if _, ok := published[key]; !ok {
			return false
		}
	}
	return published[protocol.CAKey] == data[protocol.CAKey]
}

// readSecret returns the CA in the Secret. If the Secret is missing, or holds a generated CA that expires soon, it
// generates a new CA and returns again so that the caller starts over.
func (s *Authorities) readSecret(ctx context.Context, now time.Time) (_ *Authority, again bool, err error) {
	secrets := "/api/v1/namespaces/" + s.namespace + "/secrets"
	found := &secret{}
	err = s.api.Get(ctx, secrets+"/"+protocol.CAName, found)
	if kubeclient.Code(err) == http.StatusNotFound {
		return nil, true, s.generateAuthority(ctx, http.MethodPost, secrets, newSecret(s.namespace, protocol.CAName), now)
	}
	if err != nil {
		return nil, false, fmt.Errorf("failed to read Secret %s/%s: %w", s.namespace, protocol.CAName, err)
	}
	certificates := decodePEM(found.Data["tls.crt"])
	if isGenerated(found.Annotations, certificates) && now.After(certificates[0].NotAfter.Add(-renewBefore)) {
		return nil, true, s.generateAuthority(ctx, http.MethodPut, secrets+"/"+protocol.CAName, found, now)
	}
	authority, err := parse(found.Data["tls.crt"], found.Data["tls.key"], now)
	if err == nil {
		err = authority.checkConstraints(s.namespace, now)
	}
	if err != nil {
		return nil, false, fmt.Errorf("invalid CA in Secret %s/%s: %w; correct the Secret, or delete it to generate a new CA", s.namespace, protocol.CAName, err)
	}
	return authority, false, nil
}

func isGenerated(annotations map[string]string, certificates []*x509.Certificate) bool {
	return len(certificates) > 0 && annotations[generatedAnnotation] == fingerprint(certificates[0])
}

// IsProvided reports whether the CA's Secret holds anything that a controller did not generate.
func IsProvided(s *corev1.Secret) bool {
	return len(s.Data) > 0 && !isGenerated(s.Annotations, decodePEM(s.Data["tls.crt"]))
}

// generateAuthority generates a CA and writes it to the Secret. Losing a race with another controller is not an error.
func (s *Authorities) generateAuthority(ctx context.Context, method, path string, into *secret, now time.Time) error {
	certificate, key, err := generate(now)
	if err != nil {
		return err
	}
	into.Data = map[string][]byte{"tls.crt": certificate, "tls.key": key}
	if into.Annotations == nil {
		into.Annotations = map[string]string{}
	}
	into.Annotations[generatedAnnotation] = fingerprint(decodePEM(certificate)[0])
	err = s.api.Send(ctx, method, path, nil, into, nil)
	switch kubeclient.Code(err) {
	case http.StatusConflict, http.StatusNotFound:
		return nil
	}
	if err != nil {
		return fmt.Errorf("failed to write Secret %s/%s: %w", s.namespace, protocol.CAName, err)
	}
	s.log.Info("generated a CA and stored it in a Secret", "name", s.namespace+"/"+protocol.CAName)
	return nil
}

func (s *Authorities) lastBundle() bundle {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.bundle
}

// apply makes a published bundle current. The bundle takes effect even if apply returns an error.
func (s *Authorities) apply(ctx context.Context, next bundle, current *Authority, unconfirmed []string) error {
	stored, err := s.syncSigningCopy(ctx, next, current, s.now())
	s.logRotation(next, unconfirmed)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bundle, s.awaited = next, unconfirmed
	if !next[0].Pending {
		s.awaited = nil
		clear(s.confirmed)
	}
	if stored != nil {
		s.keys[fingerprint(stored.certificate)] = stored
	}
	s.keys[fingerprint(current.certificate)] = current
	for name := range s.keys {
		if !slices.ContainsFunc(next, func(t trusted) bool { return fingerprint(t.certificate) == name }) {
			delete(s.keys, name)
		}
	}
	return err
}

// Bundle returns the certificates that clients trust, as PEM. It is empty before the first [Authorities.Sync].
func (s *Authorities) Bundle() []byte { return s.lastBundle().encode() }

// Trust returns the CA bundle and the pod certificate lifetime, which agents need for their sidecars.
func (s *Authorities) Trust() protocol.Trust {
	return protocol.Trust{Bundle: s.Bundle(), Lifetime: s.options.PodLifetime}
}

// Expires returns when the CA in the Secret expires.
func (s *Authorities) Expires() time.Time {
	if b := s.lastBundle(); len(b) > 0 {
		return b[0].certificate.NotAfter
	}
	return time.Time{}
}

// errNoCA is returned before the first successful Sync.
var errNoCA = errors.New("the controller has no CA yet; check its log")

// signerLocked returns the active signing CA: the CA in the Secret or, during a rotation, its predecessor. s.mu must be
// held.
func (s *Authorities) signerLocked(now time.Time) (*Authority, error) {
	if len(s.bundle) == 0 {
		return nil, errNoCA
	}
	current := s.bundle[0].certificate
	switch {
	case now.After(current.NotAfter):
		return nil, fmt.Errorf("CA %q expired at %s; renew it in Secret %s/%s", current.Subject, current.NotAfter.Format(time.RFC3339), s.namespace, protocol.CAName)
	case s.bundle.firstSigns(now, s.options.Delay):
		return s.keys[fingerprint(current)], nil
	}
	if t := s.bundle.previous(); t != nil {
		if a := s.keys[fingerprint(t.certificate)]; a != nil && now.Before(a.certificate.NotAfter) {
			return a, nil
		}
	}
	return nil, &NotYetError{s.bundle[0].signsFrom(s.options.Delay)}
}

// Sign issues a certificate with the given names for the key in a PKCS#10 request. Names in the request are ignored.
func (s *Authorities) Sign(request []byte, names Names) (*protocol.Certificate, error) {
	return s.sign(request, names, certificateLifetime)
}

// SignPod issues a pod's server and client certificate. It names no node and its DNS names have their own suffixes, so
// it cannot be used to impersonate an agent or the controller.
func (s *Authorities) SignPod(request []byte, pod mtls.Identity) (*protocol.Certificate, error) {
	names := Names{URIs: []*url.URL{pod.URI()}, DNS: []string{pod.PodName(), pod.WorkloadName()}, Client: true}
	return s.sign(request, names, s.options.PodLifetime)
}

func (s *Authorities) sign(request []byte, names Names, lifetime time.Duration) (*protocol.Certificate, error) {
	key, err := parseRequest(request)
	if err != nil {
		return nil, &RequestError{err}
	}
	now := s.now()
	s.mu.RLock()
	signer, err := s.signerLocked(now)
	s.mu.RUnlock()
	if err != nil {
		return nil, err
	}
	der, err := signer.sign(key, names, now, lifetime)
	isConstrainedAgent := len(names.Addresses) > 0 && signer.hasIPConstraints()
	if err == nil && (len(names.URIs) > 0 || isConstrainedAgent) { // name constraints may exclude pods or some nodes
		err = signer.verifySigned(der, now)
	}
	if err != nil {
		return nil, err
	}
	certificate := &protocol.Certificate{Chain: encodePEM(der), Bundle: s.Bundle()}
	if isConstrainedAgent {
		// Other clients can still use the first certificate, and CheckEnvoySupport reports the cause.
		certificate.ForSidecars, _ = signer.signForSidecars(key, names.Addresses, now)
	}
	return certificate, nil
}

// RequestError indicates an invalid certificate request.
type RequestError struct{ Err error }

func (e *RequestError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *RequestError) Unwrap() error { return e.Err }

// Own returns the controller's certificate and the CAs that it trusts. The certificate is used both for serving and for
// connecting to agents. It is renewed at half of its lifetime, and whenever the signing CA changes.
func (s *Authorities) Own() (tls.Certificate, *x509.CertPool, error) {
	now := s.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	signer, err := s.signerLocked(now)
	var notYet *NotYetError
	if errors.As(err, &notYet) {
		// The old CA's key is lost. Only clients that already trust the new CA can connect.
		signer, err = s.keys[fingerprint(s.bundle[0].certificate)], nil
	}
	if err != nil {
		return tls.Certificate{}, nil, err
	}
	if s.own == nil || s.signer != signer || now.After(s.own.Leaf.NotBefore.Add(s.own.Leaf.NotAfter.Sub(s.own.Leaf.NotBefore)/2)) {
		own, err := s.signOwn(signer, now)
		if err != nil {
			return tls.Certificate{}, nil, err
		}
		s.own, s.signer = own, signer
	}
	return *s.own, s.bundle.pool(), nil
}

func (s *Authorities) signOwn(signer *Authority, now time.Time) (*tls.Certificate, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := signer.signController(key.Public(), s.namespace, nil, now)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(der)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}
