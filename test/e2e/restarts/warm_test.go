//go:build integration

package restarts_test

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/client"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// WaitSaved waits until f returns no error for the checkpoint.
func WaitSaved(k *testbed.Checkpoint, f func(s *nodecache.Saved) error) {
	k.T.Helper()
	rig.Eventually(k.T, 2*testbed.Timeout, func() error {
		s, err := k.Load()
		if err == nil {
			err = f(s)
		}
		return err
	})
}

// WaitOwners waits until the checkpoint has n owners.
func WaitOwners(k *testbed.Checkpoint, n int) {
	k.T.Helper()
	WaitSaved(k, func(s *nodecache.Saved) error {
		if len(s.Infos) != n {
			return fmt.Errorf("%d owners are saved, want %d", len(s.Infos), n)
		}
		return nil
	})
}

func TestWarmRestartServesTheSameWithoutReflection(t *testing.T) {
	for how, end := range map[string]func(*testbed.Agent){"killed": (*testbed.Agent).Kill, "stopped": (*testbed.Agent).Stop} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			w, s, k := testbed.NewManifest(t), testbed.NewNode(t), testbed.NewCheckpoint(t)
			r := testbed.NewReflection()
			w.Serve("web-1-a", []string{"shop.Web", "shop.Admin"}, r.ServerOption())
			w.Serve("web-1-b", []string{"shop.Web", "shop.Admin"}, r.ServerOption())
			w.Serve("cart-1-a", []string{"shop.Cart"}, r.ServerOption())
			w.Write()
			clusters := []string{"prod/shop.Admin", "prod/shop.Cart", "prod/shop.Web"}
			args := []string{"--source", w.Source(), "--state-dir", k.Dir}
			a := s.StartAgent(t, args...).WaitReady()
			delta := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
			sotw := testbed.ConnectADS(t, s.ADSSocket, client.Options{})
			for _, c := range []*testbed.ADSClient{delta, sotw} {
				c.SubscribeAll(clusters...)
				c.WaitResources(xds.Endpoint, clusters...)
				c.WaitResources(xds.Listener, "egress")
				c.WaitResources(xds.Route, "egress")
			}
			if how == "killed" {
				WaitOwners(k, 2)
			}
			end(a)
			_ = delta.WaitEnd()
			_ = sotw.WaitEnd()
			streams := r.Streams()

			r.Hold()
			defer r.Release()
			a = s.StartAgent(t, args...).WaitReady()
			deltaAgain := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Memory: delta.Memory()})
			sotwAgain := testbed.ConnectADS(t, s.ADSSocket, client.Options{Memory: sotw.Memory()})
			fresh := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
			deltaAgain.SubscribeAll(clusters...)
			sotwAgain.SubscribeAll(clusters...)
			fresh.SubscribeAll(clusters...)
			fresh.WaitResources(xds.Endpoint, clusters...)
			fresh.WaitResources(xds.Listener, "egress")
			fresh.WaitResources(xds.Route, "egress")
			if was, is := delta.Versions(), fresh.Versions(); !maps.Equal(was, is) {
				t.Errorf("versions were %v, are %v after the restart", was, is)
			}
			// A SotW client gets endpoints and routes again, in the version that it has.
			sotwAgain.WaitUntil(func() error {
				if len(sotwAgain.ReceivedOf(xds.Endpoint)) == 0 || len(sotwAgain.ReceivedOf(xds.Route)) == 0 {
					return errors.New("the SotW client is not answered")
				}
				return nil
			})
			for _, resp := range sotwAgain.Received() {
				if was := sotw.Memory().Versions[resp.Type]; resp.Version != was {
					t.Errorf("%s has version %s, was %s", resp.Type, resp.Version, was)
				}
			}
			for _, o := range a.Owners() {
				if o.Origin != "checkpoint" || o.Knowledge != "known" {
					t.Errorf("owner %+v", o)
				}
			}
			if n := r.Streams(); n != streams {
				t.Errorf("%d reflection streams after the restart", n-streams)
			}
			// This change is sent after anything that the restart itself could have caused.
			w.Remove(w.Pods[1])
			w.Write()
			deltaAgain.WaitUntil(func() error {
				if got, err := testbed.EndpointsIn(deltaAgain.Memory(), "prod/shop.Web"); err != nil || len(got) != 1 {
					return fmt.Errorf("endpoints %v, %v", got, err)
				}
				return nil
			})
			for _, word := range deltaAgain.Changes() {
				if word != "eds prod/shop.Web" && word != "eds prod/shop.Admin" {
					t.Errorf("the delta client was sent %s", word)
				}
			}
			a.WaitPart("checkpoint", "on")
		})
	}
}

