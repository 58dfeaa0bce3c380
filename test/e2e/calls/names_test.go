//go:build integration

package calls_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/internal/fixture"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// addServices adds a pod that declares n services. Their only method is Do; all others end UNIMPLEMENTED.
func addServices(t *testing.T, w *testbed.Manifest, n int) (services []string) {
	t.Helper()
	for i := range n {
		services = append(services, fmt.Sprintf("shop.v1.Service%d", i))
	}
	server := testbed.StartServer(t, "many-1-a", 0, nil, grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		if path, _ := grpc.MethodFromServerStream(stream); !strings.HasSuffix(path, "/Do") {
			return status.Error(codes.Unimplemented, "unknown method")
		}
		if err := stream.RecvMsg(&emptypb.Empty{}); err != nil {
			return err
		}
		return stream.SendMsg(&emptypb.Empty{})
	}))
	p := testbed.NewPod("many-1-a", server.IP(), server.Port())
	p.Annotations = map[string]string{"fingerpost.dev/services": fmt.Sprintf("%d=%s", server.Port(), strings.Join(services, ","))}
	w.Add(p)
	return services
}

// callAll calls each path once, and returns an error unless all calls end with the code.
func callAll(t *testing.T, conn *grpc.ClientConn, paths []string, want codes.Code) error {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	call := func(path string) error {
		ctx, cancel := context.WithTimeout(ctx, testbed.Timeout)
		defer cancel()
		if err := conn.Invoke(ctx, path, &emptypb.Empty{}, &emptypb.Empty{}); status.Code(err) != want {
			return fmt.Errorf("%.100s: %w, want %v", path, err, want)
		}
		return nil
	}
	const callers = 32
	failed := make([]error, callers)
	var running sync.WaitGroup
	for c := range callers {
		running.Go(func() {
			for i := c; i < len(paths) && ctx.Err() == nil; i += callers {
				if failed[c] = call(paths[i]); failed[c] != nil {
					cancel()
					return
				}
			}
		})
	}
	running.Wait()
	return errors.Join(failed...)
}

// reportedCalls returns the number of calls that the agent has counted, and the number of series.
func reportedCalls(a *testbed.Agent) (calls uint64, outcomes int, err error) {
	r, err := readReport(a)
	for _, row := range r.Rows {
		for _, o := range row.Outcomes {
			calls += o.Total
			outcomes++
		}
	}
	return calls, outcomes, err
}

// A pod calls 1,000 services, and then 5,000 nonexistent methods with 2,000-byte names. The memory use of its sidecar
// and the agent stays bounded.
func TestInventedMethodsFillNoMemory(t *testing.T) {
	fixture.WithoutRaceDetector(t)
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	services := addServices(t, w, 1000)
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1))
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web-1-a")
	var known, invented []string
	for _, service := range services {
		known = append(known, "/"+service+"/Do")
	}
	for i := range 5000 {
		invented = append(invented, fmt.Sprintf("/%s/Invented%d%s", services[i%len(services)], i, strings.Repeat("x", 2000)))
	}
	// measure waits until the agent has read what the sidecar counted, and returns the memory of both in kB.
	measure := func() (sidecar, agent int) {
		t.Helper()
		before, _, err := reportedCalls(a)
		if err == nil {
			err = callAll(t, e.Conn, known[:100], codes.OK)
		}
		if err != nil {
			t.Fatal(err)
		}
		rig.Eventually(t, testbed.Timeout, func() error {
			now, _, err := reportedCalls(a)
			if err == nil && now < before+100 {
				err = fmt.Errorf("%d calls are reported, %d before the last 100", now, before)
			}
			return err
		})
		sidecar, _ = testbed.MemoryOf(t, e.Pid())
		_, agent = testbed.MemoryOf(t, a.Process.Process.Pid)
		return sidecar, agent
	}
	if err := callAll(t, e.Conn, known, codes.OK); err != nil {
		t.Fatal(err)
	}
	sidecar, agent := measure()
	if err := callAll(t, e.Conn, invented, codes.Unimplemented); err != nil {
		t.Fatal(err)
	}
	sidecarAfter, agentAfter := measure()
	_, outcomes, err := reportedCalls(a)
	t.Logf("1,000 services called: sidecar %d kB, agent %d kB; 5,000 invented methods more: sidecar %d kB, agent %d kB, %d outcomes, %v",
		sidecar, agent, sidecarAfter, agentAfter, outcomes, err)
	if more := sidecarAfter - sidecar; more > 60_000 {
		t.Errorf("the sidecar needs %d kB for the invented names", more)
	}
	if more := agentAfter - agent; more > 60_000 {
		t.Errorf("the agent needs %d kB for the invented names", more)
	}
	if outcomes > 2*len(services)+2 {
		t.Errorf("%d outcomes are reported: more than two for each service", outcomes)
	}
}
