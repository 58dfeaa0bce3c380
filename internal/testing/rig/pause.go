package rig

import (
	"bytes"
	"fmt"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Pause sends SIGSTOP to a process and waits until all of its threads have stopped, which takes a while on a busy
// machine. The process continues when resume is called or the test ends.
func Pause(t testing.TB, pid int) (resume func()) {
	t.Helper()
	p, err := os.FindProcess(pid) // the handle stays safe to use if the process is killed and its pid is reused
	if err == nil {
		err = p.Signal(syscall.SIGSTOP)
	}
	if err != nil {
		t.Fatalf("failed to pause process %d: %v", pid, err)
	}
	resume = sync.OnceFunc(func() {
		_ = p.Signal(syscall.SIGCONT)
		_ = p.Release()
	})
	t.Cleanup(resume)
	Eventually(t, time.Minute, func() error { return checkStopped(pid) })
	return resume
}

// checkStopped returns an error if a thread of the process can still run.
func checkStopped(pid int) error {
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	if err != nil {
		return err
	}
	for _, thread := range threads {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/status", pid, thread.Name()))
		if err != nil {
			return err
		}
		if !bytes.Contains(status, []byte("\nState:\tT")) && !bytes.Contains(status, []byte("\nState:\tZ")) {
			return fmt.Errorf("thread %s of process %d has not stopped", thread.Name(), pid)
		}
	}
	return nil
}
