package main

import (
	"context"
	"maps"
	"slices"
	"sort"
	"time"
)

// never is the number of seconds that is reported for an event that did not happen during a trial.
const never = 999

// counting returns the outcomes of the calls that count.
func (t *trial) counting(outcomes []outcome) []outcome {
	return outcomes[sort.Search(len(outcomes), func(i int) bool { return outcomes[i].at >= t.counted }):]
}

// callFigures returns the figures of the calls that count. arrivals has their times at each pod.
func (t *trial) callFigures(outcomes []outcome, arrivals [][]time.Duration) map[figure]float64 {
	outcomes = t.counting(outcomes)
	largest, smallest, remote := 0, len(arrivals[0]), 0
	for pod, times := range arrivals {
		if largest, smallest = max(largest, len(times)), min(smallest, len(times)); t.scenario.isRemote(pod) {
			remote += len(times)
		}
	}
	all := slices.Concat(arrivals...)
	slices.Sort(all)
	made, mean := float64(len(outcomes)), max(float64(len(all))/float64(len(arrivals)), 1)
	figures := map[figure]float64{
		attempts:      float64(len(all)) / made,
		crossZone:     100 * float64(remote) / made,
		faultyShare:   float64(len(arrivals[0])) / mean,
		largestShare:  float64(largest) / mean,
		smallestShare: float64(smallest) / mean,
		recovery:      recoveryTime(arrivals[0], all, len(arrivals)),
	}
	maps.Copy(figures, outcomeFigures(outcomes))
	return figures
}

// outcomeFigures returns the figures that callers can see.
func outcomeFigures(outcomes []outcome) map[figure]float64 {
	var latencies, successful []time.Duration
	var total time.Duration
	for _, o := range outcomes {
		if latencies, total = append(latencies, o.latency), total+o.latency; o.ok {
			successful = append(successful, o.latency)
		}
	}
	made := float64(len(outcomes))
	return map[figure]float64{
		meanLatency: milliseconds(total) / made,
		p99:         milliseconds(quantile(successful, 0.99)),
		p99All:      milliseconds(quantile(latencies, 0.99)),
		failed:      100 * float64(len(latencies)-len(successful)) / made,
	}
}

// recoveryTime returns the seconds after which a pod received its full share of calls. own has the sorted arrival times
// at that pod, and all at all pods.
//
// A share in a sliding window would be either noisy or late. Instead, this finds the time at which the pod's cumulative
// shortfall against most of its share peaks. The shortfall grows while the pod is demoted, and shrinks afterward.
func recoveryTime(own, all []time.Duration, pods int) float64 {
	const (
		mostOfShare = 0.8
		// confirmed is the latest point, as a fraction of all calls, at which enough calls remain to confirm a recovery.
		confirmed = 0.85
	)
	peak, peakAt := 0.0, 0
	for i, at := range all {
		received, _ := slices.BinarySearch(own, at)
		if shortfall := mostOfShare*float64(i)/float64(pods) - float64(received); shortfall > peak {
			peak, peakAt = shortfall, i
		}
	}
	if float64(peakAt) >= confirmed*float64(len(all)) {
		return never
	}
	return all[peakAt].Seconds()
}

// watchDemotions polls the agents until end, and returns the figures detection and othersDemoted.
func (u *setup) watchDemotions(ctx context.Context, faultAt, end time.Time) (map[figure]float64, error) {
	const interval = 500 * time.Millisecond
	figures := map[figure]float64{detection: never}
	detected, others := map[*nodeAgent]bool{}, map[string]bool{}
	for time.Now().Before(end) {
		for _, agent := range u.agents {
			ips, err := agent.demoted(ctx)
			if err != nil {
				return nil, err
			}
			for _, ip := range ips {
				if ip == u.pods[0].ip {
					detected[agent] = true
				} else {
					others[ip] = true
				}
			}
		}
		if len(detected) == len(u.agents) {
			figures[detection] = min(figures[detection], time.Since(faultAt).Seconds())
		}
		if err := sleep(ctx, interval); err != nil {
			return nil, err
		}
	}
	figures[othersDemoted] = float64(len(others))
	return figures, nil
}
