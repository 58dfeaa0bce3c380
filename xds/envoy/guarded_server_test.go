package envoy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
)

// callers have names with common prefixes and suffixes.
var callers = []mtls.Identity{
	{Namespace: "shop", ServiceAccount: "web", Workload: "web", UID: "1"},
	{Namespace: "shop", ServiceAccount: "web-2", Workload: "web.shop", UID: "2"},
	{Namespace: "shop-2", ServiceAccount: "web", Workload: "web", UID: "3"},
	{Namespace: "web", ServiceAccount: "shop", Workload: "a.web", UID: "4"},
}

// guardedServer is an application behind a real Envoy with the inbound listener. The authority of a call is the index
// of its rules.
type guardedServer struct {
	*rig.Envoy
	address     string
	lacksModule bool
	// ports has the application's gRPC port, its other port that accepts tunnels, and a port that it does not declare.
	ports    []uint16
	accepted atomic.Int64 // connections to the application
	configs  map[mtls.Identity]*tls.Config
	clients  map[authz.Call]*http.Transport // by caller and port
}

// guard is the authorization setup of a pod.
type guard struct {
	rules      authz.Rules
	permissive bool
	limits     []nodecache.RateLimit
}

// tunnel returns a tunnel to one of s.ports.
func (s *guardedServer) tunnel(g guard, caller mtls.Identity, port uint16) authz.Call {
	return authz.Call{Caller: caller, Port: port, Tunnel: true, GRPCPort: port == s.ports[0], Permissive: g.permissive}
}

// tunnels returns the tunnels that the pod accepts.
func (s *guardedServer) tunnels(g guard) []authz.Call {
	return []authz.Call{s.tunnel(g, mtls.Identity{}, s.ports[0]), s.tunnel(g, mtls.Identity{}, s.ports[1])}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func selfSigned(t *testing.T, id mtls.Identity) *tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader)
	check(t, err)
	c := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), URIs: []*url.URL{id.URI()}, DNSNames: []string{id.PodName(), id.WorkloadName()}}
	c.Subject.CommonName = id.UID
	der, err := x509.CreateCertificate(cryptorand.Reader, c, c, key.Public(), key)
	check(t, err)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func answer(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("caller", r.Header.Get("x-forwarded-client-cert"))
	switch {
	case strings.HasSuffix(r.URL.Path, "/Watch"):
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	case r.URL.Path == "/chat":
		w.Header().Set("Connection", "upgrade")
		w.Header().Set("Upgrade", "websocket")
		w.WriteHeader(http.StatusSwitchingProtocols)
	case strings.Contains(r.URL.Path, "/Invented"):
		w.Header().Set("grpc-status", "12")
	case r.Header.Get("content-type") != "":
		w.Header().Set("grpc-status", "0")
	}
}

// newGuardedServer starts the application.
func newGuardedServer(t *testing.T) *guardedServer {
	s := &guardedServer{configs: map[mtls.Identity]*tls.Config{}, clients: map[authz.Call]*http.Transport{}}
	for range 3 {
		app := httptest.NewUnstartedServer(http.HandlerFunc(answer))
		app.Config.Protocols = &http.Protocols{}
		app.Config.Protocols.SetHTTP1(true)
		app.Config.Protocols.SetUnencryptedHTTP2(true)
		app.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			if state == http.StateNew {
				s.accepted.Add(1)
			}
		}
		app.Start()
		t.Cleanup(app.Close)
		s.ports = append(s.ports, uint16(app.Listener.Addr().(*net.TCPAddr).Port))
	}
	return s
}

