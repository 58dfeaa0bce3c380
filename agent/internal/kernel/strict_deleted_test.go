//go:build integration

package kernel_test

import (
	"log/slog"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"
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
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestDeletedPodStaysStrictIfAnEarlierPodClaimsItsAddress(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n := testbed.NewRedirectNode(t)
	o := kernel.Options{
		Node: "n1", Store: kube.NewStore(nodecache.New(nodecache.Options{}), nil),
		Health: &health.Registry{}, Logger: slog.New(slog.DiscardHandler),
	}
	o.Store.SetLocalNode(o.Node)
	redirector, err := redirect.Open(redirect.Options{Cgroup: n.PodsCgroup, Dir: n.PinDir})
	must(err)
	defer redirector.Close()
	redirection := kernel.NewRedirection(o, n.PinDir)
	redirection.SetRedirector(redirector)
	closed := make(chan struct{})
	close(closed)
	source := restoredSource{synced: closed, current: closed, namespaces: true}
	s := kernel.NewStrict(o, syncstate.New(source, o.Store), redirection)
	defer s.Close()

	const addr, network = "10.77.6.1", 1 << 60
	pod := testbed.NewPod("cart-1-a", addr, 50051)
	pod.Labels[mtls.Label] = mtls.Strict
	pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{Name: mtls.PortName, ContainerPort: mtls.Port}}
	o.Store.Upsert((*kube.Record)(podrecord.Convert(pod)))
	metadata, err := structpb.NewStruct(map[string]any{
		resources.MetaTLS: string(pod.UID), resources.MetaClusters: "on-demand", resources.MetaRedirect: "true",
	})
	must(err)
	node := &corev3.Node{Id: pod.Namespace + "/" + pod.Name, Metadata: metadata}
	caller, view := ads.Caller{Identity: ads.Identity{Pod: node.GetId()}, Network: network}, ads.View{}
	s.TrackSidecar(ads.ClientInfo{Node: node, Network: network}, &view)
	redirection.AllowClient(node, caller)
	s.AddClient(node, caller)

	o.Store.Remove(pod.Namespace, pod.Name)
	o.Store.Upsert((*kube.Record)(podrecord.Convert(testbed.NewPod("plain-1-a", addr, 50051))))
	s.Sync()
	must(redirection.ForgetDeletedPods())
	marks, err := redirector.TLSPods()
	must(err)
	allowed, err := redirector.Allowed()
	must(err)
	if _, isRedirected := allowed[network]; !isRedirected || !marks[network].Strict {
		t.Errorf("with a connected sidecar: redirected %t, marks %v", isRedirected, marks)
	}

	view.Closed()
	s.Sync()
	if marks, err := redirector.TLSPods(); err != nil || !marks[network].Strict {
		t.Errorf("without a sidecar: marks %v, %v", marks, err)
	}
}
