//go:build integration

package calls_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// The agent first stops reading metrics, then hangs, then exits. All calls succeed meanwhile, and the sidecar buffers
// little. The intervals are scaled down from the product's: the sidecar closes an unresponsive connection after eight
// flushes.
func TestCallsNeedNoAgentThatReadsReports(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	s.EditBootstrap = func(b map[string]any) {
		b["stats_flush_interval"] = "0.2s"
		shortenKeepalive(t, b, "1.2s", "0.4s")
		matcher, _ := b["stats_config"].(map[string]any)["stats_matcher"].(map[string]any)["inclusion_list"].(map[string]any)
		matcher["patterns"] = append(matcher["patterns"].([]any), map[string]any{"prefix": "cluster.fingerpost."})
	}
	services := addServices(t, w, 300)
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1))
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	e := s.StartSidecar(t, "delta", "prod/web-1-a")
	var paths []string
	for _, service := range services {
		paths = append(paths, "/"+service+"/Do")
	}
	made := uint64(0)
	callMore := func() {
		t.Helper()
		if err := callAll(t, e.Conn, paths, codes.OK); err != nil {
			t.Fatal(err)
		}
		made += uint64(len(paths))
	}
	stat := func(name string) uint64 {
		t.Helper()
		value, ok := e.Stat("cluster.fingerpost." + name)
		if !ok {
			t.Fatalf("Envoy has no cluster.fingerpost.%s: %s", name, e.Admin(t, "/stats?filter=^cluster.fingerpost"))
		}
		return value
	}
	callMore()
	callMore()
	before, _ := testbed.MemoryOf(t, e.Pid())

	resume := a.Pause()
	buffered := uint64(0)
	for closed := stat("http2.keepalive_timeout"); stat("http2.keepalive_timeout") < closed+2; {
		callMore()
		buffered = max(buffered, stat("http2.pending_send_bytes")+stat("upstream_cx_tx_bytes_buffered"))
	}
	resume()
	waitTotal(t, a, made)
	hanging, _ := testbed.MemoryOf(t, e.Pid())

	a.Kill()
	for failed := stat("upstream_cx_connect_fail"); stat("upstream_cx_connect_fail") < failed+5; {
		callMore()
	}
	gone, _ := testbed.MemoryOf(t, e.Pid())
	t.Logf("%d calls; the sidecar has %d kB, %d kB after the agent hung, with at most %d bytes not sent, and %d kB without an agent", made, before, hanging, buffered, gone)
	if buffered > 4<<20 {
		t.Errorf("%d bytes waited for an agent that hangs", buffered)
	}
	if gone > before+30_000 {
		t.Errorf("the sidecar has grown from %d to %d kB", before, gone)
	}
}

// waitTotal waits until the agent has counted the given number of calls.
func waitTotal(t *testing.T, a *testbed.Agent, want uint64) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() error {
		got, _, err := reportedCalls(a)
		if err == nil && got != want {
			err = fmt.Errorf("%d calls are reported, %d were made", got, want)
		}
		return err
	})
}

// shortenKeepalive changes the keepalive of the connection to the agent.
func shortenKeepalive(t *testing.T, bootstrap map[string]any, interval, timeout string) {
	t.Helper()
	changed := false
	var walk func(any)
	walk = func(v any) {
		switch v := v.(type) {
		case map[string]any:
			for key, inner := range v {
				if settings, ok := inner.(map[string]any); ok && strings.HasSuffix(key, "connection_keepalive") {
					settings["interval"], settings["timeout"], changed = interval, timeout, true
				}
				walk(inner)
			}
		case []any:
			for _, inner := range v {
				walk(inner)
			}
		}
	}
	walk(bootstrap["static_resources"])
	if !changed {
		t.Fatal("the bootstrap has no keepalive for the agent")
	}
}
