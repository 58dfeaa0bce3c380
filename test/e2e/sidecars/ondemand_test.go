//go:build integration

package sidecars_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// numberedServices returns the names of n gRPC services: pre.S0, pre.S1 and so on.
func numberedServices(pre string, n int) []string {
	var names []string
	for i := range n {
		names = append(names, fmt.Sprintf("%s.S%d", pre, i))
	}
	return names
}

func TestFirstCallsOnDemandNeverFail(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	names := numberedServices("first", 60)
	big := grpc.MaxRecvMsgSize(8 << 20)
	w.Serve("web-1-a", names, big)
	w.Serve("web-1-b", names, big)
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/me")
	if got := e.ClusterNames(); len(got) != 0 {
		t.Errorf("before the first call the sidecar has %v", got)
	}
	next := 0
	fresh := func() string { next++; return names[next-1] }
	for _, size := range []int{0, 1, 1 << 10, 64 << 10, 1 << 20, 3 << 20} {
		said := strings.Repeat("x", size)
		var out wrapperspb.StringValue
		err := e.Conn.Invoke(testbed.WithTimeout(t), "/"+fresh()+"/Say", wrapperspb.String(said), &out, grpc.MaxCallRecvMsgSize(8<<20))
		if err != nil || !strings.HasSuffix(out.GetValue(), said) {
			t.Errorf("first call with %d bytes: answered with %d bytes, %v", size, len(out.GetValue()), err)
		}
	}
	for range 3 {
		stream, err := demo.Chat(testbed.WithTimeout(t), e.Conn, fresh())
		if err != nil {
			t.Fatal(err)
		}
		for i := range 20 {
			if answer, err := stream.Ask(strconv.Itoa(i)); err != nil || !strings.HasSuffix(answer, ": "+strconv.Itoa(i)) {
				t.Fatalf("answer %d of a stream that is a first call: %q, %v", i, answer, err)
			}
		}
		if err := stream.CloseSend(); err != nil {
			t.Error(err)
		}
		if err := stream.RecvMsg(&wrapperspb.StringValue{}); !errors.Is(err, io.EOF) {
			t.Errorf("end of a stream: %v", err)
		}
	}
	var calls sync.WaitGroup
	failed := make(chan error, 400)
	for i := range 400 {
		name := names[next+i%40]
		calls.Go(func() {
			if _, err := testbed.Call(t, e.Conn, name); err != nil {
				failed <- fmt.Errorf("%s: %w", name, err)
			}
		})
	}
	calls.Wait()
	close(failed)
	for err := range failed {
		t.Errorf("one of 400 first calls at once: %v", err)
	}
	if got, want := len(e.ClusterNames()), next+40; got != want {
		t.Errorf("the sidecar has %d clusters, want one for each of the %d services that were called", got, want)
	}
	e.CheckInSync()
	a.WaitAccepted("prod/me", "cds", "eds", "lds", "rds")
	if p := a.Proxies(); len(p) != 1 || p[0].Clusters != "on-demand" {
		t.Errorf("proxies: %+v", p)
	}
	if st := a.Status(); st.Parts["on-demand"] != "on" {
		t.Errorf("status: %v", st.Parts)
	}
}

