package liveness

import (
	"crypto/ed25519"
	"errors"
	"io"
	"math"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
)

// oneMessage is a stream that ends after its message.
type oneMessage struct {
	peer.ObserveStream
	message *peerv1.ObserveMessage
}

func (s *oneMessage) Recv() (m *peerv1.ObserveMessage, err error) {
	if m, s.message = s.message, nil; m == nil {
		return nil, io.EOF
	}
	return m, nil
}

// FuzzObserveMessage signs a report as the agent of n1, overwrites fields of the signed report with envelope, and has
// n2 forward it to n0. Only a report that its observer signed is stored and forwarded, and one observer cannot make a
// node lost.
func FuzzObserveMessage(f *testing.F) {
	var members []peer.Member
	ids := map[string]*peer.Identity{}
	for _, node := range []string{"n0", "n1", "n2", "n3", "n4"} {
		id, err := peer.NewIdentity(node)
		if err != nil {
			f.Fatal(err)
		}
		ids[node], members = id, append(members, peer.Member{Node: node, Keys: []peer.Fingerprint{id.Fingerprint()}})
	}
	encode := func(m proto.Message) []byte {
		data, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		return data
	}
	valid := encode(&peerv1.Report{Observer: "n1", TimeMs: 1, Silent: []string{"n4", "n3", "n3", "nobody"}})
	f.Add(valid, []byte{}, int64(0))
	f.Add(valid, encode(&peerv1.SignedReport{Signature: make([]byte, 64)}), int64(math.MaxInt64))
	f.Add(encode(&peerv1.Report{Observer: "n0", TimeMs: 1, Silent: []string{"n3"}}), []byte{}, int64(-1))
	f.Add(encode(&peerv1.Report{Observer: "n1", TimeMs: math.MaxInt64}), []byte{}, int64(1))
	f.Add([]byte{0x0a, 0xff}, []byte{}, int64(math.MinInt64))
	for _, size := range []int{100, 17 << 10} {
		f.Add(valid, protowire.AppendBytes(protowire.AppendTag(nil, 99, protowire.BytesType), make([]byte, size)), int64(0))
	}
	transport := peer.NewTransport(ids["n0"], nil)
	transport.Retain(members)
	exchange := peer.New(peer.Options{Node: "n0", Identity: ids["n0"], Network: transport})
	f.Fuzz(func(t *testing.T, report, envelope []byte, announced int64) {
		signature, key, _ := ids["n1"].Sign(signedBytes(report))
		signed := &peerv1.SignedReport{Report: report, Signature: signature, PublicKey: key}
		if (proto.UnmarshalOptions{Merge: true}).Unmarshal(envelope, signed) != nil {
			return
		}
		m := New(Options{Node: "n0", Identity: ids["n0"], Transport: transport, Exchange: exchange})
		m.SetMembers(members)
		from, errFrom := m.add("n2", false)
		to, errTo := m.add("n3", true)
		if err := errors.Join(errFrom, errTo); err != nil {
			t.Fatal(err)
		}
		message := &peerv1.ObserveMessage{Reports: []*peerv1.SignedReport{signed}, ApiServerAnswersMs: announced}
		err := m.receive(from, &oneMessage{message: message})
		now := time.Now()
		m.clean(now) // retries a deferred report
		if m.announced.latest > now.Add(clockDifference).UnixMilli() {
			t.Errorf("accepted the announcement %d, which hides later ones", m.announced.latest)
		}
		var forwarded []*peerv1.SignedReport
		for _, next := range m.nextMessages(to) {
			forwarded = append(forwarded, next.GetReports()...)
		}
		reports := m.view.Reports()
		if len(reports) != len(forwarded) || len(reports) == 0 && len(envelope) == 0 && slices.Equal(report, valid) {
			t.Fatalf("stored %d reports and forwarded %d: %v", len(reports), len(forwarded), err)
		}
		for _, r := range reports {
			if err != nil || r.Observer != "n1" || !ed25519.Verify(key, signedBytes(signed.GetReport()), signed.GetSignature()) {
				t.Errorf("accepted %+v without its observer's signature, or with the error %v", r, err)
			}
			if len(r.Silent) > maxSilent || !slices.IsSorted(r.Silent) || r.Time > now.Add(maxClockSkew).UnixMilli() {
				t.Errorf("accepted the invalid report %+v", r)
			}
			if added := proto.Size(forwarded[0]) - len(signed.GetReport()); added > 17<<10 {
				t.Errorf("forwarded %d unsigned bytes", added)
			}
		}
		for i := range 4 {
			m.view.Tick(now.Add(time.Duration(i) * maxSuspicionTime))
		}
		for _, n := range m.Status().Nodes {
			if n.State == Lost || len(reports) == 0 && n.State != Answers {
				t.Errorf("node %s is %s after the reports %+v", n.Node, n.State, reports)
			}
		}
	})
}
