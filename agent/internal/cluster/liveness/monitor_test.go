package liveness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/internal/testing/measure"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/nodecache"
)

// testTimeout bounds each wait. Only an overloaded machine needs that long.
const testTimeout = 30 * time.Second

// testAgent is an agent that runs only the monitor, on its own address.
type testAgent struct {
	*Monitor
	identity  *peer.Identity
	transport *peer.Transport
	exchange  *peer.Exchange
	member    peer.Member
	apiServer atomic.Int64 // what APIServerAnswers was called with, in milliseconds
	metrics   *prometheus.Registry
}

// rejections returns how often something was rejected for the reason.
func (a *testAgent) rejections(t *testing.T, reason string) float64 {
	t.Helper()
	return measure.Metric(t, a.metrics, "fingerpost_peer_rejected_total", reason)
}

// startAgents starts the agents of a cluster, which know one another.
func startAgents(t *testing.T, n int) []*testAgent {
	t.Helper()
	var agents []*testAgent
	for i := range n {
		agents = append(agents, startAgent(t, fmt.Sprint("n", i)))
	}
	setMembers(agents)
	return agents
}

func startAgent(t *testing.T, node string) *testAgent {
	t.Helper()
	id, err := peer.NewIdentity(node)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	a := &testAgent{identity: id, transport: peer.NewTransport(id, nil), metrics: prometheus.NewRegistry()}
	a.exchange = peer.New(peer.Options{
		Node: node, Directory: peer.WrapDirectory(nodecache.New(nodecache.Options{})), Identity: id, Network: a.transport, Scheduler: schedule.New(schedule.Options{}),
		Metrics: a.metrics,
	})
	a.member = peer.Member{Node: node, Address: l.Addr().(*net.TCPAddr).AddrPort(), Keys: []peer.Fingerprint{id.Fingerprint()}}
	a.Monitor = New(Options{
		Node: node, Identity: id, Transport: a.transport, Exchange: a.exchange, APIServerAnswers: func(at time.Time) { a.apiServer.Store(at.UnixMilli()) },
	})
	a.StartReporting()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = a.transport.Serve(ctx, l, a.exchange) })
	running.Go(func() { a.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return a
}

// setMembers gives every agent the full membership, plus others.
func setMembers(agents []*testAgent, others ...peer.Member) { setMembersOf(agents, agents, others...) }

// setMembersOf gives some agents the full membership, plus others.
func setMembersOf(some, all []*testAgent, others ...peer.Member) {
	members := slices.Clone(others)
	for _, a := range all {
		members = append(members, a.member)
	}
	for _, a := range some {
		a.exchange.SetMembers(members)
		a.SetMembers(members)
	}
}

// waitConnected waits until every agent receives heartbeats from its peers.
func waitConnected(t *testing.T, agents []*testAgent) {
	t.Helper()
	rig.Eventually(t, testTimeout, func() error {
		for _, a := range agents {
			a.mu.Lock()
			missing := slices.DeleteFunc(a.view.Observed(), func(node string) bool { return node == "liar" })
			for s := range a.streams {
				if s.isClient {
					missing = slices.DeleteFunc(missing, func(node string) bool { return node == s.node })
				}
			}
			a.mu.Unlock()
			if len(missing) > 0 {
				return fmt.Errorf("the agent of %s does not hear %v", a.node, missing)
			}
		}
		return nil
	})
}

// silentTo returns the observers that report the node as silent, in this agent's view.
func (a *testAgent) silentTo(node string) []string {
	for _, n := range a.Status().Nodes {
		if n.Node == node {
			return n.Silent
		}
	}
	return nil
}

// liar is a trusted agent that sends whatever the test specifies.
type liar struct {
	t         *testing.T
	identity  *peer.Identity
	transport *peer.Transport
	member    peer.Member
	observes  string // a node that it observes, as the others see it
}

// addLiar adds a liar to the members.
func addLiar(t *testing.T, agents []*testAgent) *liar {
	t.Helper()
	id, err := peer.NewIdentity("liar")
	if err != nil {
		t.Fatal(err)
	}
	l := &liar{t: t, identity: id, transport: peer.NewTransport(id, nil)}
	l.member = peer.Member{Node: "liar", Address: netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(rig.FreePort(t))), Keys: []peer.Fingerprint{id.Fingerprint()}}
	setMembers(agents, l.member)
	var members []peer.Member
	for _, a := range agents {
		members = append(members, a.member)
	}
	l.transport.Retain(members)
	t.Cleanup(func() { l.transport.Retain(nil) })
	for _, n := range agents[0].Status().Nodes {
		if slices.Contains(n.Observers, "liar") {
			l.observes = n.Node
		}
	}
	if l.observes == "" {
		t.Fatal("the liar observes no node")
	}
	return l
}

