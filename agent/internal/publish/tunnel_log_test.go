package publish

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
)

func TestTunnelLogIsOnOnlyAfterAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := &nodecache.Pod{UID: "uid", Name: "cart", Common: &nodecache.Common{}}
		p := &Publisher{}
		s := &tlsStream{requests: &clusterRequests{publisher: p}}
		s.own = resources.SidecarTLS{Pod: pod}
		p.tlsStreams = map[xds.Scope]*tlsStream{"sidecar": s}
		routes := func(version string) func() {
			id := xds.ID{Type: xds.Route, Name: resources.InboundRoutes}
			return func() { s.noteRoutesLocked([]*xds.Resource{{ID: id, Version: version}, {ID: xds.ID{Type: xds.Route}}}) }
		}
		wait := func() { time.Sleep(tunnelLogTime / 2) }
		for i, step := range []struct {
			do func()
			on bool
		}{
			{routes("1"), true}, {wait, true}, {wait, false},
			{routes("1"), false},
			{routes("2"), true}, {wait, true}, {func() { p.ExtendTunnelLog(pod.UID) }, true}, {wait, true}, {wait, false},
		} {
			step.do()
			isDue := s.expireTunnelLog() != nil
			if on := p.logsTunnelsLocked(pod.String()); on != step.on || isDue != step.on {
				t.Fatalf("step %d: the log is on: %v, and expires: %v; want %v", i, on, isDue, step.on)
			}
		}
	})
}
