package peer_test

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/nodecache"
)

// A record is accepted even if its descriptors exceed this agent's budget, or never arrive.
func TestRecordCountsWithoutDescriptorsThatAreNotKeptOrDoNotCome(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		files := map[string][][]byte{}
		for owner, sizes := range map[string][]int{"small": {1000}, "large": {3 << 20, 3 << 20, 3 << 20, 3 << 20}, "missing": {2000}} {
			for n, size := range sizes {
				files[owner] = append(files[owner], bytes.Repeat([]byte{owner[0], byte(n)}, size/2))
			}
		}
		a, l := start(t, "n0"), newMaliciousPeer(t, "n1")
		l.sync = func(st syncStream) error {
			msg, contents := records(), map[string][]byte{}
			for owner, fs := range files {
				st := forgedStatement(key(owner), "n1")
				for _, f := range fs {
					sum := sha256.Sum256(f)
					st.Ports[0].Files = append(st.Ports[0].Files, sum[:])
					if owner != "missing" {
						contents[string(sum[:])] = f
					}
				}
				slices.SortFunc(st.Ports[0].Files, bytes.Compare)
				msg.Records = append(msg.Records, l.sign(st))
			}
			if err := st.Send(msg); err != nil {
				return err
			}
			for {
				req, err := st.Recv()
				if err != nil {
					return err
				}
				for _, sum := range req.GetFiles() {
					if f := contents[string(sum)]; f != nil {
						if err := st.Send(&peerv1.SyncResponse{Files: []*peerv1.File{{Content: f}}}); err != nil {
							return err
						}
					}
				}
			}
		}
		l.listen(t)
		for owner := range files {
			applyPods([]*agent{a}, pod(owner, "n1", serve(t, "pkg.A")))
		}
		a.exchange.SetMembers([]peer.Member{a.member(), l.member()})
		for owner, want := range map[string]nodecache.Omission{"small": "", "large": nodecache.OmittedByPeer, "missing": nodecache.OmittedByPeer} {
			a.await(t, owner, hasKnowledge(nodecache.Known))
			if p := a.dir.Owner(key(owner)).Info.Ports[0]; p.Omitted != want || p.Services[0].Name != "evil.Service" || (len(p.Files) > 0) != (want == "") {
				t.Errorf("%s: omitted %q, %d files, services %v", owner, p.Omitted, len(p.Files), p.Services)
			}
		}
		if p := a.awaitConnected(t, "n1"); p.Records != 3 {
			t.Errorf("the peer is %+v", p)
		}
	})
}
