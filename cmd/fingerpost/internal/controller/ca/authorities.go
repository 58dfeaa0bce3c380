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
	"slices"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

const (
	// madeAnnotation is on a Secret that a controller made, with the fingerprint of its CA. A controller renews
	// no other CA: cert-manager may take the Secret over and keep the annotation.
	madeAnnotation = "fingerpost.dev/made-ca"
	// maxConflicts is how often Sync starts again, since another controller has written meanwhile.
	maxConflicts = 8
)

// NotYetError says that no CA can sign now, since the one in the Secret is new.
type NotYetError struct{ From time.Time }

func (e *NotYetError) Error() string {
	return fmt.Sprintf("the CA was replaced, and clients must know the new one first: it signs from %s on, once all agents have it", e.From.UTC().Format(time.RFC3339))
}

// The defaults of [Options].
const (
	DefaultPodLifetime  = 24 * time.Hour
	DefaultDelay        = 5 * time.Minute // a kubelet needs up to two minutes to update the files of its pods
	DefaultAgentTimeout = time.Hour
)

// Options configure [Authorities]. A duration of zero is its default.
type Options struct {
	AgentAccount string        // the pods with this service account are the agents
	PodLifetime  time.Duration // of the certificates of pods
	Delay        time.Duration // how long a new CA waits for kubelets after it was published
	AgentTimeout time.Duration // how much longer it waits for agents that do not confirm it
}

// Authorities has the CAs of one controller. It is safe for concurrent use.
type Authorities struct {
	api       *kubeclient.Client
	namespace string
	log       *slog.Logger
	options   Options
	now       func() time.Time

	// mu protects the fields below.
	mu        sync.RWMutex
	bundle    bundle                // as last published
	keys      map[string]*Authority // by fingerprint: those in the bundle whose keys this process has seen
	own       *tls.Certificate      // the controller's
	signer    *Authority            // of own
	confirmed map[string]string     // by agentKey: the fingerprint of the pending CA that the agent has
	awaited   []string              // the nodes for which the pending CA waits
}

// New returns Authorities without a CA. Call [Authorities.Sync] to read or make one.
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