// report returns a signed report.
func (l *liar) report(observer string, at time.Time, silent ...string) *peerv1.SignedReport {
	l.t.Helper()
	signed, err := sign(l.identity, Report{Observer: observer, Time: at.UnixMilli(), Silent: silent})
	if err != nil {
		l.t.Fatal(err)
	}
	return signed
}

// send sends reports to an agent on a dedicated stream, which closes when the test ends.
func (l *liar) send(t *testing.T, to *testAgent, reports ...*peerv1.SignedReport) peer.ObserveStream {
	t.Helper()
	o, err := l.transport.Observe(t.Context(), to.member)
	if err == nil {
		err = o.Send(&peerv1.ObserveMessage{Reports: reports})
	}
	if err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv returns the agent's status
		t.Fatal(err)
	}
	return o
}

// A report and its retraction reach all agents, including agents that join later, regardless of which agent receives it
// first.
func TestReportReachesEveryAgent(t *testing.T) {
	agents := startAgents(t, 10)
	l := addLiar(t, agents)
	waitConnected(t, agents)
	wait := func(want ...string) {
		t.Helper()
		rig.Eventually(t, testTimeout, func() error {
			for _, a := range agents {
				if got := a.silentTo(l.observes); !slices.Equal(got, want) {
					return fmt.Errorf("to the agent of %s, node %s is silent to %v, want %v", a.node, l.observes, got, want)
				}
			}
			return nil
		})
	}
	l.send(t, agents[4], l.report("liar", time.Now(), l.observes))
	wait("liar")
	agents = append(agents, startAgent(t, "late"))
	setMembers(agents, l.member)
	for _, n := range agents[0].Status().Nodes { // the new node has moved the observers
		if slices.Contains(n.Observers, "liar") && n.Node == l.observes {
			wait("liar")
		}
	}
	l.send(t, agents[7], l.report("liar", time.Now()))
	wait()
}

// Forged and invalid reports have no effect.
func TestForgedReportsChangeNothing(t *testing.T) {
	agents := startAgents(t, 5)
	l := addLiar(t, agents)
	waitConnected(t, agents)
	names := make([]string, maxSilent+1)
	for i := range names {
		names[i] = fmt.Sprint("n", i)
	}
	now := time.Now()
	withKeyOfAnother := l.report("n1", now, "n2")
	_, withKeyOfAnother.PublicKey, _ = agents[1].identity.Sign(nil)
	changed := l.report("liar", now.Add(time.Millisecond), l.observes) // newer than the valid one
	changed.Signature[3]++
	broken := l.report("liar", now, l.observes)
	broken.Report = []byte{0x0a, 0xff}
	for name, tc := range map[string]struct {
		report *peerv1.SignedReport
		reason string
		ended  bool // the stream
	}{
		"the name of another agent":             {l.report("n1", now, "n2"), unknownKey, false},
		"the name and key of another agent":     {withKeyOfAnother, badSignature, true},
		"a changed signature":                   {changed, badSignature, true},
		"no report at all":                      {broken, malformed, true},
		"more nodes than an agent observes":     {l.report("liar", now, names...), notUnderstood, false},
		"a name that is too long":               {l.report("liar", now, strings.Repeat("n", maxNameLength+1)), notUnderstood, false},
		"a time that has not come":              {l.report("liar", now.Add(time.Hour), l.observes), future, false},
		"nodes that it does not observe, or no": {l.report("liar", now, "liar", "nobody"), "", false},
	} {
		t.Run(name, func(t *testing.T) {
			a := agents[0]
			before := a.rejections(t, tc.reason)
			a.mu.Lock()
			clear(a.avoided)
			a.mu.Unlock()
			o := l.send(t, a, tc.report)
			if tc.ended {
				rig.Eventually(t, testTimeout, func() error {
					if _, err := o.Recv(); err == nil {
						return errors.New("the stream is still open")
					}
					return nil
				})
			}
			rig.Eventually(t, testTimeout, func() error {
				if tc.reason != "" && a.rejections(t, tc.reason) == before {
					return fmt.Errorf("nothing was rejected as %s", tc.reason)
				}
				return nil
			})
			for _, a := range agents {
				for _, n := range a.Status().Nodes {
					if n.State != Answers {
						t.Errorf("to the agent of %s, node %s is %s", a.node, n.Node, n.State)
					}
				}
			}
		})
	}
}

