// Package testseed moves the seeds of generated tests. By default each test repeats the same inputs, so that a change
// fails only for its own faults. Scheduled runs set [Env], and try inputs that no earlier run has.
package testseed

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
)

// Env is the environment variable with the offset of all seeds.
const Env = "TEST_SEED"

// Offset returns the number that a generated test adds to its seeds. It panics if [Env] is not a number.
func Offset() uint64 {
	value := os.Getenv(Env)
	if value == "" {
		return 0
	}
	offset, err := strconv.ParseUint(value, 10, 63)
	if err != nil {
		panic(fmt.Sprintf("invalid %s=%q: must be a non-negative integer", Env, value))
	}
	return offset
}

// Rand returns the generator for a seed plus [Offset]. Different streams of one seed are independent.
func Rand(seed, stream uint64) *rand.Rand {
	return rand.New(rand.NewPCG(Offset()+seed, stream))
}
