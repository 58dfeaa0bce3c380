package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/tools"
)

// process is a subprocess under measurement.
type process struct {
	*rig.Command
	readyAfter time.Duration // from its start; set by startUntil
}

func (p *process) printed() string { return p.Log.String() }

// buildAgent builds the agent on first use, unless -agent is set.
func (r *runner) buildAgent(ctx context.Context) error {
	if r.bin != "" {
		return nil
	}
	r.progress("building the agent")
	bin := filepath.Join(r.dir, "fingerpost")
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-tags", "grpcnotrace", "-ldflags", "-s -w", "-o", bin, "github.com/fingerpost/fingerpost/cmd/fingerpost")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	r.bin = bin
	return nil
}

// agentReady matches the log line that an agent writes when it starts serving clients.
var agentReady = regexp.MustCompile(`"?msg"?[=:]"?ready`)

// childReady matches the line that a child prints when it has all pods.
var childReady = regexp.MustCompile(`(?m)^synced$`)

// startAgent starts an agent with its sockets under dir and returns when it is serving clients. It watches the log,
// because polling would add load to the agent.
func (r *runner) startAgent(ctx context.Context, dir string, args ...string) (*process, error) {
	if err := r.buildAgent(ctx); err != nil {
		return nil, err
	}
	return startUntil(ctx, agentReady, dir, r.bin, rig.SocketsIn(dir).AgentArgs(args...)...)
}

// startChild re-executes this binary as [runChild] and returns when the child has synced all pods.
func startChild(ctx context.Context, dir string, args ...string) (*process, error) {
	exe, err := os.Executable()
	if err != nil {
		return nil, err
	}
	return startUntil(ctx, childReady, dir, exe, args...)
}

// startUntil creates dir, starts a binary in it, and returns when its output matches ready.
func startUntil(ctx context.Context, ready *regexp.Regexp, dir, bin string, args ...string) (*process, error) {
	began := time.Now()
	p, err := startProcess(ctx, dir, bin, args...)
	if err != nil {
		return nil, err
	}
	if err := p.waitFor(ctx, func() bool { return ready.MatchString(p.printed()) }); err != nil {
		p.stop()
		return nil, err
	}
	p.readyAfter = time.Since(began)
	return p, nil
}

func startProcess(ctx context.Context, dir, bin string, args ...string) (*process, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	cmd, log := exec.CommandContext(ctx, bin, args...), &rig.Output{}
	cmd.Dir = dir
	cmd.Stdout, cmd.Stderr = log, log
	running, err := rig.Launch(cmd, nil)
	if err != nil {
		return nil, err
	}
	return &process{Command: running}, nil
}

// startEnvoy starts an Envoy with one worker. It writes the configuration to a file in dir that is named after name.
func startEnvoy(ctx context.Context, dir, name string, conf []byte) (*process, error) {
	bin, err := tools.Path("envoy")
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "envoy-"+name+".yaml")
	if err := os.WriteFile(path, conf, 0o644); err != nil {
		return nil, err
	}
	return startProcess(ctx, dir, bin, "-c", path, "--disable-hot-restart", "--concurrency", "1", "--log-level", "error")
}

func (p *process) stop() { p.Stop(10 * time.Second) }

// waitFor polls until condition is true. It returns an error if the process exits.
func (p *process) waitFor(ctx context.Context, condition func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	for !condition() {
		if err := p.pause(ctx, 2*time.Millisecond); err != nil {
			return fmt.Errorf("not ready: %w: %s", err, p.printed())
		}
	}
	return nil
}

// pause sleeps for d. It returns an error if the process exits in the meantime.
func (p *process) pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-p.Done:
		return fmt.Errorf("the process exited: %s", p.printed())
	case <-ctx.Done():
		return ctx.Err()
	}
}

// footprint is resident memory, in MB of 10^6 bytes.
type footprint struct {
	now, peak float64
	files     float64 // the file-backed part of now, such as the binary
}

// settledMemory returns the process's memory after giving the Go runtime time to release unused pages.
func (p *process) settledMemory(ctx context.Context, r *runner) (footprint, error) {
	d := 15 * time.Second
	if r.short {
		d = 3 * time.Second
	}
	return p.memoryAfter(ctx, d)
}

// memoryAfter returns the memory of the process after a pause.
func (p *process) memoryAfter(ctx context.Context, d time.Duration) (footprint, error) {
	if err := p.pause(ctx, d); err != nil {
		return footprint{}, err
	}
	return p.memory()
}

func (p *process) proc(file string) string {
	return fmt.Sprintf("/proc/%d/%s", p.Cmd.Process.Pid, file)
}

func (p *process) memory() (footprint, error) {
	status, err := os.ReadFile(p.proc("status"))
	if err != nil {
		return footprint{}, err
	}
	field := func(name string) float64 {
		_, rest, _ := strings.Cut(string(status), name+":")
		text, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
		kb, _ := strconv.ParseFloat(text, 64)
		return kb * 1024 / 1e6
	}
	return footprint{now: field("VmRSS"), peak: field("VmHWM"), files: field("RssFile")}, nil
}

// resetPeak sets the peak to what is resident now (proc_pid_clear_refs(5)).
func (p *process) resetPeak() error { return os.WriteFile(p.proc("clear_refs"), []byte("5"), 0) }

// cpu returns the CPU time that the process has used.
func (p *process) cpu() (time.Duration, error) { return processorTime(p.Cmd.Process.Pid) }

// processorTime reads the CPU clock of a process (clock_getcpuclockid(3)), which counts nanoseconds.
func processorTime(pid int) (time.Duration, error) {
	const scheduled = 2 // CPUCLOCK_SCHED
	var t unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|scheduled), &t)
	return time.Duration(t.Nano()), err
}
