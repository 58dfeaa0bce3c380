//go:build integration

package mtls_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// runStartupProbe probes a pod's sidecar with the kubelet's default timeout.
func runStartupProbe(t *testing.T, p *testbed.TLSPod) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprint("http://", p.IP, ":", p.Bootstrap.ReadyPort), nil)
	must(t, err)
	response, err := (&http.Transport{DialContext: p.Network.Dial, DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

func TestPodWhoseInboundListenerIsRejectedStaysUnready(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	taken, slim := n.NewPod("taken-1-a", mtls.Strict), n.NewPod("slim-1-a", mtls.Permissive)
	slim.Envoy = new(withoutLogger("http_grpc")) // it also rejects its outbound listeners
	var other net.Listener
	must(t, taken.Network.Do(func() (err error) {
		other, err = net.Listen("tcp4", fmt.Sprint(":", mtls.Port))
		return err
	}))
	defer other.Close()
	pods := []*testbed.TLSPod{taken, slim}
	for _, p := range pods {
		p.Envoy.Refuses, p.Bootstrap.ReadyAddress, p.Bootstrap.ReadyPort = true, p.IP, 15002
		p.StartSidecarEarly()
	}
	checkUnready := func() {
		t.Helper()
		for _, p := range pods {
			waitOutput(n, "tls status -A", p.ID+`.*rejected the listener inbound, so the pod stays unready`)
			if runStartupProbe(t, p) == nil {
				t.Fatalf("%s passed its startup probe", p.ID)
			}
		}
	}
	checkUnready()
	n.RestartAgent()
	checkUnready()

	t.Log("the pod starts once its sidecar accepts the listener")
	must(t, other.Close())
	n.RestartAgent()
	rig.Eventually(t, testbed.Timeout, func() error { return runStartupProbe(t, taken) })
}
