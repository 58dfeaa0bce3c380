package ledger

import (
	"maps"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
)

func TestOpenStreamsExcludeQueuedCalls(t *testing.T) {
	f := &decode.Flush{Counters: []decode.Counter{
		{Tags: decode.Tags{Cluster: "responding", Path: "/a.A/Watch", Code: "200", IsOpen: true}},
		{Tags: decode.Tags{Cluster: "silent", Path: "/a.A/Watch", Code: "0", IsOpen: true}},
		{Tags: decode.Tags{Cluster: "silent", Path: "/a.A/Watch?,!SHED", Code: "14"}},
		{Tags: decode.Tags{Cluster: "silent", Path: "/a.A/Get", Code: "0", IsOpen: true}},
		{Tags: decode.Tags{Cluster: "silent", Path: "/a.A/Get", Code: "0"}},
	}}
	got := (&sidecar{}).openStreams(&Update{Flush: *f}, []uint64{500, 35, 20, 600, 200}, 5300*time.Millisecond)
	if want := map[string]uint32{"responding": 100, "silent": 7}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
