// Package client is the agent's client for the controller.
package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/host/statedir"
)

const (
	// timeout bounds a request, including connection setup.
	timeout = 10 * time.Second
	// maxConnections bounds the connections to the controller; further requests wait.
	maxConnections = 8
	// fetchInterval is the interval for reading the CA bundle from the API server until the kubelet has mounted it.
	fetchInterval = 10 * time.Second
	// maxResponse is the maximum response size in bytes.
	maxResponse = 1 << 20
)

// Options configures a [Client]. Either API or Address is required.
type Options struct {
	Namespace string // namespace of the controller and the agents
	// API is used to look up the controller's Service, because an agent on the host network cannot resolve cluster DNS
	// names. It also reads the CA bundle until the kubelet has mounted it.
	API     *kubeclient.Client
	Address string // HOST:PORT of the controller; overrides the lookup
	Dir     string // directory with the token and the CA bundle; defaults to [protocol.AgentDir]
}

// Client sends requests to the controller. It is safe for concurrent use.
type Client struct {
	options Options
	http    *http.Client
	fetched atomic.Pointer[fetched] // nil unless the mounted CA file was missing
	trusted atomic.Pointer[[]byte]  // bundle from the last [Client.Trust], or nil
}

// New returns a client. It does not connect or read any file.
func New(o Options) *Client {
	o.Dir = cmp.Or(o.Dir, protocol.AgentDir)
	c := &Client{options: o}
	c.http = &http.Client{Timeout: timeout, Transport: &http.Transport{
		DialTLSContext: c.dial, MaxConnsPerHost: maxConnections, MaxIdleConnsPerHost: maxConnections, IdleConnTimeout: time.Minute,
	}}
	return c
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// RefusedError is a permanent rejection by the controller: the pod's token is invalid, or the agent is not authorized.
// Retrying the same request will not help. All other errors may be transient.
type RefusedError struct{ Reason string }

func (e *RefusedError) Error() string { return e.Reason }

// Identify returns the pod to which a token is bound. The error is a [*RefusedError] if there is none.
func (c *Client) Identify(ctx context.Context, token string) (identity protocol.PodIdentity, err error) {
	return identity, c.post(ctx, protocol.IdentifyPath, &protocol.Token{Token: token}, &identity)
}

// Certificate requests a certificate for this node's addresses and the key in a PKCS#10 request.
func (c *Client) Certificate(ctx context.Context, csr []byte) (certificate protocol.Certificate, err error) {
	return certificate, c.post(ctx, protocol.CertificatePath, &protocol.CertificateRequest{CSR: csr}, &certificate)
}

// PodCertificate requests the certificate of a pod on this node. The error is a [*RefusedError] if the token does not
// belong to that pod.
func (c *Client) PodCertificate(ctx context.Context, request *protocol.PodCertificateRequest) (certificate protocol.Certificate, err error) {
	return certificate, c.post(ctx, protocol.PodCertificatePath, request, &certificate)
}

// Trust reports the bundle that sidecars currently trust, and returns the bundle that they should trust. The client
// then trusts that bundle too, so that it can verify the controller after a CA rotation even if the kubelet is late.
func (c *Client) Trust(ctx context.Context, bundle []byte) (trust protocol.Trust, err error) {
	if err := c.post(ctx, protocol.TrustPath, &protocol.TrustRequest{Bundle: bundle}, &trust); err != nil {
		return protocol.Trust{}, err
	}
	c.trusted.Store(&trust.Bundle)
	return trust, nil
}

// CAs returns the currently trusted CAs: the mounted bundle plus the bundle from the last [Client.Trust].
func (c *Client) CAs() (*x509.CertPool, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return c.readCAs(ctx)
}

func (c *Client) readCAs(ctx context.Context) (*x509.CertPool, error) {
	pool, err := c.readConfigMap(ctx)
	if trusted := c.trusted.Load(); err == nil && trusted != nil {
		pool = pool.Clone()
		pool.AppendCertsFromPEM(*trusted)
	}
	return pool, err
}

func (c *Client) readConfigMap(ctx context.Context) (*x509.CertPool, error) {
	path := filepath.Join(c.options.Dir, protocol.CAKey)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && c.options.API != nil {
		return c.fetchCAs(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to load the controller's CA: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("failed to load the controller's CA: %s contains no certificate", path)
	}
	return pool, nil
}

// fetched is a CA bundle that was read from the API server.
type fetched struct {
	pool *x509.CertPool
	at   time.Time
}

// fetchCAs reads the CA ConfigMap from the API server. After the first controller starts, the kubelet can take two
// minutes to mount it.
func (c *Client) fetchCAs(ctx context.Context) (*x509.CertPool, error) {
	if last := c.fetched.Load(); last != nil && time.Since(last.at) < fetchInterval {
		return last.pool, nil
	}
	var configMap struct{ Data map[string]string }
	err := c.options.API.Get(ctx, "/api/v1/namespaces/"+c.options.Namespace+"/configmaps/"+protocol.CAName, &configMap)
	name := c.options.Namespace + "/" + protocol.CAName
	switch {
	case kubeclient.Code(err) == http.StatusNotFound:
		return nil, fmt.Errorf("failed to load the controller's CA: ConfigMap %s not found; the controller creates it on startup (Helm value controller.enabled)", name)
	case err != nil:
		return nil, fmt.Errorf("failed to load the controller's CA: ConfigMap %s: %w", name, err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM([]byte(configMap.Data[protocol.CAKey])) {
		return nil, fmt.Errorf("failed to load the controller's CA: ConfigMap %s contains no certificate", name)
	}
	c.fetched.Store(&fetched{pool, time.Now()})
	return pool, nil
}

func (c *Client) post(ctx context.Context, path string, request, answer any) error {
	token, err := os.ReadFile(filepath.Join(c.options.Dir, protocol.TokenKey)) // read on every request, because the kubelet rotates it
	if err != nil {
		return fmt.Errorf("failed to read the agent's token for the controller: %w", err)
	}
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+protocol.ServerName(c.options.Namespace)+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	req.Header.Set("Content-Type", "application/json")
	req.Header["Idempotency-Key"] = nil // not sent, but lets the transport retry on a connection that was closed
	resp, err := c.http.Do(req)
	if err != nil {
		var u *url.Error
		if errors.As(err, &u) {
			err = u.Err
		}
		return fmt.Errorf("controller: %w", err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponse))
	if err != nil {
		return fmt.Errorf("controller: %w", err)
	}
	reason := strings.TrimSpace(string(text))
	switch resp.StatusCode {
	case http.StatusOK:
		return json.Unmarshal(text, answer)
	case http.StatusBadRequest, http.StatusForbidden, http.StatusUnprocessableEntity:
		return &RefusedError{reason}
	}
	return fmt.Errorf("controller: %s: %s", resp.Status, reason)
}

// dial connects to the controller, and verifies its name against the current CAs.
func (c *Client) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	roots, err := c.readCAs(ctx)
	if err != nil {
		return nil, err
	}
	address, err := c.address(ctx)
	if err != nil {
		return nil, err
	}
	d := &tls.Dialer{Config: &tls.Config{RootCAs: roots, ServerName: protocol.ServerName(c.options.Namespace), MinVersion: tls.VersionTLS13}}
	return d.DialContext(ctx, network, address)
}

func (c *Client) address(ctx context.Context) (string, error) {
	if c.options.Address != "" {
		return c.options.Address, nil
	}
	var service struct {
		Spec struct {
			ClusterIP string
			Ports     []struct{ Port int }
		}
	}
	name := c.options.Namespace + "/" + protocol.ControllerName
	err := c.options.API.Get(ctx, "/api/v1/namespaces/"+c.options.Namespace+"/services/"+protocol.ControllerName, &service)
	switch {
	case kubeclient.Code(err) == http.StatusNotFound:
		return "", fmt.Errorf("the controller is not installed: Service %s not found (Helm value controller.enabled)", name)
	case err != nil:
		return "", fmt.Errorf("failed to get Service %s: %w", name, err)
	case net.ParseIP(service.Spec.ClusterIP) == nil || len(service.Spec.Ports) == 0:
		return "", fmt.Errorf("the Service %s has no ClusterIP", name)
	}
	return net.JoinHostPort(service.Spec.ClusterIP, strconv.Itoa(service.Spec.Ports[0].Port)), nil
}

// KeepIn loads the stored certificate from the state directory, and persists each new certificate and key there. An
// agent can then restart while the controller is down. Call KeepIn before [Certificate.Run].
func (c *Certificate) KeepIn(dir string) {
	c.file = statedir.New(dir, statedir.ClientCertificate, decodeCertificate, c.log)
	stored, err := c.file.Load()
	if stored != nil && time.Now().After(stored.Leaf.NotAfter) {
		err = fmt.Errorf("certificate expired at %s", stored.Leaf.NotAfter.UTC().Format(time.RFC3339))
	}
	if err != nil {
		c.log.Warn("cannot use the stored certificate; will request a new one from the controller",
			"file", filepath.Join(dir, string(statedir.ClientCertificate)), "error", err)
		return
	}
	c.current.Store(stored)
}

// store writes the certificate to disk. A failure matters only after the agent restarts.
func (c *Certificate) store(certificate *keyPair) {
	data, err := encodeCertificate(certificate)
	if err == nil {
		err = c.file.Write(data)
	}
	if err != nil {
		c.log.Warn("failed to store the certificate; the agent will need the controller after a restart", "error", err)
	}
}
