package syncstate

import (
	"testing"

	"github.com/fingerpost/fingerpost/agent/kube"
)

type fakeSource struct {
	kube.Source
	current         chan struct{}
	knowsNamespaces bool
	staleSeconds    float64
}

func (s fakeSource) Current() <-chan struct{} { return s.current }
func (s fakeSource) KnowsNamespaces() bool    { return s.knowsNamespaces }
func (s fakeSource) Status() kube.Status      { return kube.Status{StaleSeconds: s.staleSeconds} }

func TestCombinedStages(t *testing.T) {
	for _, tt := range []struct {
		name                             string
		ready, caughtUp, namespaces      bool
		wantNames, wantPodsAndNamespaces bool
	}{
		{name: "starting"},
		{name: "serving from a checkpoint", ready: true, namespaces: true},
		{name: "discovering", caughtUp: true, namespaces: true, wantPodsAndNamespaces: true},
		{name: "namespaces are not listed", ready: true, caughtUp: true, wantNames: true},
		{name: "complete", ready: true, caughtUp: true, namespaces: true, wantNames: true, wantPodsAndNamespaces: true},
	} {
		source := fakeSource{current: make(chan struct{}), knowsNamespaces: tt.namespaces}
		stages := New(source, nil)
		if tt.ready {
			stages.MarkReady()
		}
		if tt.caughtUp {
			close(source.current)
		}
		if got := stages.KnowsAllNames(); got != tt.wantNames {
			t.Errorf("%s: KnowsAllNames is %t", tt.name, got)
		}
		if got := stages.KnowsPodsAndNamespaces(); got != tt.wantPodsAndNamespaces {
			t.Errorf("%s: KnowsPodsAndNamespaces is %t", tt.name, got)
		}
	}
}

func TestBriefLagCountsAsFresh(t *testing.T) {
	for seconds, want := range map[float64]bool{0: true, 4.9: true, 5: false} {
		if got := New(fakeSource{staleSeconds: seconds}, nil).IsFresh(); got != want {
			t.Errorf("%v seconds behind: IsFresh is %t", seconds, got)
		}
	}
}