func TestUnknownServiceOnDemandIsUnimplementedEachTime(t *testing.T) {
	t.Parallel()
	m := testbed.NewRouteNode(t)
	p, _ := m.Serve("web-1-a", []string{"shop.Web"})
	m.AddService("web", p)
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me")
	for range 3 {
		for _, c := range []struct {
			conn *grpc.ClientConn
			path string
			code codes.Code
			says string
		}{
			{e.Conn, "/shop.Nobody/Say", codes.Unimplemented, "unknown service shop.Nobody in namespace prod"},
			{e.Conn, "/grpc.health.v1.Health/Check", codes.Unimplemented, "unknown service grpc.health.v1.Health in namespace prod"},
			{e.Conn, "/a/b/c", codes.Unimplemented, "malformed path"},
			{m.DialAuthority("web"), "/shop.Nobody/Say", codes.Unimplemented, "unknown service shop.Nobody: port 80 of Service prod/web does not serve it"},
			{m.DialAuthority("nobody.prod"), "/shop.Web/Say", codes.Unavailable, "no Service or headless Service pod has this name"},
			{m.DialAuthority("web:81"), "/shop.Web/Say", codes.Unavailable, "Service prod/web has no TCP port 81"},
		} {
			err := c.conn.Invoke(testbed.WithTimeout(t), c.path, &wrapperspb.StringValue{}, &emptypb.Empty{})
			if st := status.Convert(err); st.Code() != c.code || !strings.Contains(st.Message(), c.says) {
				t.Errorf("%s: %v, want %v with %q", c.path, err, c.code, c.says)
			}
		}
	}
	if n, _ := e.Stat("cluster_manager.cluster_removed"); n != 1 {
		t.Errorf("%d clusters were removed, want only the module's loader", n)
	}
	e.CheckInSync()
}

// recordStatusCodes calls a service in a loop until stop is called. seen returns the status codes, without consecutive
// duplicates.
func recordStatusCodes(t *testing.T, conn *grpc.ClientConn, service string) (seen func() []codes.Code, stop func()) {
	t.Helper()
	var mu sync.Mutex
	var all []codes.Code
	end := make(chan struct{})
	var done sync.WaitGroup
	done.Go(func() {
		for {
			select {
			case <-end:
				return
			default:
			}
			_, err := testbed.Call(t, conn, service)
			mu.Lock()
			if c := status.Code(err); len(all) == 0 || all[len(all)-1] != c {
				all = append(all, c)
			}
			mu.Unlock()
		}
	})
	stop = sync.OnceFunc(func() { close(end); done.Wait() })
	t.Cleanup(stop)
	return func() []codes.Code {
		mu.Lock()
		defer mu.Unlock()
		return append([]codes.Code(nil), all...)
	}, stop
}

func TestServiceCreatedWhileItIsCalled(t *testing.T) {
	t.Parallel()
	m := testbed.NewRouteNode(t)
	p, _ := m.Serve("web-1-a", []string{"shop.Web"})
	m.AddService("web", p)
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me")
	type watched struct {
		seen func() []codes.Code
		stop func()
	}
	waitLastCode := func(w watched, want codes.Code) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			if got := w.seen(); len(got) == 0 || got[len(got)-1] != want {
				return fmt.Errorf("calls get %v, want %v as the last code", got, want)
			}
			return nil
		})
	}
	var ws []watched
	for conn, first := range map[*grpc.ClientConn]codes.Code{e.Conn: codes.Unimplemented, m.DialAuthority("late"): codes.Unavailable, m.DialAuthority("10.96.0.2:80"): codes.Unavailable} {
		seen, stop := recordStatusCodes(t, conn, "shop.Late")
		ws = append(ws, watched{seen, stop})
		waitLastCode(ws[len(ws)-1], first)
	}
	late, _ := m.Serve("late-1-a", []string{"shop.Late"})
	m.AddService("late", late)
	m.Apply()
	for _, w := range ws {
		waitLastCode(w, codes.OK)
		w.stop()
		got := w.seen()
		for i, c := range got {
			if ok := i == len(got)-1; c == codes.OK != ok || !ok && c != codes.Unimplemented && c != codes.Unavailable {
				t.Errorf("calls get %v, want only UNIMPLEMENTED or UNAVAILABLE, then OK", got)
				break
			}
		}
	}
	e.CheckInSync()
}

