package peer_test

import (
	"crypto/tls"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
)

// later lists changes that a later release might make to a statement about evil.Service, and how this release reads
// each.
var later = map[string]struct {
	change func(*peerv1.Statement)
	want   []string // services
	reason string   // counted; empty: none
}{
	"a port state":                       {func(st *peerv1.Statement) { st.Ports[0].State = "connect-rpc" }, nil, ""},
	"a name that is infrastructure":      {func(st *peerv1.Statement) { addService(st, "grpc.channelz.v1.Channelz") }, []string{"evil.Service"}, ""},
	"a name of another grammar":          {func(st *peerv1.Statement) { addService(st, "a/b") }, []string{"evil.Service"}, ""},
	"services in another order":          {func(st *peerv1.Statement) { addService(st, "a.A") }, []string{"a.A", "evil.Service"}, ""},
	"a field":                            {func(st *peerv1.Statement) { st.ProtoReflect().SetUnknown([]byte{0xfa, 0x7f, 1, 'x'}) }, []string{"evil.Service"}, ""},
	"a file's hash of another kind":      {func(st *peerv1.Statement) { st.Ports[0].Files = [][]byte{make([]byte, 64)} }, []string{"evil.Service"}, ""},
	"a statement that has no owner":      {func(st *peerv1.Statement) { st.Owner = nil }, []string{"pkg.A"}, "not-understood"},
	"a record of more than a MiB":        {func(st *peerv1.Statement) { st.Pod = strings.Repeat("p", 2<<20) }, []string{"pkg.A"}, "not-understood"},
	"more ports than this release reads": {func(st *peerv1.Statement) { addPorts(st, 100) }, []string{"evil.Service"}, ""},
	"ports in another order": {func(st *peerv1.Statement) {
		addPorts(st, 1)
		slices.Reverse(st.GetPorts())
	}, []string{"evil.Service"}, ""},
	"a failure with ports": {func(st *peerv1.Statement) { st.Failure = &peerv1.Failure{Reason: "half\nof it"} }, nil, ""},
}

func addService(st *peerv1.Statement, name string) {
	st.Ports[0].Services = append(st.Ports[0].Services, &peerv1.Service{Name: name})
}

func addPorts(st *peerv1.Statement, n uint32) {
	for i := range n {
		st.Ports = append(st.Ports, &peerv1.Port{Port: 50052 + i, State: "tls"})
	}
}

// A record that this release does not understand affects neither the other records of the
// message nor the peer that sent them.
func TestRecordsOfLaterReleasesAreReadAsFarAsTheyAreUnderstood(t *testing.T) {
	for name, tc := range later {
		t.Run(name, func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				a, l := start(t, "n0"), newMaliciousPeer(t, "n1")
				applyPods([]*agent{a}, pod("new", "n1", serve(t, "pkg.A")), pod("plain", "n1", serve(t, "pkg.A")))
				l.sync = func(st syncStream) error {
					changed := forgedStatement(key("new"), "n1")
					tc.change(changed)
					return sendMessages(records(l.sign(changed), l.sign(forgedStatement(key("plain"), "n1"))))(st)
				}
				l.listen(t)
				a.exchange.SetMembers([]peer.Member{a.member(), l.member()})
				a.await(t, "plain", hasKnowledge(nodecache.Known))
				if tc.reason != "" {
					rig.Until(t, testTimeout, "counted", func() bool { return a.rejected(t, tc.reason) == 1 })
				} else if got := a.dir.Owner(key("new")).Services(); !slices.Equal(got, tc.want) {
					t.Errorf("services %v, want %v", got, tc.want)
				}
				if p := a.awaitConnected(t, "n1"); p.Reason != "" {
					t.Errorf("the peer is %+v", p)
				}
			})
		})
	}
}

// awaitConnected returns a peer's status once it is connected, which is only after its first records are applied.
func (a *agent) awaitConnected(t *testing.T, node string) (status peer.PeerStatus) {
	t.Helper()
	rig.Until(t, testTimeout, node+" is connected", func() bool {
		for _, p := range a.exchange.Status() {
			if p.Node == node {
				status = p
			}
		}
		return status.State == peer.StateConnected
	})
	return status
}