func TestWarmRestartAppliesChangesMadeWhileDown(t *testing.T) {
	t.Parallel()
	w, s, k := testbed.NewManifest(t), testbed.NewNode(t), testbed.NewCheckpoint(t)
	r := testbed.NewReflection()
	web, _ := w.Serve("web-1-a", []string{"shop.Web"}, r.ServerOption())
	w.Serve("cart-1-a", []string{"shop.Cart"}, r.ServerOption())
	w.Write()
	args := []string{"--source", w.Source(), "--state-dir", k.Dir}
	a := s.StartAgent(t, args...).WaitReady()
	WaitOwners(k, 2)
	a.Kill()

	w.Remove(web)
	_, moved := w.Serve("cart-1-b", []string{"shop.Cart"}, r.ServerOption())
	w.Remove(w.Pods[0])
	w.Serve("new-1-a", []string{"shop.New"}, r.ServerOption())
	// A new revision of a known workload is collected.
	w.Serve("cart-2-a", []string{"shop.Cart", "shop.Cart2"}, r.ServerOption())
	w.Write()
	streams := r.Streams()
	a = s.StartAgent(t, args...).WaitReady()
	got := map[string]string{}
	for _, o := range a.Owners() {
		got[o.Name] = o.Origin + " " + strings.Join(o.Services, ",")
	}
	want := map[string]string{
		"ReplicaSet/cart-1": "checkpoint shop.Cart",
		"ReplicaSet/cart-2": "self shop.Cart,shop.Cart2",
		"ReplicaSet/new-1":  "self shop.New",
	}
	if !maps.Equal(got, want) {
		t.Errorf("owners %v, want %v", got, want)
	}
	if n := r.Streams() - streams; n != 2 {
		t.Errorf("%d reflection streams, want one for each of the two new owners", n)
	}
	c := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
	c.MustSubscribe(xds.Cluster)
	// The services of web stay known for a while after its last pod.
	c.WaitResources(xds.Cluster, "prod/shop.Cart", "prod/shop.Cart2", "prod/shop.New", "prod/shop.Web")
	c.MustSubscribe(xds.Endpoint, "prod/shop.Web")
	c.WaitEndpoints("prod/shop.Web")
	for _, v := range a.Services() {
		if v.Name == "shop.Cart" && !slices.ContainsFunc(v.Endpoints, func(e resources.EndpointView) bool { return e.Address == moved.Addr() }) {
			t.Errorf("the new pod is not an endpoint: %+v", v)
		}
	}
}

func TestAgentServesWithoutAUsableStateDirectory(t *testing.T) {
	t.Parallel()
	w := testbed.NewManifest(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	w.Write()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	broken := testbed.NewCheckpoint(t)
	if err := os.MkdirAll(broken.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(broken.Dir, "checkpoint"), []byte("broken"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ dir, part, said string }{
		{filepath.Join(file, "state"), "off: ", "failed to save checkpoint"},
		{broken.Dir, "on", "is set aside"},
		{"", "off: --state-dir is not set", ""},
	} {
		s := testbed.NewNode(t)
		a := s.StartAgent(t, "--source", w.Source(), "--state-dir", c.dir).WaitReady()
		a.WaitPart("checkpoint", c.part)
		cl := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true})
		cl.MustSubscribe(xds.Cluster)
		cl.WaitResources(xds.Cluster, "prod/shop.Web")
		a.Stop()
		if n := strings.Count(a.Log.String(), "level=WARN"); n > 1 || (n == 1) != (c.said != "") || !strings.Contains(a.Log.String(), c.said) {
			t.Errorf("--state-dir %q: %d warnings, want %q", c.dir, n, c.said)
		}
	}
	WaitOwners(broken, 1)
}

// apiProxy is a proxy to the API server that counts the requests for pods.
type apiProxy struct {
	*httptest.Server
	kubeconfig string

	mu      sync.Mutex
	lists   int
	watches []string // their resourceVersions
}

