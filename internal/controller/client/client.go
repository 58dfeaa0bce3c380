// Package client is the agents' side of the controller.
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

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

const (
	// timeout bounds a request with its connection.
	timeout = 10 * time.Second
	// maxConnections bounds the connections to the controller; further requests wait.
	maxConnections = 8
	// fetchInterval is how often the CAs are read from the API server while the kubelet has not written them.
	fetchInterval = 10 * time.Second
	// maxAnswer is the longest answer that is read, in bytes.
	maxAnswer = 1 << 20
)

// Options are those of a [Client]. Either API or Address is needed.
type Options struct {
	Namespace string // of the controller and the agents
	// API finds the controller's Service, since an agent on the host's network cannot resolve its DNS name, and the
	// CA before the kubelet has written it.
	API     *kubeclient.Client
	Address string // HOST:PORT of a controller instead
	Dir     string // has the files of [protocol.AgentDir]; empty: that directory
}

// Client sends requests to the controller. It is safe for concurrent use.
type Client struct {
	options Options
	http    *http.Client
	fetched atomic.Pointer[fetched] // nil while the file of the kubelet was always there
	trusted atomic.Pointer[[]byte]  // the bundle of the last [Client.Trust]; nil before
}

// New returns a client. It makes no connection and reads no file yet.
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

// RefusedError says why the controller refuses a request that it understands: the pod's token, or what the agent may
// not ask for. To ask again with the same content is useless. Every other error may pass.
type RefusedError struct{ Reason string }

func (e *RefusedError) Error() string { return e.Reason }

// Identify returns the pod to which a token is bound. The error is a [*RefusedError] if there is none.
func (c *Client) Identify(ctx context.Context, token string) (identity protocol.PodIdentity, err error) {
	return identity, c.post(ctx, protocol.IdentifyPath, &protocol.Token{Token: token}, &identity)
}

// Certificate has the controller sign a certificate for the key of a PKCS#10 request, and for the addresses of this node.
func (c *Client) Certificate(ctx context.Context, csr []byte) (certificate protocol.Certificate, err error) {
	return certificate, c.post(ctx, protocol.CertificatePath, &protocol.CertificateRequest{CSR: csr}, &certificate)
}

// PodCertificate has the controller sign the certificate of a pod of this node. The error is a [*RefusedError] if the
// token is not that pod's.
func (c *Client) PodCertificate(ctx context.Context, request *protocol.PodCertificateRequest) (certificate protocol.Certificate, err error) {
	return certificate, c.post(ctx, protocol.PodCertificatePath, request, &certificate)
}

// Trust returns the CAs that sidecars must trust, and tells the controller which they trust so far. The client
// then trusts these CAs too, so it verifies the controller after a rotation even if the kubelet is late.
func (c *Client) Trust(ctx context.Context, bundle []byte) (trust protocol.Trust, err error) {
	if err := c.post(ctx, protocol.TrustPath, &protocol.TrustRequest{Bundle: bundle}, &trust); err != nil {
		return protocol.Trust{}, err
	}
	c.trusted.Store(&trust.Bundle)
	return trust, nil
}

// CAs returns the CAs that clients trust now: those that the kubelet last wrote, and those of the last [Client.Trust].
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
		return nil, fmt.Errorf("the controller's CA: %w", err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("the controller's CA: %s has no certificate", path)
	}
	return pool, nil
}

// fetched are CAs that were read from the API server.
type fetched struct {
	pool *x509.CertPool
	at   time.Time
}

// fetchCAs reads the ConfigMap from the API server: after the first controller has started, the kubelet needs up to two
// minutes to write the file.
func (c *Client) fetchCAs(ctx context.Context) (*x509.CertPool, error) {
	if last := c.fetched.Load(); last != nil && time.Since(last.at) < fetchInterval {
		return last.pool, nil
	}
	var configMap struct{ Data map[string]string }
	err := c.options.API.Get(ctx, "/api/v1/namespaces/"+c.options.Namespace+"/configmaps/"+protocol.CAName, &configMap)
	name := c.options.Namespace + "/" + protocol.CAName
	switch {
	case kubeclient.Code(err) == http.StatusNotFound:
		return nil, fmt.Errorf("the controller's CA: there is no ConfigMap %s, which a controller makes when it starts (controller.enabled of the chart)", name)
	case err != nil:
		return nil, fmt.Errorf("the controller's CA: ConfigMap %s: %w", name, err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM([]byte(configMap.Data[protocol.CAKey])) {
		return nil, fmt.Errorf("the controller's CA: ConfigMap %s has no certificate", name)
	}
	c.fetched.Store(&fetched{pool, time.Now()})
	return pool, nil
}

func (c *Client) post(ctx context.Context, path string, request, answer any) error {
	token, err := os.ReadFile(filepath.Join(c.options.Dir, protocol.TokenKey)) // each time: the kubelet renews it
	if err != nil {
		return fmt.Errorf("the agent's token for the controller: %w", err)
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
	req.Header["Idempotency-Key"] = nil // is not sent; the transport tries again if a connection was closed meanwhile
	resp, err := c.http.Do(req)
	if err != nil {
		var u *url.Error
		if errors.As(err, &u) {
			err = u.Err
		}
		return fmt.Errorf("controller: %w", err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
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

// dial connects to the controller, and verifies its name with the CAs of that moment.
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
		return "", fmt.Errorf("there is no Service %s: the controller is not installed (controller.enabled of the chart)", name)
	case err != nil:
		return "", fmt.Errorf("the Service %s: %w", name, err)
	case net.ParseIP(service.Spec.ClusterIP) == nil || len(service.Spec.Ports) == 0:
		return "", fmt.Errorf("the Service %s has no ClusterIP", name)
	}
	return net.JoinHostPort(service.Spec.ClusterIP, strconv.Itoa(service.Spec.Ports[0].Port)), nil
}
