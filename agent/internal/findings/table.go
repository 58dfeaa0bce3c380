package findings

import (
	"cmp"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/internal/budget/fairshare"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// table holds the current findings of this node and of others.
type table struct {
	pools map[resources.PoolID]map[string][]*finding // by member
	sizes map[string]int                             // number of findings, by namespace
	total int                                        // sum of sizes
	// changed has the pools whose confirmed findings may have changed.
	changed map[resources.PoolID]bool
}

func newTable() *table {
	return &table{
		pools:   map[resources.PoolID]map[string][]*finding{},
		sizes:   map[string]int{},
		changed: map[resources.PoolID]bool{},
	}
}

// get returns a finding, or nil.
func (t *table) get(k key) *finding {
	for _, f := range t.pools[k.pool][k.member] {
		if f.node == k.node {
			return f
		}
	}
	return nil
}

// check returns whether the table needs a finding and has room for it.
func (t *table) check(f *finding) result {
	switch old := t.get(f.key); {
	case old != nil && f.time <= old.time, f.isWithdrawal() && (old == nil || old.isWithdrawal()):
		return redundant
	case old != nil:
		return accepted
	case len(t.pools[f.pool][f.member]) >= maxSigners:
		return redundant
	case !fairshare.MayGrow(t.sizes[f.pool.Namespace], t.total, maxFindings):
		return overLimit
	}
	return accepted
}

// put adds a finding, or replaces its earlier version.
func (t *table) put(f *finding) {
	others := slices.DeleteFunc(t.pools[f.pool][f.member], func(old *finding) bool { return old.node == f.node })
	t.set(f.subject, append(others, f))
}

func (t *table) expire(now time.Time) {
	for pool, members := range t.pools {
		for member := range members {
			t.expireSubject(subject{pool, member}, now)
		}
	}
}

func (t *table) expireSubject(s subject, now time.Time) {
	all := t.pools[s.pool][s.member]
	if kept := slices.DeleteFunc(all, func(f *finding) bool { return f.isExpired(now) }); len(kept) < len(all) {
		t.set(s, kept)
	}
}

// set replaces the findings of a subject.
func (t *table) set(s subject, all []*finding) {
	if t.pools[s.pool] == nil {
		t.pools[s.pool] = map[string][]*finding{}
	}
	members := t.pools[s.pool]
	added := len(all) - len(members[s.member])
	t.total += added
	if t.sizes[s.pool.Namespace] += added; t.sizes[s.pool.Namespace] == 0 {
		delete(t.sizes, s.pool.Namespace)
	}
	if members[s.member] = all; len(all) == 0 {
		delete(members, s.member)
	}
	if len(members) == 0 {
		delete(t.pools, s.pool)
	}
	t.changed[s.pool] = true
}

// confirmed returns the members of a pool that enough nodes other than self report, in order.
func (t *table) confirmed(pool resources.PoolID, self string) (confirmed []balance.Finding) {
	for member, all := range t.pools[pool] {
		nodes, failing := 0, 0
		for _, f := range all {
			if f.node == self || f.isWithdrawal() {
				continue
			}
			if nodes++; f.reason == callstats.DemotedFailing {
				failing++
			}
		}
		reason := callstats.DemotedSlow
		if failing >= quorum {
			reason = callstats.DemotedFailing
		}
		if nodes >= quorum {
			confirmed = append(confirmed, balance.Finding{Member: member, Reason: reason, Nodes: nodes})
		}
	}
	slices.SortFunc(confirmed, func(a, b balance.Finding) int { return cmp.Compare(a.Member, b.Member) })
	return confirmed
}
