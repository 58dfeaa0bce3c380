//go:build integration

package healthy_test

import (
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
)

// isSlowedByTheMachine is the only exception. All pods share a few cores, so one can really be slower than the others
// for a while, and its weight then follows its speed. Slow, failing, rejecting and demoted pods are not excused.
func isSlowedByTheMachine(a alarm) bool {
	isAboutWeight := a.code == diagnosis.PodImpaired.Code || a.code == diagnosis.PodImpaired.Fact
	return isAboutWeight && strings.Contains(a.text, "%, "+callstats.WeightCapacity)
}
