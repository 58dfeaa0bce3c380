package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/testcgroup"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/tools"
)

// shard is the tests that run in one process.
type shard struct {
	testBinary
	name  string   // the import path, with the shard's number if there are several
	tests []string // nil for all
}

// timeout is how long the shard may take.
func (s shard) timeout() time.Duration {
	if s.isAlone {
		return time.Hour // the symptom trials take up to 40 minutes on two cores
	}
	return 30 * time.Minute
}

var listedTest = regexp.MustCompile(`(?m)^(Test|Example|Fuzz)\S*$`)

// shardsOf divides a binary's tests between its shards.
func (r *runner) shardsOf(ctx context.Context, b testBinary) []shard {
	name := b.path
	if b.isSplit && b.race {
		name += " [race]"
	}
	whole := []shard{{testBinary: b, name: name}}
	tests := slices.Clone(r.gate[b.path].tests)
	if tests == nil {
		if b.shards <= 1 && !b.isSplit {
			return whole
		}
		out, err := r.testCommand(ctx, b, b.file, "-test.list=.").Output()
		tests = listedTest.FindAllString(string(out), -1)
		if err != nil || len(tests) == 0 {
			return whole // the run reports why TestMain failed
		}
	}
	tests = slices.DeleteFunc(tests, b.omits)
	shards := make([]shard, min(max(b.shards, 1), len(tests)))
	for i := range shards {
		shards[i] = whole[0]
		if len(shards) > 1 {
			shards[i].name = fmt.Sprintf("%s [%d/%d]", name, i+1, len(shards))
		}
		for j := i; j < len(tests); j += len(shards) {
			shards[i].tests = append(shards[i].tests, tests[j])
		}
	}
	return shards
}

// runShard runs a shard as go test -json would. All shards have the same CPU weight, however many processes they start.
func (r *runner) runShard(ctx context.Context, s shard) {
	group, err := testcgroup.New(testcgroup.Application)
	if err != nil {
		r.results.endShard(s, usage{}, err)
		return
	}
	defer func() { warn(group.Remove()) }()
	limited, cancel := context.WithTimeout(ctx, s.timeout()+time.Minute)
	defer cancel()
	command := group.Wrap(r.test2json(), "-t", "-p", s.name,
		s.file, "-test.v=test2json", "-test.paniconexit0", "-test.timeout="+s.timeout().String())
	cmd := r.testCommand(limited, s.testBinary, command[0], command[1:]...)
	cmd.Args = append(cmd.Args, r.gate[s.path].flags...)
	if s.tests != nil {
		cmd.Args = append(cmd.Args, "-test.run=^("+strings.Join(s.tests, "|")+")$")
	}
	var used usage
	start := time.Now()
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err == nil {
		err = errors.Join(r.results.read(out), cmd.Wait())
		used = usage{wall: time.Since(start), cpu: cpuTime(cmd.ProcessState)}
	}
	if ctx.Err() == nil {
		r.results.endShard(s, used, err)
	}
}

// testCommand returns a command with the directory and environment of a binary's tests.
func (r *runner) testCommand(ctx context.Context, b testBinary, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Stderr = b.dir, os.Stderr
	cmd.Env = append(cmd.Environ(),
		tools.FingerpostEnv+"="+r.fingerpost(),
		"FINGERPOST_REQUIRE_TOOLS=1",
		"GOGC=300",                                          // trades memory for CPU time, also in Helm, etcd and the linker
		fmt.Sprint("TEST_FIRST_TIER=", !r.all),              // rig.Tool rejects other tools, even if they are installed
		"KUBECONFIG="+filepath.Join(r.dir, "no-kubeconfig"), // no test may reach the user's cluster
		fmt.Sprint(testseed.Env, "=", r.seed),
	)
	if r.gate != nil {
		cmd.Env = append(cmd.Env, "TEST_GATE_TOOLS="+strings.Join(gateTools(), " ")) // rig.Tool rejects all others
	}
	if r.raceAgents {
		cmd.Env = append(cmd.Env, "TEST_RACE_AGENT="+r.raceAgent()) // read by the end-to-end fixture
	}
	// test2json does not forward signals.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}
