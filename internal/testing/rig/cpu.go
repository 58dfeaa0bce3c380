package rig

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// CPUTime returns the CPU time that the running threads of a process have used.
func CPUTime(t testing.TB, pid int) (sum time.Duration) {
	t.Helper()
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	for _, file := range threads {
		var used time.Duration
		text, _ := os.ReadFile(file) // the thread may have exited
		if _, err := fmt.Sscan(string(text), &used); err == nil {
			sum += used
		}
	}
	if sum == 0 {
		t.Fatalf("cannot read the CPU time of process %d", pid)
	}
	return sum
}
