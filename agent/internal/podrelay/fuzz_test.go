package podrelay

import (
	"bytes"
	"io"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

// scriptedRelay is a stream that ends after its responses.
type scriptedRelay struct {
	respond   func(*peerv1.WatchPodsRequest) []*peerv1.WatchPodsResponse
	responses []*peerv1.WatchPodsResponse
}

func (s *scriptedRelay) Send(request *peerv1.WatchPodsRequest) error {
	s.responses = s.respond(request)
	return nil
}

func (s *scriptedRelay) Recv() (*peerv1.WatchPodsResponse, error) {
	if len(s.responses) == 0 {
		return nil, io.EOF
	}
	m := s.responses[0]
	s.responses = s.responses[1:]
	return m, nil
}

func (s *scriptedRelay) receiver() *receiver {
	return &receiver{stream: s, silent: time.NewTimer(silenceTimeout), budget: streamBudget}
}

func clusterPods() []*podrecord.Pod {
	return []*podrecord.Pod{
		appPod(1, "n1", "192.0.2.1"), appPod(2, "n2", ""), appPod(7, "n2", "2001:db8::1"),
		podrecord.Convert(podtest.TypicalPod(1)),
	}
}

// podSeeds returns encoded pods that are equal to clusterPods, or differ from them.
func podSeeds() [][]byte {
	moved := podrecord.Encode([]*podrecord.Pod{appPod(1, "n1", "203.0.113.1"), appPod(500, "n1", "203.0.113.1")})
	// A pod's encoding ends with the number of its further addresses.
	withMore := func(more ...byte) []byte { return slices.Concat(moved[:len(moved)-1], more) }
	return [][]byte{podrecord.Encode(clusterPods()), moved, withMore(1, 4, 192, 0, 2, 9), withMore(2, 0, 0), moved[:20], {}}
}

func hasSamePods(a, b []*podrecord.Pod) bool {
	for _, p := range a {
		if !slices.ContainsFunc(b, p.IsEqual) {
			return false
		}
	}
	return len(a) == len(b)
}

// FuzzResponse checks that pods survive being relayed, and that one relay cannot outvote two others.
func FuzzResponse(f *testing.F) {
	for _, pods := range podSeeds() {
		f.Add(pods, "prod/app-2")
	}
	honest := clusterPods()
	f.Fuzz(func(t *testing.T, pods []byte, deleted string) {
		data := bytes.Clone(pods)
		relay := &scriptedRelay{responses: []*peerv1.WatchPodsResponse{{Pods: data, Deleted: []string{deleted}}}}
		_, changes, err := relay.receiver().receive()
		if err != nil {
			return
		}
		clear(data) // no pod may keep the message in memory
		again, err := podrecord.Decode(podrecord.Encode(changes.Pods))
		if err != nil || !hasSamePods(again, changes.Pods) {
			t.Fatalf("the pods changed when they were encoded: %v", err)
		}
		for _, p := range changes.Pods {
			if slices.Contains(p.More, netip.Addr{}) {
				t.Errorf("pod %v has the addresses %v", p.Key(), p.More)
			}
		}
		var m majority
		m.addVoter(0, honest)
		m.addVoter(1, honest)
		if changed := slices.Concat(m.addVoter(2, changes.Pods), m.update(2, changes)); len(changed) > 0 {
			t.Errorf("one relay changed %v", changed)
		}
		m.removeVoter(2)
		if !m.isCurrent() || len(m.ballots) != len(honest) || !hasSamePods(m.likelyPods(), honest) {
			t.Errorf("a removed relay left %d ballots, of which %d are undecided", len(m.ballots), m.undecided)
		}
	})
}

// FuzzList checks that a caller receives exactly the relay's pods, whichever pods its request has digests of.
func FuzzList(f *testing.F) {
	for _, pods := range podSeeds() {
		f.Add(pods)
	}
	want := clusterPods()
	f.Fuzz(func(t *testing.T, pods []byte) {
		likely, err := podrecord.Decode(pods)
		if err != nil {
			return
		}
		relay := &scriptedRelay{respond: func(r *peerv1.WatchPodsRequest) []*peerv1.WatchPodsResponse {
			return sendList(t, want, r.GetDigests())
		}}
		if got, err := relay.receiver().receiveList(likely); err != nil || !hasSamePods(want, got) {
			t.Errorf("received %d pods that are not the relay's %d: %v", len(got), len(want), err)
		}
	})
}
