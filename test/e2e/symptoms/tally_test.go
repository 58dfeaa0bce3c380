//go:build integration

package symptoms_test

import (
	"slices"
	"sync"
	"time"
)

// tally has the results of all the client's calls. It is the oracle, and is safe for concurrent use.
type tally struct {
	mu      sync.Mutex
	results []result // in the order in which the calls ended
}

func (t *tally) add(r result) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.results = append(t.results, r)
}

// filter returns the results that satisfy keep.
func (t *tally) filter(keep func(result) bool) results {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(t.results), func(r result) bool { return !keep(r) })
}

func (t *tally) startedAfter(start time.Time) results {
	return t.filter(func(r result) bool { return r.Start.After(start) })
}

func (t *tally) endedBetween(from, to time.Time) results {
	return t.filter(func(r result) bool { return r.End.After(from) && r.End.Before(to) })
}

type results []result

func (all results) failed() results {
	return slices.DeleteFunc(slices.Clone(all), func(r result) bool { return r.Error == "" })
}

func (all results) sent() results {
	return slices.DeleteFunc(slices.Clone(all), func(r result) bool { return !r.WasSent })
}

func (all results) last(n int) results { return all[max(len(all)-n, 0):] }