// StartProxy starts a proxy, and writes a kubeconfig that leads to it.
func StartProxy(c *testbed.Cluster, t *testing.T) *apiProxy {
	t.Helper()
	target, err := url.Parse(c.Config.Host)
	if err != nil {
		t.Fatal(err)
	}
	transport, err := rest.TransportFor(&rest.Config{TLSClientConfig: c.Config.TLSClientConfig})
	if err != nil {
		t.Fatal(err)
	}
	config, err := clientcmd.LoadFromFile(c.AgentKubeconfig())
	if err != nil {
		t.Fatal(err)
	}
	// client-go does not send its token to the proxy, which has no TLS. The proxy adds the token.
	bearer := "Bearer " + config.AuthInfos["admin"].Token
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.Out.Header.Set("Authorization", bearer)
		},
		Transport:     transport,
		FlushInterval: -1,
		ErrorHandler:  func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	}
	g := &apiProxy{}
	g.Server = httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if q := r.URL.Query(); r.URL.Path == "/api/v1/pods" {
			g.mu.Lock()
			if q.Get("fieldSelector") != "" || q.Get("limit") == "1" {
				// The agent only needs the resourceVersion of the list.
			} else if q.Get("watch") == "" || q.Get("sendInitialEvents") == "true" {
				g.lists++
			} else {
				g.watches = append(g.watches, q.Get("resourceVersion"))
			}
			g.mu.Unlock()
		}
		proxy.ServeHTTP(rw, r)
	}))
	t.Cleanup(g.Close)
	for _, cluster := range config.Clusters {
		cluster.Server, cluster.CertificateAuthorityData = g.URL, nil
	}
	g.kubeconfig = filepath.Join(t.TempDir(), "kubeconfig")
	if err := clientcmd.WriteToFile(*config, g.kubeconfig); err != nil {
		t.Fatal(err)
	}
	return g
}

// TakeRequests returns the number of lists and the watches since the last call.
func (g *apiProxy) TakeRequests() (lists int, watches []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	lists, watches = g.lists, g.watches
	g.lists, g.watches = 0, nil
	return lists, watches
}

func TestWarmRestartResumesTheWatch(t *testing.T) {
	c := testbed.NewCluster(t)
	r := testbed.NewReflection()
	old, oldServer := c.Serve("cart-1-a", []string{"shop.v1.Cart"}, r.ServerOption())
	gone, _ := c.Serve("gone-1-a", []string{"shop.v1.Gone"}, r.ServerOption())
	g, s, k := StartProxy(c, t), testbed.NewNode(t), testbed.NewCheckpoint(t)
	args := []string{"--source", "kube", "--kubeconfig", g.kubeconfig, "--state-dir", k.Dir}
	name := func(service string) string { return c.NS + "/shop.v1." + service }
	node := &corev3.Node{Id: c.NS + "/web"}
	a := s.StartAgent(t, args...).WaitReady()
	before := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: node})
	before.SubscribeAll(name("Cart"), name("Gone"))
	before.WaitResources(xds.Cluster, name("Cart"), name("Gone"))
	before.WaitResources(xds.Endpoint, name("Cart"), name("Gone"))
	before.WaitResources(xds.Route, "egress")
	if lists, _ := g.TakeRequests(); lists == 0 {
		t.Fatal("the proxy has seen no list")
	}
	a.Stop() // saves the pods
	_ = before.WaitEnd()
	streams := r.Streams()

	// Nothing has changed, so the client is sent nothing, and no pod is queried.
	r.Hold()
	a = s.StartAgent(t, args...).WaitReady()
	same := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: node, Memory: before.Memory()})
	same.SubscribeAll(name("Cart"), name("Gone"))
	fresh := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: node})
	fresh.SubscribeAll(name("Cart"), name("Gone"))
	fresh.WaitResources(xds.Cluster, name("Cart"), name("Gone"))
	fresh.WaitResources(xds.Endpoint, name("Cart"), name("Gone"))
	fresh.WaitResources(xds.Route, "egress")
	fresh.WaitResources(xds.Listener, "egress")
	if was, is := before.Versions(), fresh.Versions(); !maps.Equal(was, is) {
		t.Errorf("versions were %v, are %v after the restart", was, is)
	}
	saved, err := k.Load()
	if err != nil {
		t.Fatal(err)
	}
	if lists, watches := g.TakeRequests(); lists != 0 || !slices.Contains(watches, fmt.Sprint(saved.Pods.Version)) {
		t.Errorf("%d lists, watches from %v, want one from %d", lists, watches, saved.Pods.Version)
	}
	a.Kill()
	if got := same.Changes(); len(got) != 0 {
		t.Errorf("the client was sent %v", got)
	}
	_ = same.WaitEnd()

	// The resumed watch has the changes that were made without an agent.
	c.Remove(t, old)
	c.Remove(t, gone)
	_, next := c.Serve("cart-1-b", []string{"shop.v1.Cart"}, r.ServerOption())
	if next.Port() != oldServer.Port() {
		t.Fatal("the owner's port changed")
	}
	s.StartAgent(t, args...).WaitReady()
	again := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: node, Memory: before.Memory()})
	again.SubscribeAll(name("Cart"), name("Gone"))
	again.WaitEndpoints(name("Cart"), next.Addr())
	again.WaitEndpoints(name("Gone"))
	again.WaitResources(xds.Cluster, name("Cart"), name("Gone"))
	if lists, _ := g.TakeRequests(); lists != 0 {
		t.Errorf("%d lists", lists)
	}
	if n := r.Streams(); n != streams {
		t.Errorf("%d reflection streams after the restart", n-streams)
	}
	r.Release()
}

