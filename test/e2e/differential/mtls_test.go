//go:build integration

package differential_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

var mtlsSeeds = flag.Uint64("mtls-seeds", conversationShapes, "number of seeds in each round with mTLS")

// callsPerSeed is how many calls a seed has, besides one conversation.
const callsPerSeed = 3

// A strict server rejects the direct client, so each client has its own server.
//
//	        ┌─▶ client ─▶ sidecar ═ mTLS ═ sidecar ─▶ server ─┐
//	seed ───┤                                                 ├─▶ oracle
//	        └─▶ client ─────────────────────────────▶ server ─┘
func TestMTLSIsNeverWorseThanADirectConnection(t *testing.T) {
	for _, mode := range []string{mtls.Permissive, mtls.Strict} {
		t.Run(mode, func(t *testing.T) {
			n := testbed.NewTLSNode(t, nil)
			w := &mtlsWorld{t: t, node: n, mode: mode, journal: journal{excused: map[string]int{}}}
			w.direct, w.proxied = startPodPair(n, mtls.Disabled), startPodPair(n, mode)
			w.proxied.waitEncrypted(t)
			for i, e := range []event{nodeStarts, agentHangs, agentIsKilled, agentRestarts} {
				w.playEvent(e)
				if w.playRound(*firstSeed + uint64(i)**mtlsSeeds); w.journal.hasFailed() {
					t.Fatalf("after %s (begin with a seed by -seed):\n%s", e, &w.journal)
				}
			}
			excused := map[string]int{}
			t.Logf("%d pairs of calls and conversations compared; excused: %v", w.journal.addCounts(excused), excused)
		})
	}
}

// mtlsWorld is a node with two pairs of pods.
type mtlsWorld struct {
	t               *testing.T
	node            *testbed.TLSNode
	mode            string
	event           event // the last one
	direct, proxied *podPair
	journal         journal
}

// playEvent applies an event while streams and connections are open.
func (w *mtlsWorld) playEvent(e event) {
	for _, byClusterIP := range []bool{false, true} {
		direct, proxied := w.direct.newClient(byClusterIP), w.proxied.newClient(byClusterIP)
		w.t.Cleanup(direct.close)
		w.t.Cleanup(proxied.close)
		for _, k := range []kind{bidiStream, webSocket, rawTCP} {
			c := call{Kind: k, RequestSize: 10}
			finishDirect, finishProxied := direct.hold(w.t.Context(), c), proxied.hold(w.t.Context(), c)
			defer func() { w.judgeCall("an open call", byClusterIP, c, finishDirect(), finishProxied()) }()
		}
	}
	switch w.event = e; e {
	case agentHangs:
		w.node.Agent.Pause()
	case agentIsKilled:
		w.node.Agent.Kill()
	case agentRestarts:
		w.node.RestartAgent()
		w.proxied.waitEncrypted(w.t)
	default:
	}
}

// playRound plays the round's seeds to every address.
func (w *mtlsWorld) playRound(first uint64) {
	eachSeed := func(play func(seed uint64)) {
		for seed := first; seed < first+*mtlsSeeds && !w.journal.hasFailed(); seed++ {
			play(seed)
		}
	}
	var all sync.WaitGroup
	for _, l := range lanes {
		all.Go(func() { eachSeed(func(seed uint64) { w.compareConversation(l, generateConversation(seed)) }) })
	}
	for _, byClusterIP := range []bool{false, true} {
		all.Go(func() { eachSeed(func(seed uint64) { w.compareCalls(byClusterIP, seed) }) })
	}
	all.Wait()
}

func (w *mtlsWorld) compareCalls(byClusterIP bool, seed uint64) {
	direct, proxied := w.direct.newClient(byClusterIP), w.proxied.newClient(byClusterIP)
	defer direct.close()
	defer proxied.close()
	r := rand.New(rand.NewPCG(seed, 4))
	for range callsPerSeed {
		c := generateCall(r, history{maxStreams: w.proxied.service.maxStreams})
		want := direct.doAll(w.t.Context(), c)
		for i, got := range proxied.doAll(w.t.Context(), c) {
			if !w.judgeCall(fmt.Sprint("seed ", seed), byClusterIP, c, want[i], got) {
				return
			}
		}
	}
}

// judgeCall records the oracle's verdict, and reports whether the comparison passed.
func (w *mtlsWorld) judgeCall(name string, byClusterIP bool, c call, direct, proxied outcome) bool {
	proxied.content = strings.ReplaceAll(proxied.content, " "+identityHeader, "")
	pair := comparison{situation{event: w.event}, c, direct, proxied}
	excuse, err := pair.verdict()
	if excuse != nil && !byClusterIP { // no exception for gRPC or HTTP applies to a tunnel
		err = pair.difference()
	}
	if w.journal.count(excuse); err != nil {
		w.journal.failf("%s to %s: %v\n      call:    %v\n      direct:  %v\n      sidecar: %v",
			name, w.proxied.address(byClusterIP, targetPort), err, c, direct, proxied)
	}
	return err == nil
}

func (w *mtlsWorld) compareConversation(l lane, c conversation) {
	if l.isGRPC && !l.isOnlyMarked && l.byClusterIP && !c.Client.Opens {
		w.journal.count(&awaitedClient)
		return
	}
	var direct transcript
	var other sync.WaitGroup
	other.Go(func() { direct = w.direct.converse(w.t.Context(), l, c) })
	proxied := w.proxied.converse(w.t.Context(), l, c)
	other.Wait()
	switch {
	case direct.err() != nil:
		w.journal.failf("%s: the test is wrong: %+v fails directly:\n%v", l.name, c, direct.err())
	case proxied.err() != nil:
		w.journal.failf("%s: %+v:\n%v", l.name, c, proxied.err())
	case !proxied.isTunneled && (w.mode == mtls.Strict || w.event.isHealthy()):
		w.journal.failf("%s: %+v was in plaintext", l.name, c)
	}
	w.journal.count(nil)
}
