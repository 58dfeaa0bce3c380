package rig

import (
	"errors"
	"fmt"
	"math"
)

// falseAlarms is the probability that [CheckShares] rejects correct shares.
const falseAlarms = 1e-6

// CheckShares returns an error unless each key of want has that fraction of all counts. It allows for a random choice:
// correct shares fail less than once in a million checks, however small the counts are.
func CheckShares(counts map[string]int, want map[string]float64) error {
	total := 0
	for _, n := range counts {
		total += n
	}
	if total == 0 {
		return errors.New("nothing was counted")
	}
	divergence := func(got int, share float64) float64 {
		if got == 0 {
			return 0
		}
		return float64(got) * math.Log(float64(got)/(share*float64(total)))
	}
	for key, share := range want {
		// The Chernoff bound on the probability of such a deviation, on either side and for any of the keys.
		bound := math.Exp(-divergence(counts[key], share) - divergence(total-counts[key], 1-share))
		if 2*float64(len(want))*bound < falseAlarms {
			return fmt.Errorf("%s has %d of %d, want about %.0f: %v", key, counts[key], total, share*float64(total), counts)
		}
	}
	return nil
}