// ConfigMap is a ConfigMap with the certificates of the CAs.
type ConfigMap struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`
	Data              map[string]string `json:"data"`
}

// NewConfigMap returns the ConfigMap of a namespace.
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

// Sync reads the CA from the Secret, and publishes it in the ConfigMap of the controller's namespace. It makes a CA
// if there is no Secret. If the Secret has no valid CA, those that it had stay.
func (s *Authorities) Sync(ctx context.Context) error {
	for range maxConflicts {
		again, err := s.trySync(ctx)
		if err != nil || !again {
			return err
		}
	}
	return errors.New("other controllers change the CA all the time")
}

// trySync reads the ConfigMap first. So a controller that has read an old Secret cannot overwrite what another one
// published for the new Secret: the API server refuses the old version of the ConfigMap.
func (s *Authorities) trySync(ctx context.Context) (again bool, err error) {
	configMaps := "/api/v1/namespaces/" + s.namespace + "/configmaps"
	published := &ConfigMap{}
	err = s.api.Get(ctx, configMaps+"/"+protocol.CAName, published)
	missing := kubeclient.Code(err) == http.StatusNotFound
	if err != nil && !missing {
		return false, fmt.Errorf("ConfigMap %s/%s: %w", s.namespace, protocol.CAName, err)
	}
	now := s.now()
	authority, again, err := s.readSecret(ctx, now)
	if err != nil || again {
		return again, err
	}
	old := parseBundle(published.Data[protocol.CAKey], published.Annotations)
	if len(old) == 0 { // the ConfigMap is new, or was emptied by hand
		old = s.lastBundle()
	}
	next := old.with(authority.certificate, now)
	lacking, err := s.advance(ctx, next, now)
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
		return false, s.apply(ctx, next, authority, lacking)
	}
	published.Data = data
	err = s.api.Send(ctx, method, path, nil, published, nil)
	switch kubeclient.Code(err) {
	case http.StatusConflict, http.StatusNotFound:
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("ConfigMap %s/%s: %w", s.namespace, protocol.CAName, err)
	}
	if !hasCAs {
		s.log.Info("CA published", "subject", authority.certificate.Subject.String(), "expires", authority.certificate.NotAfter,
			"signs-in", max(0, next[0].signsFrom(s.options.Delay).Sub(now)).Round(time.Second), "trusted", len(next))
	}
	return false, s.apply(ctx, next, authority, lacking)
}

// isCurrent reports whether a ConfigMap has the same CAs, and every key. What another version of the controller writes
// into the other keys stays, or both would write for as long as an upgrade takes.
func isCurrent(published, data map[string]string) bool {
	for key := range data {
		if _, ok := published[key]; !ok {
			return false
		}
	}
	return published[protocol.CAKey] == data[protocol.CAKey]
}

// readSecret returns the CA in the Secret. It makes one if the Secret is missing, or if a controller made it and it
// will soon expire, and then has the caller start again.
func (s *Authorities) readSecret(ctx context.Context, now time.Time) (_ *Authority, again bool, err error) {
	secrets := "/api/v1/namespaces/" + s.namespace + "/secrets"
	found := &secret{}
	err = s.api.Get(ctx, secrets+"/"+protocol.CAName, found)
	if kubeclient.Code(err) == http.StatusNotFound {
		return nil, true, s.makeAuthority(ctx, http.MethodPost, secrets, newSecret(s.namespace, protocol.CAName), now)
	}
	if err != nil {
		return nil, false, fmt.Errorf("the Secret %s/%s: %w", s.namespace, protocol.CAName, err)
	}
	certificates := decodePEM(found.Data["tls.crt"])
	if len(certificates) > 0 && found.Annotations[madeAnnotation] == fingerprint(certificates[0]) && now.After(certificates[0].NotAfter.Add(-renewBefore)) {
		return nil, true, s.makeAuthority(ctx, http.MethodPut, secrets+"/"+protocol.CAName, found, now)
	}
	authority, err := parse(found.Data["tls.crt"], found.Data["tls.key"], now)
	if err != nil {
		return nil, false, fmt.Errorf("the Secret %s/%s has no usable CA: %w; correct the Secret, or delete it to get a new CA", s.namespace, protocol.CAName, err)
	}
	return authority, false, nil
}

// makeAuthority writes a new CA into the Secret. Another controller may be faster, which is no error.
func (s *Authorities) makeAuthority(ctx context.Context, method, path string, into *secret, now time.Time) error {
	certificate, key, err := generate(now)
	if err != nil {
		return err
	}
	into.Data = map[string][]byte{"tls.crt": certificate, "tls.key": key}
	if into.Annotations == nil {
		into.Annotations = map[string]string{}
	}
	into.Annotations[madeAnnotation] = fingerprint(decodePEM(certificate)[0])
	err = s.api.Send(ctx, method, path, nil, into, nil)
	switch kubeclient.Code(err) {
	case http.StatusConflict, http.StatusNotFound:
		return nil
	}
	if err != nil {
		return fmt.Errorf("the Secret %s/%s cannot be written: %w", s.namespace, protocol.CAName, err)
	}
	s.log.Info("CA made, in a Secret", "name", s.namespace+"/"+protocol.CAName)
	return nil
}

func (s *Authorities) lastBundle() bundle {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.bundle
}

// apply takes a published bundle up, even if it returns an error.
func (s *Authorities) apply(ctx context.Context, next bundle, current *Authority, lacking []string) error {
	stored, err := s.syncSigningCopy(ctx, next, current, s.now())
	s.logRotation(next, lacking)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bundle, s.awaited = next, lacking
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

// Trust returns what agents must know for their sidecars.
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
var errNoCA = errors.New("the controller has no CA yet; its log says why")

// signerLocked returns the CA that signs now: the one in the Secret, or while that is new, the last one before it.
// s.mu must be held.
func (s *Authorities) signerLocked(now time.Time) (*Authority, error) {
	if len(s.bundle) == 0 {
		return nil, errNoCA
	}
	current := s.bundle[0].certificate
	switch {
	case now.After(current.NotAfter):
		return nil, fmt.Errorf("the CA %q has expired at %s: renew it in Secret %s/%s", current.Subject, current.NotAfter.Format(time.RFC3339), s.namespace, protocol.CAName)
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

// Sign signs a certificate for the key of a PKCS#10 request. The names are those of the caller, never of the request.
func (s *Authorities) Sign(request []byte, names Names) (*protocol.Certificate, error) {
	return s.sign(request, names, certificateLifetime)
}

// SignPod signs the certificate of a pod, as server and as client. It has no address and its DNS names end in
// .fingerpost, so it passes neither as an agent's nor as the controller's.
func (s *Authorities) SignPod(request []byte, pod mtls.Identity) (*protocol.Certificate, error) {
	return s.sign(request, Names{URI: pod.URI(), DNS: []string{pod.PodName(), pod.WorkloadName()}, Client: true}, s.options.PodLifetime)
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
	if err == nil && names.URI != nil { // a CA whose constraints forbid the names of pods is still good for agents
		err = signer.verifySigned(der, now)
	}
	if err != nil {
		return nil, err
	}
	return &protocol.Certificate{Chain: encodePEM(der), Bundle: s.Bundle()}, nil
}

// RequestError says what is wrong with a certificate request.
type RequestError struct{ Err error }

func (e *RequestError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *RequestError) Unwrap() error { return e.Err }

// Own returns the controller's own certificate, for its server and as a client of agents, with the CAs that it trusts.
// It is renewed at half of its life, and when another CA signs.
func (s *Authorities) Own() (tls.Certificate, *x509.CertPool, error) {
	now := s.now()
	s.mu.Lock()
	defer s.mu.Unlock()
	signer, err := s.signerLocked(now)
	var notYet *NotYetError
	if errors.As(err, &notYet) {
		// The key of the old CA is lost. Only clients that know the new CA can connect.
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
	der, err := signer.sign(key.Public(), Names{DNS: []string{protocol.ServerName(s.namespace), protocol.ControllerName}, Client: true}, now, certificateLifetime)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(der)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}, err
}
