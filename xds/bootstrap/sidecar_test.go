package bootstrap_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/bootstrap"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

// sidecar is an Envoy statically configured with the agent's resources, plus the unknown.sock server and backends.
type sidecar struct {
	t        *testing.T
	dir      string
	cache    *nodecache.Directory
	compiler *resources.Compiler
	port     uint16
	out      rig.Output
}

func newSidecar(t *testing.T, o resources.Options) *sidecar {
	t.Helper()
	w := &sidecar{t: t, dir: t.TempDir(), cache: nodecache.New(nodecache.Options{}), port: uint16(rig.FreePort(t))}
	o.EgressPort = w.port
	var err error
	if w.compiler, err = resources.New(o); err != nil {
		t.Fatal(err)
	}
	return w
}

// backend starts a server that handles every method until the test ends.
func (w *sidecar) backend(addr string, handle grpc.StreamHandler) netip.AddrPort {
	w.t.Helper()
	l, err := net.Listen("tcp", addr+":0")
	if err != nil {
		w.t.Fatal(err)
	}
	s := grpc.NewServer(grpc.UnknownServiceHandler(handle))
	done := make(chan struct{})
	go func() { _ = s.Serve(l); close(done) }()
	w.t.Cleanup(func() { s.Stop(); <-done })
	return l.Addr().(*net.TCPAddr).AddrPort()
}

func answering(name string) grpc.StreamHandler {
	return func(_ any, s grpc.ServerStream) error {
		var in emptypb.Empty
		if err := s.RecvMsg(&in); err != nil {
			return err
		}
		return s.SendMsg(wrapperspb.String(name))
	}
}

// pod adds a pod that declares the services.
func (w *sidecar) pod(workload string, at netip.AddrPort, state nodecache.PodState, services ...string) {
	p := podtest.Cached(workload+"-1", workload, nodecache.OwnerKey{UID: workload}, at.Addr())
	p.UID = workload + at.String()
	p.State = state
	p.Declared = []nodecache.Declared{{Port: at.Port(), Services: services}}
	w.cache.UpsertPod(p)
}

// service adds a Service with port 80 for the pods of a workload.
func (w *sidecar) service(name, ip, workload string) {
	w.cache.UpsertService(&nodecache.KubeService{
		UID: name, Namespace: "prod", Name: name, Type: "ClusterIP", Selects: true,
		ClusterIPs: []netip.Addr{netip.MustParseAddr(ip)}, Ports: []nodecache.ServicePort{{Name: "grpc", Port: 80}},
	})
	s := &nodecache.EndpointSlice{UID: name, Namespace: "prod", Name: name, Service: name}
	for _, o := range w.cache.Owners() {
		for _, p := range o.Pods {
			if o.Key.UID == workload {
				s.Ports = []nodecache.EndpointPort{{Name: "grpc", Port: p.Declared[0].Port}}
				s.Endpoints = append(s.Endpoints, nodecache.Endpoint{Pod: p.UID, Ready: true, Serving: true})
			}
		}
	}
	w.cache.UpsertSlice(s)
}

// updates compiles all resources of the directory.
func (w *sidecar) updates() []*xds.Resource {
	w.t.Helper()
	var keys []nodecache.OwnerKey
	for _, o := range w.cache.Owners() {
		keys = append(keys, o.Key)
	}
	all := append(w.compiler.Initial().Set, w.compiler.Apply(w.cache, keys).Set...)
	ns, err := w.compiler.AddNamespace("prod", resources.AllClusters)
	if err != nil {
		w.t.Fatal(err)
	}
	all = append(all, ns.Set...)
	return append(all, w.compiler.AuthorityClusters(w.cache, "prod").Set...)
}

func decode[M proto.Message](t *testing.T, a *anypb.Any, m M) M {
	t.Helper()
	if err := a.UnmarshalTo(m); err != nil {
		t.Fatal(err)
	}
	return m
}

