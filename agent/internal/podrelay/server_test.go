package podrelay

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
)

// sentMessages is a stream that keeps its messages.
type sentMessages struct {
	ServerStream
	all []*peerv1.WatchPodsResponse
}

func (s *sentMessages) Send(m *peerv1.WatchPodsResponse) error {
	s.all = append(s.all, m)
	return nil
}

func sendList(t testing.TB, pods []*podrecord.Pod, digests [][]byte) []*peerv1.WatchPodsResponse {
	s, stream := NewServer(ServerOptions{List: func(context.Context) ([]*podrecord.Pod, error) { return pods, nil }}), &sentMessages{}
	if err := s.sendList(t.Context(), digests, stream); err != nil {
		t.Fatal(err)
	}
	return stream.all
}

func TestLargeWorkloadIsSentInSeveralMessages(t *testing.T) {
	var pods []*podrecord.Pod
	for i := range 5000 {
		pods = append(pods, newPod("prod", fmt.Sprint(strings.Repeat("a", 240), i), "job", "1", "far", "192.0.2.1"))
	}
	received := 0
	for _, m := range sendList(t, pods, make([][]byte, bucketCount)) {
		if len(m.GetPods()) > maxMessageBytes {
			t.Errorf("a message of %d bytes", len(m.GetPods()))
		}
		decoded, _ := podrecord.Decode(m.GetPods())
		received += len(decoded)
	}
	if received != len(pods) {
		t.Errorf("%d pods of %d", received, len(pods))
	}
}

// BenchmarkList150k measures a relay's cost of starting a stream, excluding gRPC and TLS.
func BenchmarkList150k(b *testing.B) {
	var pods []*podrecord.Pod
	for i := range 150_000 {
		p := podtest.TypicalPod(i)
		p.Spec.NodeName = nodeName(i % 5000)
		pods = append(pods, podrecord.Convert(p))
	}
	var equal [][]byte
	for _, bucket := range splitIntoBuckets(pods) {
		equal = append(equal, digestOf(bucket))
	}
	for name, digests := range map[string][][]byte{"first": make([][]byte, bucketCount), "further": equal} {
		b.Run(name, func(b *testing.B) {
			bytes := 0
			for b.Loop() {
				for _, m := range sendList(b, pods, digests) {
					bytes += proto.Size(m)
				}
			}
			b.ReportMetric(float64(bytes)/float64(b.N), "sent-B/op")
			b.ReportMetric(float64(len(podrecord.Encode(pods[:1]))), "B/change")
		})
	}
}