// A restarted API server has no history. The watch cannot resume, so the agent lists the pods.
func TestWarmRestartListsWhenTheWatchCannotResume(t *testing.T) {
	c := testbed.NewClusterIn(t, harness.StartAPIServer(t))
	r := testbed.NewReflection()
	old, server := c.Serve("cart-1-a", []string{"shop.v1.Cart"}, r.ServerOption())
	g, s, k := StartProxy(c, t), testbed.NewNode(t), testbed.NewCheckpoint(t)
	args := []string{"--source", "kube", "--kubeconfig", g.kubeconfig, "--state-dir", k.Dir}
	node := &corev3.Node{Id: c.NS + "/web"}
	name := c.NS + "/shop.v1.Cart"
	a := s.StartAgent(t, args...).WaitReady()
	before := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: node})
	before.SubscribeAll(name)
	before.WaitEndpoints(name, server.Addr())
	a.Stop()
	_ = before.WaitEnd()
	streams := r.Streams()

	_, next := c.Serve("cart-1-b", []string{"shop.v1.Cart"}, r.ServerOption())
	c.Remove(t, old)
	c.Restart(t)
	g.TakeRequests()
	a = s.StartAgent(t, args...).WaitReady()
	after := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: node, Memory: before.Memory()})
	after.SubscribeAll(name)
	after.WaitEndpoints(name, next.Addr())
	if lists, watches := g.TakeRequests(); lists == 0 || len(watches) == 0 {
		t.Errorf("%d lists, watches from %v, want a watch that fails and a list", lists, watches)
	}
	a.WaitLogged("cannot resume")
	if got := after.Changes(); !slices.Equal(got, []string{"eds " + name}) {
		t.Errorf("the client was sent %v, want only the new endpoints", got)
	}
	if n := r.Streams(); n != streams {
		t.Errorf("%d reflection streams after the restart", n-streams)
	}
}

// A client reconnects with a cluster that the agent does not know. The agent removes the cluster
// once the resumed watch is up to date.
func TestResumedWatchRemovesUnknownClusters(t *testing.T) {
	c := testbed.NewCluster(t)
	c.Serve("cart-1-a", []string{"shop.v1.Cart"})
	s, k := testbed.NewNode(t), testbed.NewCheckpoint(t)
	args := append(c.SourceArgs(), "--state-dir", k.Dir)
	a := s.StartAgent(t, args...).WaitReady()
	before := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: c.NS + "/web"}})
	before.MustSubscribe(xds.Cluster)
	before.WaitResources(xds.Cluster, c.NS+"/shop.v1.Cart")
	a.Stop()
	_ = before.WaitEnd()

	// The resourceVersion increases without an event of a pod. Only a bookmark then tells the
	// agent that its watch is up to date.
	other := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "other"}}
	if _, err := c.Client.CoreV1().ConfigMaps(c.NS).Create(t.Context(), other, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	memory := before.Memory()
	memory.Resources[xds.Cluster][c.NS+"/shop.v1.Never"] = client.Resource{Name: c.NS + "/shop.v1.Never", Version: "1"}
	s.StartAgent(t, args...).WaitReady()
	after := testbed.ConnectADS(t, s.ADSSocket, client.Options{Delta: true, Node: &corev3.Node{Id: c.NS + "/web"}, Memory: memory})
	after.MustSubscribe(xds.Cluster)
	after.WaitResources(xds.Cluster, c.NS+"/shop.v1.Cart")
}