func TestFirstCallWithoutAnAgentIsUnavailable(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Known", "shop.New", "shop.Newer"})
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/me")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.Known", "web-1-a")
	if _, err := testbed.Call(t, e.Conn, "shop.Nobody"); status.Code(err) != codes.Unimplemented {
		t.Fatal(err)
	}
	a.Stop()
	testbed.WaitAnsweredBy(t, e.Conn, "shop.Known", "web-1-a")
	_, err := testbed.Call(t, e.Conn, "shop.New")
	if status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "the agent on this node") {
		t.Errorf("first call without an agent: %v", err)
	}
	waiting, err := demo.Chat(testbed.WithTimeout(t), e.Conn, "shop.New")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := testbed.Call(t, e.Conn, "shop.Nobody"); status.Code(err) != codes.Unavailable {
		t.Errorf("call to an unknown service without an agent: %v", err)
	}
	a = s.StartAgent(t, "--source", w.Source()).WaitReady()
	testbed.CheckStreamStays(t, waiting, "web-1-a")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.New", "web-1-a")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.Newer", "web-1-a")
	if _, err := testbed.Call(t, e.Conn, "shop.Nobody"); status.Code(err) != codes.Unimplemented {
		t.Errorf("call to an unknown service after the restart: %v", err)
	}
	a.WaitAccepted("prod/me", "cds", "lds")
	e.CheckInSync()
}

func TestKnownServicesNeverFailDuringAgentRestarts(t *testing.T) {
	t.Parallel()
	m := testbed.NewRouteNode(t)
	p, _ := m.Serve("web-1-a", []string{"shop.Web"})
	m.AddService("web", p)
	m.Apply()
	e := m.StartSidecar(t, "delta", "prod/me")
	for _, conn := range []*grpc.ClientConn{e.Conn, m.DialAuthority("web"), m.DialAuthority("10.96.0.1"), m.DialAuthority("web.prod.svc.cluster.local:80")} {
		testbed.WaitAnsweredBy(t, conn, "shop.Web", "web-1-a")
		answered, stop := testbed.CallConstantly(t, conn, "shop.Web")
		defer stop()
		testbed.WaitMoreCalls(t, answered)
	}
	before := e.ChangeCounts()
	for range 3 {
		m.Agent.Stop()
		m.Agent = m.StartAgent(t, "--source", m.Source()).WaitReady()
		m.Agent.WaitAccepted("prod/me", "cds", "lds")
	}
	answered, stop := testbed.CallConstantly(t, e.Conn, "shop.Web")
	testbed.WaitMoreCalls(t, answered)
	stop()
	if after := e.ChangeCounts(); fmt.Sprint(before) != fmt.Sprint(after) {
		t.Errorf("restarts changed what the sidecar has: %v, then %v", before, after)
	}
}

// ResidentMemory returns the resident memory of Envoy, in KiB.
func ResidentMemory(e *testbed.Sidecar) int {
	e.T.Helper()
	return testbed.ProcStatus(e.T, e.Pid(), "VmRSS")
}

// podIDs returns the ids of n pods: prefix+"a", prefix+"b" and so on.
func podIDs(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("%s%c", prefix, 'a'+i))
	}
	return ids
}

