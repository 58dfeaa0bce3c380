//go:build integration

package endings_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/fingerpost/fingerpost/demo"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// openStream returns a stream on which the pair's server has responded.
func (p *pair) openStream(t *testing.T) (stream *demo.Stream) {
	conn := p.caller.Dial(p.service)
	rig.Eventually(t, testbed.Timeout, func() (err error) {
		if stream, err = demo.Chat(t.Context(), conn, serviceName); err == nil {
			_, err = stream.Ask("")
		}
		return err
	})
	return stream
}

// hasOutcome reports whether the agent has counted a call of a pod with the status and reason.
func (w *world) hasOutcome(caller *testbed.TLSPod, status string, reason callstats.ReasonCode) error {
	_, text, err := w.node.Agent.Get("/calls")
	if err != nil {
		return err
	}
	var reports []callstats.Report
	if err := json.Unmarshal([]byte(text), &reports); err != nil {
		return err
	}
	workload, _, _ := strings.Cut(caller.Pod.Name, "-")
	matches := func(o callstats.Outcome) bool { return o.Status == status && o.ReasonCode == reason }
	for _, row := range reports[0].Rows {
		if strings.HasSuffix(row.Caller.Workload, workload) && slices.ContainsFunc(row.Outcomes, matches) {
			return nil
		}
	}
	return fmt.Errorf("%s has no call with %s because of %s: %s", workload, status, reason, text)
}

// The module ends a cut stream with a status, which must not pass for the server's own.
func TestCutCallKeepsItsCause(t *testing.T) {
	w := newWorld(t, true)
	for _, p := range []*pair{&w.plain, &w.strict} {
		p.server.Serve(serviceName)
		stream := p.openStream(t)
		p.server.Server.Stop()
		if err := stream.RecvMsg(&emptypb.Empty{}); status.Code(err) != codes.Unavailable {
			t.Fatalf("%s: the stream ended with %v", p.caller.ID, err)
		}
		rig.Eventually(t, testbed.Timeout, func() error {
			return w.hasOutcome(p.caller, callstats.StatusUnavailable, callstats.ReasonServerClosed)
		})
		out, _, _ := testbed.RunCommand(t, "explain", "call", "/"+serviceName+"/Chat", "-o", "wide",
			"--authority", p.service, "--from", p.caller.ID, "--admin-socket", w.node.AdminSocket)
		if !strings.Contains(out, "connection closed by server") {
			t.Errorf("explain call does not name the cause:\n%s", out)
		}
	}
}

// Envoy takes the module's end of a call for a reset by the server, which alone is no reason to eject a pod.
func TestServerThatDiesBeforeItRespondsEnablesEjection(t *testing.T) {
	const suspension = "outlier_detection.enforcing_consecutive_local_origin_failure"
	w := newWorld(t, true)
	p := &w.plain
	p.server.Serve(serviceName, grpc.UnaryInterceptor(
		func(ctx context.Context, _ any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
			go p.server.Server.Stop()
			<-ctx.Done()
			return nil, ctx.Err()
		}))
	waitSuspended := func(want bool) {
		rig.Eventually(t, testbed.Timeout, func() error {
			if strings.Contains(p.caller.Sidecar.Admin(t, "/runtime"), suspension) != want {
				return fmt.Errorf("want suspended ejection: %t", want)
			}
			return nil
		})
	}
	p.openStream(t)
	waitSuspended(true)
	if _, err := testbed.Call(t, p.caller.Dial(p.service), serviceName); status.Code(err) != codes.Unavailable {
		t.Fatalf("the call ended with %v", err)
	}
	waitSuspended(false)
}

// A direct connection would hang, so there is no control. The sidecars' timeouts end it, and that must look like a failure.
func TestStreamsAndTunnelsFailWhenTheirServersNodeDies(t *testing.T) {
	w := newWorld(t, true)
	l := rig.Listen(t, w.strict.server.Network, fmt.Sprint(":", otherPort)).(*net.TCPListener)
	line := newLine()
	download := dial(t, w.strict.caller, w.address(tunnel), line)
	sender, err := accept(t, l, line, patience)
	if err != nil {
		t.Fatal(err)
	}
	_, _ = sender.Write(data(1000))
	if _, err := io.ReadFull(download, make([]byte, 1000)); err != nil {
		t.Fatal(err)
	}

	ended := make(chan error, 2)
	for _, p := range []*pair{&w.plain, &w.strict} {
		p.server.Serve(serviceName)
		stream := p.openStream(t)
		go func() { ended <- stream.RecvMsg(&emptypb.Empty{}) }()
		link, err := w.node.Network.LinkByName(p.server.Link)
		if err == nil {
			err = w.node.Network.LinkSetDown(link)
		}
		if err != nil {
			t.Fatal(err)
		}
	}

	const limit = 2 * time.Minute
	_ = download.SetDeadline(time.Now().Add(limit))
	if _, err := io.ReadAll(download); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the download ended with %v, want a reset", err)
	}
	for range cap(ended) {
		select {
		case err := <-ended:
			if status.Code(err) != codes.Unavailable {
				t.Errorf("a stream ended with %v", err)
			}
		case <-time.After(limit):
			t.Fatal("a stream hangs")
		}
	}
}
