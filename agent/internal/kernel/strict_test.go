//go:build integration

package kernel_test

import (
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/syncstate"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/ads"
)

// restoredSource has synced from a checkpoint. The test controls when it becomes current.
type restoredSource struct {
	kube.Source
	synced, current chan struct{}
	namespaces      bool
}

func (s restoredSource) KnowsNamespaces() bool    { return s.namespaces }
func (s restoredSource) Synced() <-chan struct{}  { return s.synced }
func (s restoredSource) Current() <-chan struct{} { return s.current }

func TestStrictBeginsAtOnceAndEndsOnlyWithACurrentSource(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n := testbed.NewRedirectNode(t)
	server, client := n.NewCaller("server-1-a", "10.77.6.1"), n.NewCaller("client-1-a", "10.77.6.2")
	must(n.Network.Do(func() error { return os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) }))
	o := kernel.Options{Node: "n1", Store: kube.NewStore(nodecache.New(nodecache.Options{}), nil), Health: &health.Registry{}, Logger: slog.New(slog.DiscardHandler)}
	o.Store.SetLocalNode(o.Node)
	setMode := func(mode string) *nodecache.Pod {
		p := n.Pods[0]
		p.Labels[mtls.Label], p.Spec.Containers[0].Ports = mode, []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}}
		o.Store.Upsert((*kube.Record)(podrecord.Convert(p)))
		return &o.Store.Pod(p.Namespace, p.Name).Pod
	}
	redirector, err := redirect.Open(redirect.Options{Cgroup: n.PodsCgroup, Dir: n.PinDir})
	must(err)
	defer redirector.Close()
	redirection := kernel.NewRedirection(o, n.PinDir)
	redirection.SetRedirector(redirector)
	source := &restoredSource{synced: make(chan struct{}), current: make(chan struct{})}
	close(source.synced)
	stages := syncstate.New(source, o.Store)

	setMode(mtls.Permissive)
	s := kernel.NewStrict(o, stages, redirection)
	var l net.Listener
	must(server.Network.Do(func() (err error) { l, err = net.Listen("tcp", ":80"); return err }))
	defer l.Close()
	c, err := client.Network.Dial(testbed.WithTimeout(t), "tcp", "10.77.6.1:80")
	must(err)
	c.Close()
	if got := s.PlaintextCallers(); len(got) != 1 || got[0].Pod.Name != server.ID || got[0].Port != 80 || got[0].From.String() != "10.77.6.2" || got[0].Refused {
		t.Errorf("the callers are %+v", got)
	}

	pod := setMode(mtls.Strict)
	if s.Enforces(pod) == nil {
		t.Error("a mode that the kernel does not have counts as enforced")
	}
	const network = 1 << 60
	s.AddClient(&corev3.Node{Id: pod.String()}, ads.Caller{Identity: ads.Identity{Pod: pod.String()}, Network: network})
	check := func(strict bool) {
		t.Helper()
		marks, err := redirector.TLSPods()
		must(err)
		if err := s.Enforces(pod); (err == nil) != strict || marks[network].Strict != strict {
			t.Errorf("enforced: %v, redirection has %+v; want strict: %t", err, marks, strict)
		}
	}
	check(true)
	s.Close()

	// The next agent's checkpoint lacks the pod, or has an older mode.
	o.Store.Remove(pod.Namespace, pod.Name)
	s = kernel.NewStrict(o, stages, redirection)
	defer s.Close()
	setMode(mtls.Permissive)
	s.Sync()
	check(true)
	close(source.current)
	s.Sync()
	check(true)
	source.namespaces = true
	s.Sync()
	check(false)

	if err := kernel.NewStrict(o, stages, nil).Enforces(pod); err == nil || !strings.Contains(err.Error(), "--redirect") {
		t.Errorf("without redirection: %v", err)
	}
}
