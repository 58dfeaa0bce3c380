//go:build integration

package differential_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// podPair is a caller and a server with a Service. Both have sidecars with the same mTLS mode, or neither has a sidecar.
type podPair struct {
	caller, server *testbed.TLSPod
	clusterIP      string
	service        *service
}

func startPodPair(n *testbed.TLSNode, mode string) *podPair {
	p := &podPair{service: &service{name: "echo", grpcName: "pair.Echo", maxStreams: 100, attempts: &attemptLog{}}}
	ports := []corev1.ServicePort{{Name: "grpc", Port: targetPort}}
	declared := []string{fmt.Sprint(targetPort, "=", p.service.grpcName)}
	for _, l := range lanes {
		port := corev1.ServicePort{Name: l.name, Port: l.port}
		if l.isOnlyMarked {
			port.AppProtocol = new("kubernetes.io/h2c")
		} else if l.isGRPC {
			declared = append(declared, fmt.Sprintf("%d=pair.Lane%[1]d", l.port))
		}
		ports = append(ports, port)
	}
	p.caller = n.NewPod("caller-"+mode+"-1-a", mode)
	p.server = n.NewPod("server-"+mode+"-1-a", mode, func(o *corev1.Pod) {
		metav1.SetMetaDataAnnotation(&o.ObjectMeta, annotations.Services, strings.Join(declared, ";"))
		metav1.SetMetaDataAnnotation(&o.ObjectMeta, annotations.Collect, "false") // a query would correct the marker
		app := &o.Spec.Containers[0]
		for _, l := range lanes {
			app.Ports = append(app.Ports, corev1.ContainerPort{Name: l.name, ContainerPort: l.port})
		}
	})
	if mode != mtls.Disabled {
		p.caller.StartSidecar()
		p.server.StartSidecar()
	}
	app := &pod{name: p.server.Pod.Name, service: p.service, addrs: []netip.Addr{netip.MustParseAddr(p.server.IP)}}
	if err := p.server.Network.Do(func() error { return app.start(n.T.Context()) }); err != nil {
		n.T.Fatal(err)
	}
	p.clusterIP = n.Expose(mode, corev1.ServiceSpec{Ports: ports}, p.server.SetReady())
	return p
}

func (p *podPair) address(byClusterIP bool, port int32) string {
	if byClusterIP {
		return fmt.Sprint(p.clusterIP, ":", port)
	}
	return fmt.Sprint(p.server.IP, ":", port)
}

func (p *podPair) newClient(byClusterIP bool) *client {
	return newClient(p.caller.Network, p.service, []string{p.address(byClusterIP, targetPort)})
}

// waitEncrypted waits until the sidecars carry every protocol to every address. The caller's sidecar then has all the
// clusters that it needs while the agent is down.
func (p *podPair) waitEncrypted(t *testing.T) {
	t.Helper()
	for _, byClusterIP := range []bool{false, true} {
		p.caller.WaitRedirected(p.address(byClusterIP, targetPort))
		for _, k := range []kind{unary, http1, webSocket, rawTCP} {
			rig.Eventually(t, testbed.Timeout, func() error {
				cl := p.newClient(byClusterIP)
				defer cl.close()
				if o := cl.do(t.Context(), call{Kind: k}); o.status != succeeded {
					return fmt.Errorf("%s to %s ended %v", k, cl.addresses, o)
				}
				return nil
			})
		}
	}
	hello := conversation{Client: party{Opens: true, Size: 100, Ending: closes}, Server: party{Size: 1, Ending: follows}}
	for _, l := range lanes {
		rig.Eventually(t, testbed.Timeout, func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second) // a strict pod drops plaintext
			defer cancel()
			tr := p.converse(ctx, l, hello)
			if !tr.isTunneled {
				return errors.Join(fmt.Errorf("%s is not tunneled", l.name), tr.err())
			}
			return tr.err()
		})
	}
}
