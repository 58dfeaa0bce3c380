//go:build integration

package observe_test

import (
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
)

type counts = observe.Counts

// sysctl sets a value in a network namespace.
func (w *network) sysctl(n *harness.Network, name, value string) {
	w.t.Helper()
	if err := n.Do(func() error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0) }); err != nil {
		w.t.Fatal(err)
	}
}

// mute drops all packets from the server to the pod.
func (w *network) mute() { w.ip(w.other, "route replace blackhole "+podIP+"\n") }

func (w *network) unmute() { w.ip(w.other, "route replace "+podIP+" dev eth0\n") }

func TestFailuresAreCountedByKind(t *testing.T) {
	w := newNetwork(t).observe()
	p := w.start(w.pod, w.cgroup)
	// A router without a route, and one without a neighbour.
	w.sysctl(w.other, "ipv4/ip_forward", "1")
	w.ip(w.other, "route add unreachable 10.9.1.0/24\n")
	w.ip(w.pod, "route add 10.9.1.0/24 via "+otherIP+" dev eth9\n")

	w.listen(otherIP + ":50051")
	w.listen("[" + otherIP6 + "]:50051")
	p.do("ok", "dial a %s:50051", otherIP)
	p.do("ok", "dial b [%s]:50051", otherIP6)
	p.do("ok", "mapped c %s:50051", otherIP)
	w.becomes(otherIP+":50051", counts{Connects: 2, OK: 2})
	w.becomes("["+otherIP6+"]:50051", counts{Connects: 1, OK: 1})

	p.do("refused", "dial d %s:50052", otherIP)
	w.becomes(otherIP+":50052", counts{Connects: 1, Refused: 1})
	p.do("refused", "dial d [%s]:50052", otherIP6)
	w.becomes("["+otherIP6+"]:50052", counts{Connects: 1, Refused: 1})

	// The first ICMP message arrives while the caller is in connect(2), where it is only a soft error. The one after
	// the next SYN fails the connection.
	p.do("no route to host", "mapped e 10.9.1.7:50051")
	w.becomes("10.9.1.7:50051", counts{Connects: 1, Unreachable: 1, Retransmits: 1})
	// No host has this address. The SYN is retransmitted before neighbor resolution fails.
	p.do("no route to host", "dial f 10.9.0.77:50051")
	rig.Eventually(t, soon, func() error {
		if s := w.at("10.9.0.77:50051"); s.Unreachable != 1 || s.TimedOut+s.GivenUp+s.Refused != 0 || s.Connects != 1 {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})

	w.mute()
	p.do("timeout", "dial g %s:50061 250", otherIP)
	w.becomes(otherIP+":50061", counts{Connects: 1, GivenUp: 1})
	p.do("timeout", "dial h %s:50062 1500", otherIP)
	w.becomes(otherIP+":50062", counts{Connects: 1, TimedOut: 1, Retransmits: 1})
	// The kernel gives up.
	w.sysctl(w.pod, "ipv4/tcp_syn_retries", "1")
	if harness.KernelAtLeast(6, 5) {
		w.sysctl(w.pod, "ipv4/tcp_syn_linear_timeouts", "0")
	}
	p.do("timed out", "dial i %s:50063", otherIP)
	w.becomes(otherIP+":50063", counts{Connects: 1, TimedOut: 1, Retransmits: 1})
	// The process exits.
	p.Tell("dial j %s:50064", otherIP)
	w.becomes(otherIP+":50064", counts{Connects: 1})
	p.End()
	w.becomes(otherIP+":50064", counts{Connects: 1, GivenUp: 1})

	all, err := w.Totals()
	if err != nil {
		t.Fatal(err)
	}
	if all.OK != 3 || all.Refused != 2 || all.Unreachable != 2 || all.TimedOut != 2 || all.GivenUp != 2 || all.Connects != 11 {
		t.Errorf("in all: %+v", all.Counts)
	}
	if got := all.OK + all.Failed(); got != all.Connects {
		t.Errorf("%d connects have come to %d ends", all.Connects, got)
	}
}

// Stat.End reflects the most recently opened connection, regardless of which completed last.
func TestEndOfTheLatestConnection(t *testing.T) {
	w := newNetwork(t).observe()
	p, q := w.start(w.pod, w.cgroup), w.start(w.pod, w.cgroup)
	to := otherIP + ":50051"
	ended := func(want observe.End, since time.Time) {
		t.Helper()
		if s := w.at(to); s.End != want || s.Opened.Before(since) || s.Opened.After(time.Now()) {
			t.Errorf("the latest connection of %+v ended %q, opened at %s; want %q after %s", s.Counts, s.End, s.Opened, want, since)
		}
	}
	begin := time.Now()
	p.do("refused", "dial a %s", to)
	w.becomes(to, counts{Connects: 1, Refused: 1})
	ended(observe.Refused, begin)
	w.listen(to)
	w.mute()
	p.Tell("dial b %s", to) // responds after the SYN was retransmitted
	rig.Eventually(t, soon, func() error {
		if s := w.at(to); s.Connects != 2 {
			return fmt.Errorf("%+v", s.Counts)
		}
		return nil
	})
	ended(observe.Refused, begin)
	w.unmute()
	later := time.Now()
	q.do("ok", "dial c %s", to)
	ended(observe.OK, later)
	if got := p.Answer(); got != "ok" {
		t.Fatal(got)
	}
	ended(observe.OK, later)
}

// ss returns the round trip time and the retransmissions of a connection, as ss(8) prints them.
var (
	ssRTT     = regexp.MustCompile(` rtt:([0-9.]+)/`)
	ssRetrans = regexp.MustCompile(` retrans:\d+/(\d+)`)
)

func (w *network) ss(dst string) (rtt time.Duration, retrans uint64) {
	w.t.Helper()
	out := w.run(w.pod, nil, "ss", "-tinH", "dst", dst)
	m := ssRTT.FindStringSubmatch(out)
	if m == nil {
		w.t.Fatalf("ss says nothing of %s: %q", dst, out)
	}
	ms, err := strconv.ParseFloat(m[1], 64)
	if err != nil {
		w.t.Fatal(err)
	}
	if r := ssRetrans.FindStringSubmatch(out); r != nil {
		if retrans, err = strconv.ParseUint(r[1], 10, 64); err != nil {
			w.t.Fatal(err)
		}
	}
	return time.Duration(ms*1000+0.5) * time.Microsecond, retrans
}

func TestCountsAgreeWithSS(t *testing.T) {
	w := newNetwork(t).observe()
	p := w.start(w.pod, w.cgroup)
	var last, least time.Duration
	for i := range 5 {
		to := fmt.Sprintf("%s:%d", otherIP, 50051+i)
		w.listen(to)
		p.do("ok", "dial c%d %s", i, to)
		rtt, _ := w.ss(to)
		s := w.at(to)
		if s.RTT.Last != rtt || s.RTT.Min != rtt || s.RTT.Average != rtt || rtt == 0 {
			t.Errorf("%s: SYN round trip %+v, ss says %s", to, s.RTT, rtt)
		}
		if age := time.Since(s.Last); age < 0 || age > soon {
			t.Errorf("%s was seen at %s", to, s.Last)
		}
	}
	// With several connections to one destination, the average lies between the last and the minimum RTT.
	to := otherIP + ":50099"
	w.listen(to)
	var sum time.Duration
	for i := range 8 {
		p.do("ok", "mapped m%d %s", i, to)
		last = w.at(to).RTT.Last
		if sum += last; least == 0 || last < least {
			least = last
		}
	}
	if s := w.at(to); s.RTT.Min != least || s.RTT.Last != last || s.RTT.Average < least || s.OK != 8 {
		t.Errorf("%+v, want least %s, last %s", s, least, last)
	}
	all, err := w.Totals()
	if err != nil {
		t.Fatal(err)
	}
	for i := range 5 {
		sum += w.at(fmt.Sprintf("%s:%d", otherIP, 50051+i)).RTT.Last
	}
	if all.RTT != sum || all.Samples != 13 {
		t.Errorf("%d samples sum up to %s, want 13 to %s", all.Samples, all.RTT, sum)
	}
	var before uint64
	for bound := 64 * time.Microsecond; bound < 2*time.Second; bound *= 4 {
		n, ok := all.Buckets[bound]
		if !ok || n < before || n > 13 {
			t.Errorf("%d of them up to %s, %d before", n, bound, before)
		}
		before = n
	}

	// Lost segments are retransmitted, and so are the responses.
	to = otherIP + ":50051"
	w.mute()
	p.do("ok", "write c0 3000")
	rig.Eventually(t, soon, func() error {
		if n := w.at(to).Retransmits; n < 3 {
			return fmt.Errorf("sent again: %d", n)
		}
		return nil
	})
	w.unmute()
	rig.Eventually(t, soon, func() error {
		_, before := w.ss(to)
		seen := w.at(to).Retransmits
		if _, after := w.ss(to); seen < before || seen > after || before != after {
			return fmt.Errorf("sent again: %d, ss says %d to %d", seen, before, after)
		}
		return nil
	})
	if n := w.at(otherIP + ":50052").Retransmits; n != 0 {
		t.Errorf("sent again on another connection: %d", n)
	}
}

// Each destination of the socket has its own counts.
func TestSocketThatIsConnectedAgain(t *testing.T) {
	w := newNetwork(t).observe()
	p := w.start(w.pod, w.cgroup)
	w.listen(otherIP + ":50051")
	w.listen(otherIP + ":50052")
	p.do("ok", "mapped s %s:50051", otherIP)
	p.do("ok", "again s %s:50052", otherIP)
	p.do("refused", "again s %s:50053", otherIP)
	p.do("ok", "again s %s:50051", otherIP)
	w.becomes(otherIP+":50051", counts{Connects: 2, OK: 2})
	w.becomes(otherIP+":50052", counts{Connects: 1, OK: 1})
	w.becomes(otherIP+":50053", counts{Connects: 1, Refused: 1})
}

// Connections to the pod itself and those of other cgroups do not count.
func TestConnectionsThatAreNotCounted(t *testing.T) {
	w := newNetwork(t).observe()
	p := w.start(w.pod, w.cgroup)
	p.do("ok", "listen l 127.0.0.7:50051")
	p.do("ok", "dial a 127.0.0.7:50051")
	p.do("ok", "listen m [::1]:50051")
	p.do("ok", "dial b [::1]:50051")
	p.do("ok", "listen n 127.0.0.8:50051")
	p.do("ok", "mapped c 127.0.0.8:50051")
	w.listen(otherIP + ":50051")
	beside := w.start(w.pod, harness.NewCgroup(t))
	beside.do("ok", "dial a %s:50051", otherIP)
	below := w.start(w.pod, w.cgroup.Below(t, "container"))
	below.do("ok", "dial a %s:50051", otherIP)
	w.becomes(otherIP+":50051", counts{Connects: 1, OK: 1})
	w.All(func(s observe.Stat) {
		if s.Destination != netip.MustParseAddrPort(otherIP+":50051") {
			t.Errorf("seen: %+v", s)
		}
	})
	below.End()
}

// Each connection is counted for its destination and in the totals, with and without batch lookups.
func TestManyConnectionsAtOnce(t *testing.T) {
	const each, ports = 250, 8
	w := newNetwork(t).observe()
	p := w.start(w.pod, w.cgroup)
	q := w.start(w.pod, w.cgroup.Below(t, "container"))
	var all []string
	for i := range ports {
		to := fmt.Sprintf("%s:%d", otherIP, 50051+i)
		w.listen(to)
		all = append(all, to)
	}
	// The server does not accept. A connection that the caller has closed leaves the queue by
	// its RST.
	for _, r := range []*process{p, q} {
		r.Tell("many %d 8 %s", each*ports/2, strings.Join(all, " "))
	}
	for _, r := range []*process{p, q} {
		if got := r.Answer(); got != "ok" {
			t.Fatal(got)
		}
	}
	check := func() {
		t.Helper()
		for _, to := range all {
			s := w.at(to)
			// SYNs dropped by a full backlog were retransmitted.
			if s.Retransmits = 0; s.Counts != (counts{Connects: each, OK: each}) {
				t.Errorf("%s: %+v", to, s.Counts)
			}
		}
		if got := len(w.At(netip.MustParseAddr(otherIP))); got != ports {
			t.Errorf("%d destinations", got)
		}
	}
	check()
	if !w.Batches() {
		t.Error("the kernel does not read in batches")
	}
	w.OneByOne()
	check()
	totals, err := w.Totals()
	if err != nil || totals.Connects != each*ports || totals.OK != each*ports {
		t.Errorf("in all: %+v, %v", totals, err)
	}
	q.End()
}

// A connection is open from its first SYN until the pod closes it or it is reset.
func TestOpenConnections(t *testing.T) {
	w := newNetwork(t).observe()
	to, to6 := otherIP+":50051", "["+otherIP6+"]:50051"
	w.listen(to)
	w.listen(to6)
	p := w.start(w.pod, w.cgroup)
	want := func(remotes ...string) {
		t.Helper()
		rig.Eventually(t, soon, func() error {
			open, err := w.Open()
			if err != nil {
				return err
			}
			var got []string
			for _, c := range open {
				if local := c.Local.Addr().String(); local != podIP && local != podIP6 || c.Local.Port() == 0 {
					t.Fatalf("the pod has no socket at %s", c.Local)
				}
				got = append(got, c.Remote.String())
			}
			slices.Sort(got)
			if !slices.Equal(got, remotes) {
				return fmt.Errorf("open are %v, want %v", got, remotes)
			}
			return nil
		})
	}
	want()
	p.do("ok", "dial a %s", to)
	p.do("ok", "dial b %s", to6)
	want(to, to6)
	w.OneByOne()
	want(to, to6)
	p.do("refused", "dial c %s", otherIP+":50052")
	want(to, to6)
	p.do("ok", "many 10 1 %s", to)
	want(to, to6)
	p.End()
	want()

	// Without an acknowledgment of its FIN, the kernel keeps a closed socket for longer than this test waits.
	p = w.start(w.pod, w.cgroup)
	p.do("ok", "dial a %s", to)
	want(to)
	w.mute()
	p.End()
	want()
}

func TestDialedDestinationsOutliveTheirConnections(t *testing.T) {
	w := newNetwork(t).observe()
	to, to6 := otherIP+":50051", "["+otherIP6+"]:50051"
	w.listen(to)
	w.listen(to6)
	p, started := w.start(w.pod, w.cgroup), time.Now()
	p.do("ok", "many 10 1 %s", to)
	p.do("ok", "dial a %s", to6)
	p.do("refused", "dial b %s", otherIP+":50052")
	p.End()
	dialed, err := w.Dialed()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, d := range dialed {
		if got = append(got, fmt.Sprint(d.From, " ", d.To)); d.Last.Before(started) {
			t.Errorf("%+v is older than the pod", d)
		}
	}
	slices.Sort(got)
	if want := []string{podIP + " " + to, podIP6 + " " + to6}; !slices.Equal(got, want) {
		t.Errorf("dialed %v, want %v", got, want)
	}
}

func TestOlderConnectionIsOpenOnceItSends(t *testing.T) {
	w := newNetwork(t)
	to, to6 := otherIP+":50051", "["+otherIP6+"]:50051"
	w.listen(to)
	w.listen(to6)
	p, other := w.start(w.pod, w.cgroup), w.start(w.other, harness.NewCgroup(t))
	p.do("ok", "dial a %s", to)
	p.do("ok", "dial b %s", to6)
	p.do("ok", "listen inbound :8080")
	other.do("ok", "dial c %s:8080", podIP)
	// The process closes a listener after its first connection.
	rig.Eventually(t, soon, func() error {
		p.Tell("listen next :8080")
		if answer := p.Answer(); answer != "ok" {
			return fmt.Errorf("listen: %s", answer)
		}
		return nil
	})
	w.observe()
	want := func(remotes ...string) {
		t.Helper()
		rig.Eventually(t, soon, func() error {
			open, err := w.Open()
			var got []string
			for _, c := range open {
				got = append(got, c.Remote.String())
			}
			slices.Sort(got)
			if err != nil || !slices.Equal(got, remotes) {
				return fmt.Errorf("open are %v, %v; want %v", got, err, remotes)
			}
			return nil
		})
	}
	p.do("ok", "write inbound 1")
	p.do("ok", "write a 1")
	p.do("ok", "write b 1")
	want(to, to6)
	if got := w.at(to).Counts; got != (observe.Counts{}) {
		t.Errorf("an older connection is counted: %+v", got)
	}
	p.End()
	want()
}
