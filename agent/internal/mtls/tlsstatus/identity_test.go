package tlsstatus

import (
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

func TestIdentityIsGuaranteedOnlyIfNothingBypassesTheSidecar(t *testing.T) {
	var pod *nodecache.Pod
	var e enforcement
	for reason, edit := range map[string]func(){
		"":                  func() {},
		"no-mtls":           func() { pod.TLS = nodecache.TLSDisabled },
		"not-strict":        func() { pod.TLS = nodecache.TLSPermissive },
		"plaintext-port":    func() { pod.PlaintextPorts = pod.IdentityPorts },
		"excluded-port":     func() { pod.ExcludedPorts = pod.IdentityPorts },
		"service-port":      func() { e.servicePorts = pod.IdentityPorts },
		"not-enforced":      func() { e.blocksPlaintext = false },
		"not-configured":    func() { e.isConfigured = false },
		"tunnel-not-closed": func() { e.hasStuckTunnels = true },
	} {
		pod = &nodecache.Pod{TLS: nodecache.TLSStrict, Common: &nodecache.Common{IdentityPorts: []uint16{80}}}
		e = enforcement{blocksPlaintext: true, isConfigured: true}
		edit()
		var row mtls.PodStatus
		addIdentityPorts(&row, pod, e)
		want := []mtls.IdentityPort{{Port: 80, Guaranteed: reason == "", Reason: reason}}
		if !slices.Equal(row.IdentityPorts, want) || (len(row.Problems) == 0) != (reason == "") {
			t.Errorf("got %+v with the problems %q, want %+v", row.IdentityPorts, row.Problems, want)
		}
	}
}
