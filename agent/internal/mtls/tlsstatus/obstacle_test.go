package tlsstatus

import (
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/nodecache"
)

func TestPlaintextIsExplainedByItsCause(t *testing.T) {
	pod := func(name string, edit func(*nodecache.Pod)) *nodecache.Pod {
		p := &nodecache.Pod{Name: name, TLS: nodecache.TLSPermissive, AcceptsTunnels: true, Common: &nodecache.Common{
			Namespace: "shop", Ports: []uint16{5432, 9090, 9091},
			PlaintextPorts: []uint16{9090}, ExcludedPorts: []uint16{9091},
		}}
		if edit != nil {
			edit(p)
		}
		return p
	}
	old := func(p *nodecache.Pod) { p.AcceptsTunnels = false }
	plain := func(p *nodecache.Pod) { p.TLS, p.AcceptsTunnels = nodecache.TLSDisabled, false }
	for name, c := range map[string]struct {
		caller, server func(*nodecache.Pod)
		port           uint16
		proxied        bool
		want           string
	}{
		"tunneled":            {port: 5432},
		"caller without mTLS": {caller: plain, port: 7000, proxied: true, want: "the caller has no sidecar with mTLS"},
		"old caller":          {caller: old, port: 5432, want: "the caller has an outdated sidecar"},
		"old server":          {server: old, port: 5432, want: "pod shop/db has an outdated sidecar"},
		"old sidecars, gRPC":  {caller: old, server: old, port: 5432, proxied: true},
		"undeclared":          {port: 7000, want: "port 7000 is not among the declared ports of pod shop/db"},
		"plaintext port":      {port: 9090, want: "port 9090 is in the annotation fingerpost.dev/plaintext-ports"},
		"excluded":            {port: 9091, want: "port 9091 is in the annotation fingerpost.dev/exclude-ports"},
	} {
		got := findObstacle(pod("web", c.caller), nodecache.PodView{Pod: pod("db", c.server)}, c.port, c.proxied)
		if !strings.HasPrefix(got.Cause, c.want) || (got.Fix == "") != (c.want == "") {
			t.Errorf("%s: got %+v, want %q", name, got, c.want)
		}
	}
}
