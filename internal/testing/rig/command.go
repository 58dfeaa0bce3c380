package rig

import (
	"bytes"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Command is a running subprocess.
type Command struct {
	Cmd  *exec.Cmd
	Log  *Output       // the standard error, unless it goes to another kind of writer
	Done chan struct{} // closed when the process exits
	Err  error         // set before Done is closed
}

// Launch starts a command that does not outlive this process. A nil network means the namespace of the calling
// thread, which [Network.Do] may have changed.
func Launch(cmd *exec.Cmd, network *Network) (*Command, error) {
	c := &Command{Cmd: cmd, Log: &Output{}, Done: make(chan struct{})}
	if cmd.Stderr == nil {
		cmd.Stderr = c.Log
	} else if log, ok := cmd.Stderr.(*Output); ok {
		c.Log = log
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{}
	}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	start := cmd.Start
	if network != nil {
		start = func() error { return network.Start(cmd) }
	}
	if err := start(); err != nil {
		return nil, err
	}
	go c.wait()
	return c, nil
}

func (c *Command) wait() {
	c.Err = c.Cmd.Wait()
	close(c.Done)
}

// LaunchForTest is like [Launch], and kills the process when the test ends. If the test fails, it shows the log under
// name.
func LaunchForTest(t testing.TB, name string, cmd *exec.Cmd, network *Network) *Command {
	t.Helper()
	c, err := Launch(cmd, network)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.Kill()
		if t.Failed() {
			t.Logf("log of %s %d (%v):\n%s", name, cmd.Process.Pid, cmd.ProcessState, c.Log)
		}
	})
	return c
}

// Stop sends SIGTERM, then SIGKILL after the grace period, and waits for the process to exit. It reports whether
// SIGTERM was enough. It is idempotent.
func (c *Command) Stop(grace time.Duration) bool {
	_ = c.Cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-c.Done:
		return true
	case <-time.After(grace):
		c.Kill()
		return false
	}
}

// Kill sends SIGKILL and waits for the process to exit.
func (c *Command) Kill() {
	_ = c.Cmd.Process.Kill()
	<-c.Done
}

// Output collects what a process writes. It is safe for concurrent use.
type Output struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(p)
}

func (o *Output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.String()
}
