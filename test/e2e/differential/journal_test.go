//go:build integration

package differential_test

import (
	"fmt"
	"strings"
	"sync"
)

// journal records what happened in one history.
type journal struct {
	mu       sync.Mutex
	lines    []string
	failed   bool
	compared int
	excused  map[string]int // by the name of the exception
}

func (j *journal) logf(format string, args ...any) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.failed {
		j.lines = append(j.lines, fmt.Sprintf(format, args...))
	}
}

func (j *journal) failf(format string, args ...any) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.lines, j.failed = append(j.lines, "    VIOLATION: "+fmt.Sprintf(format, args...)), true
}

// count counts a comparison. e is the exception that it needed, or nil.
func (j *journal) count(e *exception) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.compared++
	if e != nil {
		j.excused[e.name]++
	}
}

// hasFailed reports whether there was a violation. That ends the history, whose later calls might each time out.
func (j *journal) hasFailed() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.failed
}

func (j *journal) String() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.Join(j.lines, "\n")
}

// addCounts adds to the counts of the exceptions, and returns the number of comparisons.
func (j *journal) addCounts(excused map[string]int) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	for name, n := range j.excused {
		excused[name] += n
	}
	return j.compared
}