// A port with a state of a later release keeps its known services.
func TestPortStateOfALaterReleaseTakesNoKnownServiceAway(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		a, l := start(t, "n0"), newMaliciousPeer(t, "n1")
		applyPods([]*agent{a}, pod("new", "n1", serve(t, "pkg.A")), pod("plain", "n1", serve(t, "pkg.A")))
		l.sync = func(st syncStream) error {
			changed := forgedStatement(key("new"), "n1")
			changed.CollectedMs += 1000
			changed.Ports[0].State = "connect-rpc"
			return sendMessages(records(l.sign(forgedStatement(key("new"), "n1"))), records(l.sign(changed), l.sign(forgedStatement(key("plain"), "n1"))))(st)
		}
		l.listen(t)
		a.exchange.SetMembers([]peer.Member{a.member(), l.member()})
		a.await(t, "plain", hasKnowledge(nodecache.Known))
		if got := a.dir.Owner(key("new")).Services(); !slices.Equal(got, []string{"evil.Service"}) {
			t.Errorf("services %v", got)
		}
	})
}

// An agent passes on the records of later releases that it holds, by Fetch and by Sync.
func TestRecordsOfLaterReleasesAreForwarded(t *testing.T) {
	a, l := start(t, "n0"), newMaliciousPeer(t, "n1")
	owners := map[string]bool{"plain": true} // whether the agent holds the record
	for name, tc := range later {
		owners[name] = tc.reason == ""
	}
	l.sync = func(st syncStream) error {
		msg := records(l.sign(forgedStatement(key("plain"), "n1")))
		for name, tc := range later {
			changed := forgedStatement(key(name), "n1")
			tc.change(changed)
			msg.Records = append(msg.Records, l.sign(changed))
		}
		return sendMessages(msg)(st)
	}
	l.listen(t)
	held := 0
	for name := range owners {
		applyPods([]*agent{a}, pod(name, "n1", serve(t, "pkg.A")))
		if later[name].reason == "" {
			held++
		}
	}
	a.exchange.SetMembers([]peer.Member{a.member(), l.member()})
	rig.Until(t, testTimeout, "all records are held", func() bool {
		for _, p := range a.exchange.Status() {
			if p.Node == "n1" {
				return p.Records == held
			}
		}
		return false
	})
	c, err := grpc.NewClient(a.address.String(), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
		Certificates: l.config.Certificates, InsecureSkipVerify: true,
	})))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	client := peerv1.NewPeerServiceClient(c)
	want := maps.Clone(owners)
	maps.DeleteFunc(want, func(_ string, isHeld bool) bool { return !isHeld })
	st, err := client.Sync(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := st.Send(&peerv1.SyncRequest{Version: 1}); err != nil {
		t.Fatal(err)
	}
	resp, err := st.Recv()
	if err != nil {
		t.Fatal(err)
	}
	if n := len(resp.GetRecords()); n != len(want) {
		t.Errorf("a stream brings %d records, want %d", n, len(want))
	}
	req := &peerv1.FetchRequest{Version: 1}
	for name := range owners {
		req.Owners = append(req.Owners, &peerv1.OwnerKey{Uid: name, Revision: "1"})
	}
	fetched, err := client.Fetch(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]bool{}
	for _, r := range fetched.GetResults() {
		if r.GetRecord() != nil {
			got[r.GetOwner().GetUid()] = true
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("a fetch brings %v, want %v", got, want)
	}
}

// A request that exceeds this release's limits gets a partial response, and the stream stays open.
func TestRequestsOfLaterReleasesAreAnsweredAsFarAsTheyFit(t *testing.T) {
	a, l := start(t, "n0"), newMaliciousPeer(t, "n1")
	a.exchange.SetMembers([]peer.Member{a.member(), l.member()})
	c, err := grpc.NewClient(a.address.String(), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
		Certificates: l.config.Certificates, InsecureSkipVerify: true,
	})))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	client := peerv1.NewPeerServiceClient(c)
	req := &peerv1.FetchRequest{Version: 9}
	for i := range 1000 {
		req.Owners = append(req.Owners, &peerv1.OwnerKey{Uid: fmt.Sprint(i)})
	}
	if resp, err := client.Fetch(t.Context(), req); err != nil || len(resp.GetResults()) == 0 {
		t.Errorf("%d results, %v", len(resp.GetResults()), err)
	}
	st, err := client.Sync(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := st.Send(&peerv1.SyncRequest{Version: 9, Sums: make([]uint64, 4096)}); err != nil {
		t.Fatal(err)
	}
	if resp, err := st.Recv(); err != nil || !resp.GetComplete() {
		t.Errorf("%v, %v", resp, err)
	}
}
