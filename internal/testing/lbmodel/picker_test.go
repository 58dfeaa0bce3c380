package lbmodel

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const noPod = -1

func forEachModel(t *testing.T, test func(t *testing.T, c *client, ejects bool)) {
	for name, row := range map[string]struct {
		model  Model
		ejects bool
	}{
		"round robin":         {RoundRobin, false},
		"least request":       {LeastRequest(2), false},
		"tuned least request": {TunedLeastRequest(2), true},
		"peak EWMA":           {PeakEWMA, false},
		"tuned peak EWMA":     {TunedPeakEWMA, true},
	} {
		t.Run(name, func(t *testing.T) {
			test(t, &client{Picker: row.model(3, rand.New(rand.NewPCG(1, 0)))}, row.ejects)
		})
	}
}

type client struct {
	Picker
	now time.Duration
}

// call makes 1,000 calls, ten at a time, and returns their number by pod.
func (c *client) call(failing int) map[int]int {
	calls := map[int]int{}
	for range 100 {
		var pods [10]int
		for i := range pods {
			pods[i] = c.Pick(c.now)
		}
		c.now += initialLatency
		for _, pod := range pods {
			calls[pod]++
			c.Finish(c.now, pod, initialLatency, pod != failing)
		}
	}
	return calls
}

func TestPicksFollowThePods(t *testing.T) {
	forEachModel(t, func(t *testing.T, c *client, _ bool) {
		expect := func(want ...int) {
			t.Helper()
			if got := slices.Sorted(maps.Keys(c.call(noPod))); !slices.Equal(got, want) {
				t.Errorf("picked %v, want %v", got, want)
			}
		}
		c.Add(c.now, 7)
		expect(0, 1, 2, 7)
		c.Remove(1)
		expect(0, 2, 7)
		c.Remove(0)
		c.Remove(2)
		expect(7)
	})
}

func TestTunedModelsAvoidAFailingPodUntilItIsReplaced(t *testing.T) {
	forEachModel(t, func(t *testing.T, c *client, ejects bool) {
		if calls := c.call(1); (calls[1] < 50) != ejects {
			t.Errorf("while pod 1 failed, the calls were %v", calls)
		}
		c.Add(c.now, 1)
		if calls := c.call(noPod); calls[1] < 250 || calls[1] > 420 {
			t.Errorf("after pod 1 was replaced, the calls were %v", calls)
		}
	})
}

func TestPickDoesNotAllocate(t *testing.T) {
	forEachModel(t, func(t *testing.T, c *client, _ bool) {
		if n := testing.AllocsPerRun(100, func() { c.now += outlierInterval; c.Pick(c.now) }); n > 0 {
			t.Errorf("got %g allocations per pick", n)
		}
	})
}

func TestManyChoicesFindTheIdlePod(t *testing.T) {
	p, busy := LeastRequest(200)(10, rand.New(rand.NewPCG(1, 0))), map[int]bool{}
	for range 10 {
		busy[p.Pick(0)] = true
	}
	if len(busy) != 10 {
		t.Errorf("10 concurrent calls reached %d of 10 pods", len(busy))
	}
}
