package numbering_test

import (
	"cmp"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

// kernel has the limits of the eBPF maps, and fails some writes.
type kernel struct {
	t       *testing.T
	numbers map[uint32]netip.AddrPort
	rules   map[netip.AddrPort]redirection.Rule
	fails   func() bool
}

var (
	limits = numbering.Limits{InUse: 8, Numbers: 16, Grace: time.Hour}
	proxy  = redirection.Rule{Proxy: redirection.AllCallers}
)

func newTable(t *testing.T) (*numbering.Table, *kernel) {
	k := &kernel{t, map[uint32]netip.AddrPort{}, map[netip.AddrPort]redirection.Rule{}, func() bool { return false }}
	return numbering.New(k, limits, nil, 0), k
}

func (k *kernel) write(f func()) error {
	if k.fails() {
		return errors.New("out of memory")
	}
	if f(); len(k.numbers) > limits.Numbers || len(k.rules) > limits.InUse {
		k.t.Fatalf("the maps have %d numbers and %d rules", len(k.numbers), len(k.rules))
	}
	return nil
}

func (k *kernel) PutNext(uint32) error        { return k.write(func() {}) }
func (k *kernel) DeleteNumber(n uint32) error { return k.write(func() { delete(k.numbers, n) }) }

func (k *kernel) PutNumber(to netip.AddrPort, e numbering.Entry) error {
	return k.write(func() { k.numbers[e.Number] = to })
}

func (k *kernel) PutRule(to netip.AddrPort, number uint32, rule redirection.Rule) error {
	if k.numbers[number] != to {
		k.t.Fatalf("%s is redirected to the number of %s", to, k.numbers[number])
	}
	return k.write(func() {
		if k.rules[to] = rule; rule == (redirection.Rule{}) {
			delete(k.rules, to)
		}
	})
}

// services is the number of addresses that belong to Services. They all fit in the maps.
const services = 6

func address(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), 80)
}

func changesOf(rules map[int]redirection.Rule) (c redirection.Changes) {
	for i, rule := range rules {
		if d := (redirection.Destination{Addr: address(i), Rule: rule}); i < services {
			c.Services = append(c.Services, d)
		} else {
			c.Pods = append(c.Pods, d)
		}
	}
	return c
}

func TestMapsHoldEveryServiceAndAsManyPodsAsFit(t *testing.T) {
	table, k := newTable(t)
	random, wanted := testseed.Rand(1, 0), map[int]redirection.Rule{}
	k.fails = func() bool { return random.IntN(50) == 0 }
	meanings := map[netip.Addr]netip.AddrPort{}
	var err error
	for step := range 5000 {
		i, rule := random.IntN(24), []redirection.Rule{{}, {}, {}, proxy, {Tunnel: redirection.TLSCallers}}[random.IntN(5)]
		if wanted[i] = rule; rule == (redirection.Rule{}) {
			delete(wanted, i)
		}
		changes := changesOf(map[int]redirection.Rule{i: rule})
		if err != nil {
			changes = changesOf(wanted)
			changes.IsComplete = true
		}
		var result numbering.Result
		if result, err = table.Update(changes, time.Duration(1+step)*time.Minute); err != nil {
			continue
		}
		if want := min(len(wanted), limits.InUse); len(k.rules) != want || result.InUse != want || result.Waiting != len(wanted)-want {
			t.Fatalf("step %d: %d rules and %+v for %d destinations", step, len(k.rules), result, len(wanted))
		}
		for i := range 24 {
			if got, ok := k.rules[address(i)]; (ok || i < services) && got != wanted[i] {
				t.Fatalf("step %d: destination %d has the rule %v, want %v", step, i, got, wanted[i])
			}
		}
		for _, n := range result.Changed {
			if meanings[n.Number] = cmp.Or(meanings[n.Number], n.Addr); meanings[n.Number] != n.Addr {
				t.Fatalf("step %d: the number of %s was reused", step, meanings[n.Number])
			}
		}
	}
}

func TestDeletedPodsLoseTheirNumbersFirst(t *testing.T) {
	table, k := newTable(t)
	const terminating = services
	for i := range 100 {
		for _, rule := range []redirection.Rule{proxy, {}} {
			if _, err := table.Update(changesOf(map[int]redirection.Rule{i: rule}), time.Duration(1+i)); err != nil {
				t.Fatal(err)
			}
		}
		if err := table.MarkGone(func(a netip.Addr) bool { return a == address(terminating).Addr() }); err != nil {
			t.Fatal(err)
		}
	}
	for _, i := range []int{0, services - 1, terminating, 98, 99} {
		if !slices.Contains(slices.Collect(maps.Values(k.numbers)), address(i)) {
			t.Errorf("destination %d lost its number: %v", i, k.numbers)
		}
	}
}