// render returns a bootstrap that contains all resources statically.
func (w *sidecar) render() []byte {
	t := w.t
	t.Helper()
	text, err := bootstrap.Envoy(bootstrap.Options{
		NodeID: "prod/caller%1", ADSSocket: filepath.Join(w.dir, "ads.sock"), AdminSocket: filepath.Join(w.dir, "admin.sock"),
	})
	if err != nil {
		t.Fatal(err)
	}
	if text, err = yaml.YAMLToJSON(text); err != nil {
		t.Fatal(err)
	}
	var b bootstrapv3.Bootstrap
	if err := protojson.Unmarshal(text, &b); err != nil {
		t.Fatal(err)
	}
	b.DynamicResources = nil
	b.LayeredRuntime.Layers = slices.DeleteFunc(b.LayeredRuntime.Layers, func(l *bootstrapv3.RuntimeLayer) bool { return l.GetRtdsLayer() != nil })
	clusters, assigned := map[string]*clusterv3.Cluster{}, map[string]*endpointv3.ClusterLoadAssignment{}
	listener, routes := &listenerv3.Listener{}, &routev3.RouteConfiguration{}
	for _, r := range w.updates() {
		switch {
		case strings.HasSuffix(string(r.Scope), "|grpc"): // for proxyless clients
		case r.Type == xds.Cluster:
			clusters[r.Name] = decode(t, r.Body, &clusterv3.Cluster{})
		case r.Type == xds.Endpoint:
			assigned[r.Name] = decode(t, r.Body, &endpointv3.ClusterLoadAssignment{})
		case r.Type == xds.Route:
			decode(t, r.Body, routes)
		case r.Name == "egress" && r.Scope == "listeners/few-stats":
			decode(t, r.Body, listener)
		}
	}
	offer, err := resources.ModuleOffer()
	if err != nil {
		t.Fatal(err)
	}
	b.StaticResources.Clusters = append(b.StaticResources.Clusters, decode(t, offer.Loader.Body, &clusterv3.Cluster{}))
	for name, c := range clusters {
		if cla := assigned[name]; cla != nil {
			c.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}
			c.EdsClusterConfig, c.LoadAssignment = nil, cla
		}
		b.StaticResources.Clusters = append(b.StaticResources.Clusters, c)
	}
	filters := listener.GetFilterChains()[0].GetFilters()
	filter := filters[len(filters)-1]
	hcm := decode(t, filter.GetTypedConfig(), &hcmv3.HttpConnectionManager{})
	hcm.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: routes}
	packed, err := anypb.New(hcm)
	if err != nil {
		t.Fatal(err)
	}
	filter.ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: packed}
	b.StaticResources.Listeners = []*listenerv3.Listener{listener}
	if text, err = protojson.Marshal(&b); err != nil {
		t.Fatal(err)
	}
	return text
}

// start runs Envoy and returns a connection to its egress.
func (w *sidecar) start(authority string) *grpc.ClientConn {
	t := w.t
	t.Helper()
	path := filepath.Join(w.dir, "envoy.json")
	if err := os.WriteFile(path, w.render(), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(rig.Tool(t, "envoy"), "-c", path, "--disable-hot-restart", "--concurrency", "1", "--log-level", "warning")
	cmd.Stdout, cmd.Stderr = &w.out, &w.out
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Log(w.out.String())
		}
	})
	w.eventually("ready", func() bool { return strings.Contains(w.admin("GET", "/ready"), "LIVE") })
	return w.dial(authority)
}

func (w *sidecar) dial(authority string) *grpc.ClientConn {
	w.t.Helper()
	conn, err := grpc.NewClient(fmt.Sprintf("passthrough:127.0.0.1:%d", w.port),
		grpc.WithAuthority(authority), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { conn.Close() })
	return conn
}

func (w *sidecar) eventually(what string, ok func() bool) {
	w.t.Helper()
	rig.Eventually(w.t, 20*time.Second, func() error {
		if ok() {
			return nil
		}
		return fmt.Errorf("not %s\n%s", what, w.out.String())
	})
}

// admin returns the text of an admin page, empty after an error.
func (w *sidecar) admin(method, path string) string {
	tr := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", filepath.Join(w.dir, "admin.sock"))
	}}
	defer tr.CloseIdleConnections()
	req, err := http.NewRequestWithContext(w.t.Context(), method, "http://admin"+path, nil)
	if err != nil {
		w.t.Fatal(err)
	}
	resp, err := tr.RoundTrip(req)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body)
	return string(text)
}

type knowledge struct {
	*resources.Compiler
	dir *nodecache.Directory
}

func (k knowledge) Resolve(namespace, authority, service string) resources.Resolution {
	return k.Compiler.Resolve(k.dir, namespace, authority, service)
}

// serveUnknown starts the server for unknown names at its socket.
func (w *sidecar) serveUnknown(o unknown.Options) {
	w.t.Helper()
	l, err := net.Listen("unix", filepath.Join(w.dir, bootstrap.UnknownSocket))
	if err != nil {
		w.t.Fatal(err)
	}
	s := unknown.New(knowledge{w.compiler, w.cache}, o)
	done := make(chan struct{})
	go func() { _ = s.Serve(l); close(done) }()
	w.t.Cleanup(func() { s.Stop(); <-done })
}

func call(t *testing.T, conn *grpc.ClientConn, method string) (string, *status.Status) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	var out wrapperspb.StringValue
	err := conn.Invoke(ctx, method, &emptypb.Empty{}, &out)
	return out.GetValue(), status.Convert(err)
}
