package view

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// maxResponseSize is the maximum size of an agent's response, in bytes.
const maxResponseSize = 64 << 20

// maxIdleConnections bounds the memory that a query of all agents leaves in use.
const maxIdleConnections = 512

// Credentials returns the controller's certificate and the CAs that verify agents. It is called for each new
// connection.
type Credentials func() (tls.Certificate, *x509.CertPool, error)

// Agents queries the agents over TLS, on [protocol.AgentPort] of their nodes. It implements [agents.Client].
type Agents struct {
	api       *kubeclient.Client
	namespace string
	http      http.Client
}

var _ agents.Client = (*Agents)(nil)

// NewAgents returns a client for the agents whose pods are in the namespace.
func NewAgents(api *kubeclient.Client, namespace string, credentials Credentials) *Agents {
	return &Agents{api: api, namespace: namespace, http: http.Client{Transport: &http.Transport{
		DialTLSContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			cert, roots, err := credentials()
			if err != nil {
				return nil, fmt.Errorf("failed to get the controller's certificate: %w", err)
			}
			// The dialer verifies the certificate for the address that it dials.
			d := tls.Dialer{Config: &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{cert}, RootCAs: roots}}
			return d.DialContext(ctx, network, address)
		},
		MaxIdleConns: maxIdleConnections, MaxIdleConnsPerHost: 1, IdleConnTimeout: time.Minute,
	}}}
}

// Close closes idle connections.
func (c *Agents) Close() { c.http.CloseIdleConnections() }

// Agents implements [agents.Client].
func (c *Agents) Agents(ctx context.Context) ([]agents.Agent, error) {
	var all []agents.Agent
	err := c.api.EachAgentPod(ctx, c.namespace, func(pod *corev1.Pod) {
		a, owner := agents.NewAgent(pod), metav1.GetControllerOf(pod)
		if !a.Address.IsValid() {
			a.Down = cmp.Or(a.Down, "pod "+a.Pod+" has no address")
		}
		if owner != nil && owner.Kind == "DaemonSet" {
			all = append(all, a)
		}
	})
	if err != nil {
		return nil, fmt.Errorf("failed to list agents: %w", err)
	}
	return agents.OnePerNode(all), nil
}

// Get implements [agents.Client].
func (c *Agents) Get(ctx context.Context, a agents.Agent, path string, query url.Values) ([]byte, error) {
	u := url.URL{Scheme: "https", Host: net.JoinHostPort(a.Address.String(), strconv.Itoa(protocol.AgentPort)), Path: path, RawQuery: query.Encode()}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		var u *url.Error
		if errors.As(err, &u) {
			err = u.Err
		}
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize+1))
	switch {
	case err != nil:
		return nil, err
	case len(body) > maxResponseSize:
		return nil, fmt.Errorf("the response to %s exceeds %d MiB", path, maxResponseSize>>20)
	case resp.StatusCode != http.StatusOK:
		return nil, &agents.RefusedError{Text: strings.TrimSpace(string(body))}
	}
	return body, nil
}
