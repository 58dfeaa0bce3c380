package rig

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Process is a running subprocess whose output is written to a file.
type Process struct {
	name string
	log  string
	run  *Command
}

// Start runs a program with its output in dir/<name>.log.
func Start(dir, name, path string, args ...string) (*Process, error) {
	return StartAt(Location{}, dir, name, path, args...)
}

// Location specifies where a process runs. Zero fields are inherited from the test.
type Location struct {
	network *Network
	cgroup  string // its directory
	user    uint32
	Env     []string // additional variables
}

// StartAt is like [Start], at a location.
func StartAt(at Location, dir, name, path string, args ...string) (*Process, error) {
	p := &Process{name: name, log: filepath.Join(dir, name+".log")}
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd := exec.Command(path, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), at.Env...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if at.user != 0 {
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: at.user, Gid: at.user}
	}
	if at.cgroup != "" {
		cgroup, err := os.Open(at.cgroup)
		if err != nil {
			return nil, err
		}
		defer cgroup.Close()
		cmd.SysProcAttr.UseCgroupFD, cmd.SysProcAttr.CgroupFD = true, int(cgroup.Fd())
	}
	p.run = &Command{Cmd: cmd, Done: make(chan struct{})}
	started := make(chan error)
	go func() {
		// The kernel sends Pdeathsig when the parent thread exits, so this goroutine holds its thread until the process
		// exits.
		runtime.LockOSThread()
		var err error
		restored := true
		if at.network == nil {
			err = cmd.Start() // restoring a namespace requires root
		} else {
			restored, err = restoring(at.network.in(cmd.Start))
		}
		if restored {
			defer runtime.UnlockOSThread()
		}
		started <- err
		if err == nil {
			p.run.wait()
		}
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return p, nil
}

// Pid returns the process ID.
func (p *Process) Pid() int { return p.run.Cmd.Process.Pid }

// Exited returns an error with the tail of the log if the process has exited.
func (p *Process) Exited() error {
	select {
	case <-p.run.Done:
		return fmt.Errorf("%s ended: %v\n%s", p.name, p.run.Err, p.Tail())
	default:
		return nil
	}
}

// Stop sends SIGTERM, then SIGKILL after 10 s, and waits for the process to exit. It is idempotent.
func (p *Process) Stop() {
	if p != nil {
		p.run.Stop(10 * time.Second)
	}
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() { p.run.Kill() }

// Tail returns the end of the log. After a crash of Envoy, that includes its whole report.
func (p *Process) Tail() string {
	text, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(text)), "\n")
	first := max(0, len(lines)-40)
	if crash := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, "[critical]") }); crash >= 0 {
		first = min(first, crash)
	}
	return strings.Join(lines[first:], "\n")
}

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

// StartDaemon starts a server in the namespace, and stops it when the test ends. If the test fails, the tail of the
// server's output is logged under name.
func (n *Network) StartDaemon(t testing.TB, name, dir string, command ...string) {
	t.Helper()
	p, err := StartAt(Location{network: n}, dir, name, command[0], command[1:]...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("tail of %s's log:\n%s", name, p.Tail())
		}
		p.Stop()
	})
}
