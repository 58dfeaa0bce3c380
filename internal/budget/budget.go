// Package budget limits what one namespace makes an agent keep and a sidecar load.
//
// [Limits] is the table of these limits, from which the limits reference is generated. A [Scale] gives their sizes in
// one agent. A [Ledger] decides which objects fit, and each component that enforces a limit describes its state in a
// [Report].
package budget

import (
	"math"
	"os"
	"runtime/debug"
)

// Flag is the agent's flag that sets [Scale.Factor], and HelmValue is the chart's value for it.
const Flag, HelmValue = "budget-factor", "agent.budgetFactor"

// ProblemCode is the code of the problem for a refused object. Error messages repeat it.
const ProblemCode = "limit-exceeded"

// MaxFactor is the largest valid [Scale.Factor].
const MaxFactor = 100

const (
	// DefaultMemory is the memory limit in the chart, for which [Limit.Size] holds.
	DefaultMemory = 1 << 30
	// MinMemory is the memory limit below which limits shrink no further.
	MinMemory = DefaultMemory / 8
)

// Scale has the settings of an agent on which its limits depend. The zero value stands for the defaults.
type Scale struct {
	// Memory is the agent's memory limit in bytes. Zero means [DefaultMemory].
	Memory int64
	// Factor multiplies the budgets. Zero means 1.
	Factor int
}

// ProcessScale returns the scale of the running agent, whose Go memory limit is 90% of its container's.
func ProcessScale(factor int) Scale {
	// For a container without a limit, Kubernetes reports the node's allocatable memory, which other pods need too.
	isNodeMemory := os.Getenv("GOMEMLIMIT") == "" && processLacksMemoryLimit()
	return Scale{Memory: scaledMemory(debug.SetMemoryLimit(-1), isNodeMemory), Factor: factor}
}

// scaledMemory returns [Scale.Memory] for Go's memory limit.
func scaledMemory(goLimit int64, isNodeMemory bool) int64 {
	if goLimit == math.MaxInt64 {
		return 0
	}
	const mib = 1 << 20
	memory := int64(math.Round(float64(goLimit)/0.9/mib)) * mib
	if isNodeMemory {
		return min(memory, DefaultMemory)
	}
	return memory
}

// Of returns the size of a limit.
func (s Scale) Of(l *Limit) int {
	size := float64(l.Size)
	if l.FollowsMemory && s.Memory != 0 {
		size *= float64(max(s.Memory, MinMemory)) / DefaultMemory
	}
	if l.IsBudget {
		size *= float64(max(s.Factor, 1))
	}
	return int(min(size, math.MaxInt/4))
}

// UnusualWeight multiplies the cost of a route match beyond a usual size. Such a match takes more of the agent's memory,
// in proportion to a sidecar's.
const UnusualWeight = 4

// The agent's memory for a cluster without endpoints, and for each of its endpoints.
const ClusterBytes, EndpointBytes = 4500, 128

// MinEndpoints is the number of endpoints that a cluster keeps if its namespace has no room for more.
const MinEndpoints = 8