// During a rollout an agent may get a report before its own watch shows the key.
func TestReportCountsOnceItsKeyIsKnown(t *testing.T) {
	agents := startAgents(t, 3)
	l := addLiar(t, agents)
	waitConnected(t, agents)
	old := l.member
	var err error
	if l.identity, err = peer.NewIdentity("liar"); err != nil {
		t.Fatal(err)
	}
	l.transport = peer.NewTransport(l.identity, nil)
	l.transport.Retain([]peer.Member{agents[0].member})
	t.Cleanup(func() { l.transport.Retain(nil) })
	l.member.Keys = []peer.Fingerprint{l.identity.Fingerprint()}
	setMembersOf(agents[:1], agents, l.member)
	setMembersOf(agents[1:], agents, old)

	l.send(t, agents[0], l.report("liar", time.Now(), l.observes))
	rig.Eventually(t, testTimeout, func() error {
		if agents[1].rejections(t, unknownKey) == 0 || len(agents[1].silentTo(l.observes)) > 0 {
			return errors.New("the report has not come, or counts already")
		}
		return nil
	})
	setMembers(agents, l.member)
	rig.Eventually(t, testTimeout, func() error {
		if got := agents[1].silentTo(l.observes); !slices.Equal(got, []string{"liar"}) {
			return fmt.Errorf("node %s is silent to %v", l.observes, got)
		}
		return nil
	})
}

// An agent that floods its peers is banned.
func TestAgentThatSendsTooMuchIsAvoided(t *testing.T) {
	agents := startAgents(t, 1)
	l := addLiar(t, agents)
	o := l.send(t, agents[0])
	rig.Eventually(t, testTimeout, func() error {
		for range 1000 {
			if o.Send(&peerv1.ObserveMessage{}) != nil {
				return nil
			}
		}
		return errors.New("the stream is still open")
	})
	if agents[0].rejections(t, tooMuch) == 0 {
		t.Error("no rejection was counted")
	}
	for again := l.send(t, agents[0]); ; {
		if _, err := again.Recv(); err != nil {
			if status.Code(err) != codes.ResourceExhausted {
				t.Errorf("the next stream ends with %v", err)
			}
			return
		}
	}
}

// The announcement that the API server has recovered reaches every agent once.
func TestAnnouncementOfTheAPIServerReachesEveryAgent(t *testing.T) {
	agents := startAgents(t, 8)
	waitConnected(t, agents)
	at := time.Now()
	agents[3].AnnounceAPIServer(at)
	rig.Eventually(t, testTimeout, func() error {
		for i, a := range agents {
			if got := a.apiServer.Load(); i != 3 && got != at.UnixMilli() {
				return fmt.Errorf("the agent of n%d has heard %d, want %d", i, got, at.UnixMilli())
			}
		}
		return nil
	})
	if got := agents[3].apiServer.Load(); got != 0 {
		t.Errorf("the agent that has said it hears it from others: %d", got)
	}
	(*Monitor)(nil).AnnounceAPIServer(at) // peers are off
}