// start starts the sidecar.
func (s *guardedServer) start(t *testing.T, all ...guard) {
	port := rig.FreePort(t)
	s.address = fmt.Sprint("127.0.0.1:", port)
	own, roots := selfSigned(t, mtls.Identity{Namespace: "shop", ServiceAccount: "cart", Workload: "cart", UID: "0"}), x509.NewCertPool()
	encode := func(c *tls.Certificate) []byte {
		return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Certificate[0]})
	}
	roots.AppendCertsFromPEM(encode(own))
	var trusted []byte
	for _, id := range callers {
		c := selfSigned(t, id)
		trusted = append(trusted, encode(c)...)
		s.configs[id] = &tls.Config{Certificates: []tls.Certificate{*c}, RootCAs: roots}
	}

	table := &routev3.RouteConfiguration{}
	for i, g := range all {
		routes := InboundTable(g.rules, s.tunnels(g))
		SetRateLimits(routes, g.limits)
		host := routes.VirtualHosts[0]
		host.Name, host.Domains = fmt.Sprint(i), []string{fmt.Sprint(i, ":1")}
		host.ResponseHeadersToAdd = []*corev3.HeaderValueOption{{Header: &corev3.HeaderValue{Key: "shadow", Value: "%DYNAMIC_METADATA(" + rbacFilter + ":shadow_engine_result)%"}}}
		table.VirtualHosts = append(table.VirtualHosts, host)
	}
	l, m := InboundListener(false, ListenerOptions{}), inboundManager()
	m.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: table}
	m.AccessLogOptions.AccessLogFlushInterval = duration(time.Second)
	l.Address = tcpAddress("127.0.0.1", uint16(port))
	chain := l.FilterChains[0]
	chain.Filters[len(chain.Filters)-1].ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: pack(m)}
	file := func(path string) *corev3.DataSource {
		return &corev3.DataSource{Specifier: &corev3.DataSource_Filename{Filename: path}}
	}
	certificate, key := rig.WriteKeyPair(t, own)
	chain.TransportSocket = tlsSocket(&tlsv3.DownstreamTlsContext{CommonTlsContext: &tlsv3.CommonTlsContext{
		AlpnProtocols:   []string{"h2", "http/1.1"},
		TlsCertificates: []*tlsv3.TlsCertificate{{CertificateChain: file(certificate), PrivateKey: file(key)}},
		ValidationContextType: &tlsv3.CommonTlsContext_ValidationContext{ValidationContext: &tlsv3.CertificateValidationContext{
			TrustedCa: &corev3.DataSource{Specifier: &corev3.DataSource_InlineBytes{InlineBytes: trusted}},
		}},
	}})
	s.inlineTunnelRules(l, all)
	config := inboundBootstrap(l)
	s.applyModule(t, config.GetStaticResources())
	text, err := protojson.Marshal(config)
	check(t, err)
	s.Envoy = rig.StartEnvoy(t, string(text), rig.EnvoyOptions{})
	s.WaitReady(t, time.Minute)
}

// tlsConfig returns the configuration for connections from the call's caller to its port.
func (s *guardedServer) tlsConfig(c authz.Call) *tls.Config {
	config := s.configs[c.Caller].Clone()
	config.ServerName = mtls.ServerName("0", c.Port)
	return config
}

// send returns once the response headers arrive.
func (s *guardedServer) send(t *testing.T, rules int, c authz.Call, header http.Header) *http.Response {
	t.Helper()
	r := &http.Request{Method: c.Method, Host: fmt.Sprint(rules, ":1"), URL: &url.URL{Scheme: "https", Host: s.address, Opaque: c.Path}, Header: header}
	if c.IsGRPC {
		r.Method, r.Header = http.MethodPost, http.Header{"Content-Type": {"application/grpc+proto"}}
	}
	if c.Tunnel {
		body, w := io.Pipe()
		t.Cleanup(func() { w.Close() })
		r.Method, r.URL.Opaque, r.Body = http.MethodConnect, "", body
	}
	key := authz.Call{Caller: c.Caller, Port: c.Port}
	if s.clients[key] == nil {
		s.clients[key] = &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: s.tlsConfig(c)}
	}
	response, err := s.clients[key].RoundTrip(r.WithContext(t.Context()))
	check(t, err)
	return response
}

func (s *guardedServer) call(t *testing.T, rules int, c authz.Call, header http.Header) (result authz.Result, message string) {
	t.Helper()
	r := s.send(t, rules, c, header)
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	check(t, err)
	_, malformed := url.ParseRequestURI(c.Path) // the application rejects such a request before its handler runs
	switch {
	case c.IsGRPC && r.Header.Get("grpc-status") == "7":
		message, err = url.PathUnescape(r.Header.Get("grpc-message"))
		check(t, err)
		return authz.Refused, message
	case !c.IsGRPC && r.StatusCode == http.StatusForbidden && r.ProtoMajor == 2:
		if len(body) > 0 {
			t.Errorf("a denial over HTTP/2 has the body %q", body)
		}
		return authz.Refused, r.Header.Get(errorHeader)
	case !c.IsGRPC && r.StatusCode == http.StatusForbidden:
		return authz.Refused, string(body)
	case malformed == nil && !strings.HasSuffix(r.Header.Get("caller"), ";URI="+c.Caller.URI().String()):
		t.Fatalf("%+v: %s %v %s", c, r.Status, r.Header, body)
	case r.Header.Get("shadow") == "denied":
		return authz.ShadowRefused, ""
	}
	return authz.Allowed, ""
}

// The guards of startWithoutRules.
const open, shadow, closed = 0, 1, 2

func startWithoutRules(t *testing.T) *guardedServer {
	s := newGuardedServer(t)
	s.start(t, guard{},
		guard{rules: authz.Rules{authz.New("shop", "p", authz.ModeShadow)}},
		guard{rules: authz.Rules{authz.New("shop", "p", authz.ModeEnforce)}})
	return s
}
