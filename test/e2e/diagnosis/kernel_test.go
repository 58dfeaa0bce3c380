//go:build integration

package diagnosis_test

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// podTarget shows a node with redirection, and explains one of its pods.
func podTarget(n *testbed.TLSNode, pod *testbed.TLSPod) target {
	g := localTarget(n.Node, "pod "+pod.ID)
	g.cluster = n.API
	return g
}

func missingBPFFileSystem(t *testing.T) *scene {
	n := testbed.NewTLSNode(t, nil)
	pod := n.NewPod("web-1-a", mtls.Disabled).StartSidecar()
	return &scene{
		target: podTarget(n, pod),
		cause:  func() { n.RestartAgent("--redirect-dir", t.TempDir()) },
		says:   []string{"not on a bpf file system"},
		remedy: func() { n.RestartAgent() },
	}
}

func podWithoutHostRoute(t *testing.T) *scene {
	n := testbed.NewTLSNode(t, nil)
	pod := n.NewPod("web-1-a", mtls.Disabled)
	link, err := n.Network.LinkByName(pod.Link)
	must(t, err)
	routes, err := n.Network.RouteList(link, unix.AF_INET)
	must(t, err)
	return &scene{
		target: podTarget(n, pod),
		cause: func() {
			must(t, n.Network.RouteDel(&routes[0]))
			pod.StartSidecarEarly()
		},
		says: []string{"aller identity"},
		remedy: func() {
			must(t, n.Network.RouteAdd(&routes[0]))
			pod.Sidecar.Stop()
			pod.StartSidecar()
		},
	}
}

func strictPodWithoutRedirection(t *testing.T) *scene {
	n := testbed.NewTLSNode(t, nil)
	pod := n.NewPod("cart-1-a", mtls.Strict).StartSidecar().Serve(cartService)
	return &scene{
		target: podTarget(n, pod),
		cause:  n.DisableRedirection,
		says:   []string{"--redirect"},
		remedy: func() { n.RestartAgent() },
	}
}

func newStrictPodWithoutRedirection(t *testing.T) *scene {
	n := testbed.NewTLSNode(t, nil)
	pod := n.NewPod("cart-1-a", mtls.Strict)
	return &scene{
		target: podTarget(n, pod),
		cause: func() {
			n.DisableRedirection()
			pod.StartSidecarEarly()
		},
		says: []string{"strict pod stays unready", "--redirect"},
		remedy: func() {
			n.RestartAgent()
			pod.Sidecar.WaitReady(t, testbed.Timeout)
		},
	}
}