// A probe distinguishes a reachable host from an unreachable one.
func TestCheckOfANode(t *testing.T) {
	listen := func(serve func(net.Conn)) netip.AddrPort {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var serving sync.WaitGroup
		serving.Go(func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return
				}
				serving.Go(func() { defer c.Close(); serve(c) })
			}
		})
		t.Cleanup(func() { l.Close(); serving.Wait() })
		return l.Addr().(*net.TCPAddr).AddrPort()
	}
	hangs := listen(func(c net.Conn) { _, _ = c.Read(make([]byte, 1<<16)); _, _ = c.Read(make([]byte, 1)) })
	says := listen(func(c net.Conn) { _, _ = c.Read(make([]byte, 1<<16)); _, _ = c.Write([]byte{21}) })
	closes := listen(func(net.Conn) {})
	refuses := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(rig.FreePort(t)))
	drops := dropping(t)

	for name, tc := range map[string]struct {
		agent, kubelet     netip.AddrPort
		answers, uncertain bool
	}{
		"the agent answers":                                 {agent: says, kubelet: drops, answers: true},
		"the agent is gone":                                 {agent: refuses, kubelet: drops, answers: true},
		"the agent closes the connection":                   {agent: closes, kubelet: drops, answers: true},
		"the agent hangs, and the kubelet answers":          {agent: hangs, kubelet: says, answers: true},
		"the agent hangs, and there is no kubelet":          {agent: hangs, kubelet: refuses, answers: true},
		"a firewall hides the agent":                        {agent: drops, kubelet: says, answers: true},
		"the agent hangs, and a firewall hides the kubelet": {agent: hangs, kubelet: drops, uncertain: true},
		"every process hangs":                               {agent: hangs, kubelet: hangs},
		"every packet is lost":                              {agent: drops, kubelet: drops},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			// A busy machine may keep an answer for longer than a check waits.
			rig.Eventually(t, testTimeout, func() error {
				r := checkNode(t.Context(), "n1", tc.agent, tc.kubelet)
				if r.answers != tc.answers || r.uncertain != tc.uncertain || r.node != "n1" {
					return fmt.Errorf("got %+v", r)
				}
				return nil
			})
		})
	}
}

// dropping returns a local address that never responds. Its accept queue is full, so the kernel drops new connections.
func dropping(t *testing.T) netip.AddrPort {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(fd) })
	if err = unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err == nil {
		err = unix.Listen(fd, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	name, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	address := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(name.(*unix.SockaddrInet4).Port))
	for range 10 {
		c, err := net.DialTimeout("tcp", address.String(), 200*time.Millisecond)
		if err != nil {
			return address
		}
		t.Cleanup(func() { c.Close() })
	}
	t.Fatal("the kernel accepts more connections than its queue holds")
	return address
}

func TestAnnouncementIsPassedOnOnceAndOnlyWhileItIsNew(t *testing.T) {
	now := time.UnixMilli(1_800_000_000_000)
	ms := func(d time.Duration) int64 { return now.Add(d).UnixMilli() }
	var a announcement
	for _, step := range []struct {
		name string
		ms   int64
		want bool
	}{
		{"none", 0, false},
		{"from a clock far ahead", ms(time.Hour), false},
		{"old", ms(-time.Minute), false},
		{"first", ms(-time.Second), true},
		{"again", ms(-time.Second), false},
		{"of an agent that was later", ms(0), true},
		{"of an agent that was earlier", ms(-500 * time.Millisecond), false},
		{"from a clock a little ahead", ms(2 * time.Second), true},
	} {
		if got := a.receive(now, step.ms); got != step.want {
			t.Errorf("%s: new %t, want %t", step.name, got, step.want)
		}
	}
}
