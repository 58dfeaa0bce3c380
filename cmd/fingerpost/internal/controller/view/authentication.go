package view

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

const (
	// proxyConfigPath is the ConfigMap in which the API server publishes its front-proxy configuration.
	proxyConfigPath = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication"
	// maxProxyConfigAge is how long the configuration is cached. If it rejects a certificate, minProxyConfigAge applies
	// instead, because the CA may have been rotated.
	maxProxyConfigAge = time.Minute
	minProxyConfigAge = 5 * time.Second
)

// user is the requesting user, as authenticated by the API server.
type user struct {
	name, uid string
	groups    []string
	extra     map[string][]string
}

// frontProxy authenticates the API server's proxy and extracts the user that it acts for. It is safe for concurrent
// use.
type frontProxy struct {
	api *kubeclient.Client

	// mu protects config.
	mu     sync.Mutex
	config *proxyConfig
}

// proxyConfig describes how to verify the API server's proxy and which headers identify the user. It is immutable.
type proxyConfig struct {
	read         time.Time
	roots        *x509.CertPool
	allowedNames []string // common names; empty allows every certificate from the CA
	// For userHeaders and uidHeaders, the first header present wins. All group and extra headers are used.
	userHeaders, uidHeaders, groupHeaders, extraPrefixes []string
}

func newFrontProxy(api *kubeclient.Client) *frontProxy { return &frontProxy{api: api} }

// authenticate returns the user of a request that the API server forwards.
func (p *frontProxy) authenticate(r *http.Request) (*user, error) {
	refuse := func(why string) error {
		advice := "; send the request through the API server: " + shell.Command("kubectl get --raw %s", r.URL.Path)
		return &statusError{http.StatusUnauthorized, metav1.StatusReasonUnauthorized, why + advice}
	}
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil, refuse("only the API server may use this endpoint, and no front-proxy certificate was presented")
	}
	config, err := p.load(r.Context(), maxProxyConfigAge)
	if err == nil && config.verify(r.TLS.PeerCertificates) != nil {
		config, err = p.load(r.Context(), minProxyConfigAge)
	}
	if err != nil {
		return nil, &statusError{http.StatusServiceUnavailable, metav1.StatusReasonServiceUnavailable, fmt.Sprintf("failed to load the API server's authentication configuration: %v", err)}
	}
	if err := config.verify(r.TLS.PeerCertificates); err != nil {
		return nil, refuse(fmt.Sprintf("only the API server may use this endpoint, and the client certificate is not its front-proxy certificate: %v", err))
	}
	u := config.user(r.Header)
	if u.name == "" {
		return nil, refuse("the request does not specify a user")
	}
	return u, nil
}

// load returns the configuration, reloading it if it is older than maxAge. If the request fails, it returns the cached
// one.
func (p *frontProxy) load(ctx context.Context, maxAge time.Duration) (*proxyConfig, error) {
	p.mu.Lock()
	old := p.config
	p.mu.Unlock()
	if old != nil && time.Since(old.read) < maxAge {
		return old, nil
	}
	var m corev1.ConfigMap
	if err := p.api.Get(ctx, proxyConfigPath, &m); err != nil {
		if old != nil {
			return old, nil
		}
		return nil, err
	}
	config, err := newProxyConfig(m.Data)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	p.config = config
	p.mu.Unlock()
	return config, nil
}

func newProxyConfig(data map[string]string) (*proxyConfig, error) {
	c := &proxyConfig{read: time.Now(), roots: x509.NewCertPool()}
	if !c.roots.AppendCertsFromPEM([]byte(data["requestheader-client-ca-file"])) {
		return nil, errors.New("the API server has no front-proxy CA (--requestheader-client-ca-file), so it cannot forward requests")
	}
	for key, into := range map[string]*[]string{
		"requestheader-allowed-names": &c.allowedNames, "requestheader-username-headers": &c.userHeaders, "requestheader-uid-headers": &c.uidHeaders,
		"requestheader-group-headers": &c.groupHeaders, "requestheader-extra-headers-prefix": &c.extraPrefixes,
	} {
		if text := data[key]; text != "" {
			if err := json.Unmarshal([]byte(text), into); err != nil {
				return nil, fmt.Errorf("invalid %s in ConfigMap extension-apiserver-authentication: %w", key, err)
			}
		}
	}
	return c, nil
}

// verify returns an error unless the certificate chain belongs to the API server's proxy.
func (c *proxyConfig) verify(chain []*x509.Certificate) error {
	intermediates := x509.NewCertPool()
	for _, cert := range chain[1:] {
		intermediates.AddCert(cert)
	}
	if _, err := chain[0].Verify(x509.VerifyOptions{Roots: c.roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}); err != nil {
		return err
	}
	if name := chain[0].Subject.CommonName; len(c.allowedNames) > 0 && !slices.Contains(c.allowedNames, name) {
		return fmt.Errorf("common name %q is not allowed", name)
	}
	return nil
}

// user extracts the user from the request headers.
func (c *proxyConfig) user(h http.Header) *user {
	first := func(names []string) string {
		for _, name := range names {
			if value := h.Get(name); value != "" {
				return value
			}
		}
		return ""
	}
	u := &user{name: first(c.userHeaders), uid: first(c.uidHeaders), extra: map[string][]string{}}
	for _, name := range c.groupHeaders {
		u.groups = append(u.groups, h.Values(name)...)
	}
	for _, prefix := range c.extraPrefixes {
		for name, values := range h {
			if len(name) < len(prefix) || !strings.EqualFold(name[:len(prefix)], prefix) {
				continue
			}
			key := strings.ToLower(name[len(prefix):])
			if decoded, err := url.PathUnescape(key); err == nil {
				key = decoded
			}
			u.extra[key] = append(u.extra[key], values...)
		}
	}
	return u
}
