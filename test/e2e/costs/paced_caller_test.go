//go:build integration

package costs_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// callerRole is a process that makes calls, so that it can be in a cgroup of its own.
var callerRole = testbed.Role{Env: "COSTS_CALLER", Run: runCaller}

// flood is the rate of a caller that keeps hundreds of calls in flight.
const flood = 0

// callerReport is the output of [callerRole].
type callerReport struct {
	Latencies []float64 // in milliseconds
	Failed    float64
}

// callFrom makes calls from a pod's network, and from a cgroup unless that is nil. The calls begin after begin returns.
func callFrom(t *testing.T, pod *testbed.TLSPod, group *rig.CPUGroup, address string, rate int, duration time.Duration,
	begin func(),
) callerReport {
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s %d %d", callerRole.Env, address, rate, duration))
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, pod.Network.Start(cmd))
	output := json.NewDecoder(stdout)
	var report callerReport
	if output.Decode(&report) == nil { // the caller is connected
		if group != nil {
			group.Add(cmd.Process.Pid)
		}
		begin()
		must(t, stdin.Close())
		_ = output.Decode(&report)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatalf("the caller failed: %v\n%s", err, &stderr)
	}
	return report
}

// runCaller connects, prints an empty report, and makes its calls once standard input is closed. Each call has a
// deadline of one second. Both the deadline and the latency count from the time at which the call was due.
func runCaller(arguments string) {
	var address string
	var rate int
	var duration time.Duration
	if _, err := fmt.Sscan(arguments, &address, &rate, &duration); err != nil {
		log.Fatal(err)
	}
	conns := []*grpc.ClientConn{connect(address)}
	for rate == flood && len(conns) < 8 { // enough for all of Envoy's workers
		conns = append(conns, connect(address))
	}
	fmt.Println("{}")
	_, _ = io.Copy(io.Discard, os.Stdin)

	var mu sync.Mutex
	var report callerReport
	call := func(conn *grpc.ClientConn, due time.Time) {
		err := say(conn, due.Add(time.Second))
		latency := 1000 * time.Since(due).Seconds()
		mu.Lock()
		defer mu.Unlock()
		report.Latencies = append(report.Latencies, latency)
		if err != nil {
			report.Failed++
		}
	}
	var calls sync.WaitGroup
	began := time.Now()
	if rate == flood {
		for i := range 256 {
			calls.Go(func() {
				for time.Since(began) < duration {
					call(conns[i%len(conns)], time.Now())
				}
			})
		}
	}
	for i := range int(duration.Seconds() * float64(rate)) {
		due := began.Add(time.Duration(i) * time.Second / time.Duration(rate))
		time.Sleep(time.Until(due))
		calls.Go(func() { call(conns[0], due) })
	}
	calls.Wait()
	_ = json.NewEncoder(os.Stdout).Encode(report)
}

func connect(address string) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err == nil {
		err = say(conn, time.Now().Add(testbed.Timeout))
	}
	if err != nil {
		log.Fatal(err)
	}
	return conn
}

func say(conn *grpc.ClientConn, deadline time.Time) error {
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	return conn.Invoke(ctx, "/"+cartService+"/Say", wrapperspb.String("x"), &emptypb.Empty{})
}
