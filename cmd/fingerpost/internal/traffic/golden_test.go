package traffic

import (
	"context"
	"net/http"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/agentclient/agenttest"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/cli"
)

func TestMain(m *testing.M) {
	time.Local = time.UTC // tap prints local times
	os.Exit(m.Run())
}

func TestOutput(t *testing.T) {
	agenttest.CheckGolden(t, func() []*cobra.Command { return Commands(&cli.Env{}) },
		"calls", "calls -n shop -o wide", "calls -n bank -o json", "calls -o dot", "calls crat", "calls -n empty",
		"calls --unused", "calls --unused -n shop -o json",
		"top", "top --by method --sort calls", "top --by revision -n shop -o wide", "top cart -o yaml",
		"top --by pod", "top --by pod -n shop shop.v1.Cart --sort p99", "top --by pod pod/cart-7d9-b -o json",
		"top --by pod Mail -o wide", "top --by pod -n bank", "top --by pod pay", "top --by pod crat", "top pay",
		"top -n shop db", "top --by connection -n shop -o wide", "top --by connection 6379 -o json",
		"top --by connection -n bank", "top --by connection dv",
		"tap --failed --since 1m", "tap -n shop deploy/cart --since 1m -o json", "tap -n shop crat",
	)
}

// serveOnlyCalls returns the socket of an agent that serves only /calls.
func serveOnlyCalls(t *testing.T) string {
	mux := http.NewServeMux()
	mux.HandleFunc("/calls", func(w http.ResponseWriter, r *http.Request) {
		http.ServeFile(w, r, "testdata/agent/calls.json")
	})
	return agenttest.Serve(t, mux)
}

func TestTopNeedsPoolsOnlyForPods(t *testing.T) {
	socket := serveOnlyCalls(t)
	run := func(by string) (stdout, stderr string, err error) {
		var out, errOut strings.Builder
		cmd := newTop(&cli.Env{})
		cmd.SetOut(&out)
		cmd.SetErr(&errOut)
		cmd.SetArgs([]string{"--by", by, "--admin-socket", socket})
		err = cmd.ExecuteContext(t.Context())
		return out.String(), errOut.String(), err
	}
	if stdout, stderr, err := run("workload"); err != nil || stderr != "" || !strings.Contains(stdout, "Deployment/cart") {
		t.Errorf("by workload: %v\n%s%s", err, stdout, stderr)
	}
	if _, _, err := run("pod"); err == nil || !strings.Contains(err.Error(), "upgrade the agent") {
		t.Errorf("by pod: %v", err)
	}
}

func TestTopRepeatsWithoutATerminalOnlyIfWatchIsExplicit(t *testing.T) {
	socket := serveOnlyCalls(t)
	for flags, want := range map[string]int{"": 1, "--watch=false": 1, "-w": 3} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*topInterval+time.Second)
			defer cancel()
			var out strings.Builder
			cmd := newTop(&cli.Env{})
			cmd.SetOut(&out)
			cmd.SetArgs(append(strings.Fields(flags), "--admin-socket", socket))
			err := cmd.ExecuteContext(ctx)
			if got := strings.Count(out.String(), "CALLS/S"); err != nil || got != want {
				t.Errorf("top %s: got %d tables and error %v, want %d tables", flags, got, err, want)
			}
		})
	}
}
