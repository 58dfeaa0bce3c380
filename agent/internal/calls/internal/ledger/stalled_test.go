package ledger

import (
	"testing"
	"time"
)

func TestOnlyAConnectedSidecarThatStopsFlushingIsStalled(t *testing.T) {
	for name, test := range map[string]struct {
		interval, silence  time.Duration
		hasExited, stalled bool
	}{
		"frozen":           {interval: 5 * time.Second, silence: 21 * time.Second, stalled: true},
		"late":             {interval: 5 * time.Second, silence: 15 * time.Second},
		"exited":           {interval: 5 * time.Second, silence: time.Minute, hasExited: true},
		"another interval": {interval: time.Minute, silence: 50 * time.Second},
	} {
		n, q := newTestNode(), &queue{}
		for i := range 3 {
			at := time.Duration(i+1) * test.interval
			n.at(at).receive(q, newFlush(at, nil))
		}
		if test.hasExited {
			n.disconnect(q)
		}
		if got := n.IsStalled("", n.now.Add(test.silence)); got != test.stalled {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