// An application calls thousands of nonexistent services. Its sidecar's memory must stay bounded, and another sidecar's
// calls and updates must be unaffected.
func TestCallsToInventedServicesAffectNoOtherSidecar(t *testing.T) {
	t.Parallel()
	w, s := testbed.NewManifest(t), testbed.NewNode(t)
	w.Serve("web-1-a", []string{"shop.Web", "shop.Other"})
	beside := harness.NewNetwork(t)
	ServeIn(w, beside, "calm-1-a", "calm.Web")
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/me")
	neighbour := s.StartSidecarIn(t, beside, "delta", "prod/neighbour")
	neighbour.WaitReady(t, testbed.Timeout)
	testbed.WaitAnsweredBy(t, e.Conn, "shop.Web", "web-1-a")
	testbed.WaitAnsweredBy(t, neighbour.Conn, "calm.Web", "calm-1-a")
	invent := func(i int) error {
		ctx, cancel := context.WithTimeout(t.Context(), testbed.Timeout)
		defer cancel()
		err := e.Conn.Invoke(ctx, fmt.Sprintf("/invented.S%d/Say", i), &wrapperspb.StringValue{}, &emptypb.Empty{})
		if status.Code(err) != codes.Unimplemented {
			return fmt.Errorf("call %d: %w", i, err)
		}
		return nil
	}
	call := func(i int) {
		t.Helper()
		if err := invent(i); err != nil {
			t.Fatal(err)
		}
	}
	before := ResidentMemory(e)
	// At least 10,000 calls to invented services run while the neighbor is checked.
	answered, stop := testbed.CallConstantly(t, neighbour.Conn, "calm.Web")
	var enough atomic.Bool
	var flood errgroup.Group
	flood.Go(func() error {
		for i := 0; i < 10000 || !enough.Load(); i++ {
			if err := invent(i); err != nil {
				return err
			}
		}
		return nil
	})
	for i := range 5 {
		// The neighbor calls a newly created service, and receives a new endpoint for an existing one.
		name := fmt.Sprintf("calm.New%d", i)
		seen, done := recordStatusCodes(t, neighbour.Conn, name)
		rig.Eventually(t, testbed.Timeout, func() error {
			if got := seen(); len(got) == 0 {
				return errors.New("no call has ended")
			}
			return nil
		})
		ServeIn(w, beside, fmt.Sprintf("calm%d-1-a", i), name)
		ServeIn(w, beside, fmt.Sprintf("calm-1-%c", 'b'+i), "calm.Web")
		w.Write()
		testbed.WaitAnsweredBy(t, neighbour.Conn, name, fmt.Sprintf("calm%d-1-a", i))
		done()
		if got := seen(); !slices.Equal(got, []codes.Code{codes.Unimplemented, codes.OK}) && !slices.Equal(got, []codes.Code{codes.Unimplemented, codes.Unavailable, codes.OK}) {
			t.Errorf("calls to a service that is created meanwhile get %v", got)
		}
		testbed.WaitAnsweredBy(t, neighbour.Conn, "calm.Web", podIDs("calm-1-", i+2)...)
		testbed.WaitMoreCalls(t, answered)
	}
	enough.Store(true)
	if err := flood.Wait(); err != nil {
		t.Fatal(err)
	}
	stop()
	neighbour.CheckInSync()
	if p, err := a.IdentityOf("prod/neighbour"); err != nil || p.State != "" {
		t.Errorf("the neighbour has the state %q, %v", p.State, err)
	}
	after := ResidentMemory(e)
	const counters = 40 << 10 // KiB: the sidecar counts the calls of at most callstats.MaxSeries names
	if after > before+before/10+counters {
		t.Errorf("Envoy has %d KiB of memory, and had %d KiB before", after, before)
	}
	if n := len(e.ClusterNames()); n > 80 {
		t.Errorf("the sidecar has %d clusters", n)
	}
	t.Logf("memory %d KiB, then %d; %d clusters", before, after, len(e.ClusterNames()))
	a.WaitMetric("fingerpost_on_demand_exchanged_total", "1")
	testbed.WaitAnsweredBy(t, e.Conn, "shop.Web", "web-1-a")
	// The first call to a service that exists fails, and makes the agent send the cluster.
	_, err := testbed.Call(t, e.Conn, "shop.Other")
	if st := status.Convert(err); st.Code() != codes.Unavailable || !strings.Contains(st.Message(), "shop.Other was found, but the sidecar has not received its configuration yet") {
		t.Errorf("first call after the exchange: %v", err)
	}
	testbed.WaitAnsweredBy(t, e.Conn, "shop.Other", "web-1-a")
	// Two of the invented services are created.
	w.Serve("new-1-a", []string{"invented.S0", "invented.S9999"})
	w.Write()
	testbed.WaitAnsweredBy(t, e.Conn, "invented.S0", "new-1-a")
	testbed.WaitAnsweredBy(t, e.Conn, "invented.S9999", "new-1-a")
	a.Stop()
	a = s.StartAgent(t, "--source", w.Source()).WaitReady()
	a.WaitAccepted("prod/me", "cds", "lds")
	for _, name := range []string{"shop.Web", "shop.Other", "invented.S0", "invented.S9999"} {
		if _, err := testbed.Call(t, e.Conn, name); err != nil {
			t.Errorf("%s after a restart: %v", name, err)
		}
	}
	call(1)
	call(20000)
	e.CheckInSync()
}
