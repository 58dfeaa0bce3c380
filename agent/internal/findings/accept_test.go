package findings

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"
	"github.com/fingerpost/fingerpost/agent/peer"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// receiver is the agent of the node "self". It verifies real signatures, and does not know the key of "stranger".
type receiver struct {
	*Gossip
	now        time.Time
	identities map[string]*peer.Identity
}

func newReceiver(t *testing.T) *receiver {
	r, nodes := &receiver{now: time.Now(), identities: map[string]*peer.Identity{}}, map[peer.Fingerprint]string{}
	for _, node := range []string{"a", "b", "outside", "stranger"} {
		id, err := peer.NewIdentity(node)
		if err != nil {
			t.Fatal(err)
		}
		r.identities[node], nodes[id.Fingerprint()] = id, node
	}
	r.Gossip = New(Options{
		Node: "self",
		NodesOf: func(namespace string) []string {
			return map[string][]string{"shop": {"a", "b", "self", "stranger"}, "elsewhere": {"a", "b"}}[namespace]
		},
		Trust: func(key peer.Fingerprint, _ []byte) (string, bool) { return nodes[key], nodes[key] != "stranger" },
	})
	return r
}

// signed returns a node's finding that a pod of cart fails, after a change.
func (r *receiver) signed(node string, change func(*finding)) *findingsv1.SignedFinding {
	f := &finding{key: key{subject{cart, "pod"}, node}, reason: callstats.DemotedFailing, time: r.now.UnixMilli()}
	if change != nil {
		change(f)
	}
	f.sign(r.identities[node].Sign)
	return f.signed
}

func TestOnlyAuthenticFindingsFromTheNamespacesNodesAreAccepted(t *testing.T) {
	r := newReceiver(t)
	altered, shortKey, garbage := r.signed("a", nil), r.signed("a", nil), r.signed("a", nil)
	altered.Finding = r.signed("a", func(f *finding) { f.member = "other" }).Finding
	shortKey.PublicKey, garbage.Finding = shortKey.PublicKey[1:], []byte{0xff}
	withdraw := func(f *finding) { f.reason, f.time = "", f.time+1 }
	skew := 2 * maxClockSkew.Milliseconds()
	for _, step := range []struct {
		name   string
		signed *findingsv1.SignedFinding
		want   result
	}{
		{"empty", nil, notUnderstood},
		{"garbage", garbage, notUnderstood},
		{"short key", shortKey, notUnderstood},
		{"too large", r.signed("a", func(f *finding) { f.member = strings.Repeat("x", maxSize) }), notUnderstood},
		{"unknown reason", r.signed("a", func(f *finding) { f.reason = "hot" }), notUnderstood},
		{"altered", altered, badSignature},
		{"unknown key", r.signed("stranger", nil), unknownKey},
		{"another node's name", r.signed("a", func(f *finding) { f.node = "b" }), unknownKey},
		{"signer outside the namespace", r.signed("outside", nil), notHosted},
		{"receiver outside the namespace", r.signed("a", func(f *finding) { f.pool = poolOf("elsewhere") }), notHosted},
		{"invented namespace", r.signed("a", func(f *finding) { f.pool = poolOf("invented") }), notHosted},
		{"old", r.signed("a", func(f *finding) { f.time -= skew }), clockSkew},
		{"future", r.signed("a", func(f *finding) { f.time += skew }), clockSkew},
		{"withdrawal of nothing", r.signed("a", withdraw), redundant},
		{"valid", r.signed("a", nil), accepted},
		{"duplicate", r.signed("a", nil), redundant},
		{"withdrawal by another node", r.signed("b", func(f *finding) { withdraw(f); f.node = "a" }), unknownKey},
		{"withdrawal", r.signed("a", withdraw), accepted},
		{"late copy", r.signed("a", nil), redundant},
	} {
		if got := r.receiveFinding("outside", step.signed, r.now); got != step.want {
			t.Errorf("%s: got %s, want %s", step.name, got, step.want)
		}
	}
	if r.table.total != 1 || r.namespaces["invented"] != nil {
		t.Errorf("rejected findings left state: %v, %v", r.table.pools, r.namespaces)
	}
}

func TestPodIsFailingOnlyIfTwoNodesAgree(t *testing.T) {
	for _, reason := range []string{callstats.DemotedSlow, callstats.DemotedFailing} {
		r := newReceiver(t)
		r.receiveFinding("a", r.signed("a", nil), r.now)
		r.receiveFinding("a", r.signed("b", func(f *finding) { f.reason = reason }), r.now)
		want := []balance.Finding{{Member: "pod", Reason: reason, Nodes: 2}}
		if got := r.table.confirmed(cart, "self"); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestPeerCannotExceedTheLimitsOfANamespace(t *testing.T) {
	r := newReceiver(t)
	expect := func(member int, want result) {
		t.Helper()
		signed := r.signed("a", func(f *finding) { f.member = fmt.Sprint(member) })
		if got := r.receiveFinding("a", signed, r.now); got != want {
			t.Fatalf("member %d: got %s, want %s", member, got, want)
		}
	}
	for i := range namespaceBurst {
		expect(i, accepted)
	}
	r.now = r.now.Add(time.Millisecond)
	expect(0, overLimit) // the rate
	r.now = r.now.Add(time.Second)
	expect(0, accepted)
	expect(namespaceBurst, overLimit) // the table

	err := r.Serve(t.Context(), "a", &findingsv1.ShareRequest{Findings: make([]*findingsv1.SignedFinding, maxBatch+1)})
	if status.Code(err) != codes.InvalidArgument {
		t.Errorf("an oversized request returned %v", err)
	}
}
