//go:build integration

package calls_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// A hot restart replaces a running Envoy. The calls of both the parent and the child are counted exactly once.
func TestCallsCountOnOverAHotRestartOfEnvoy(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	services := addServices(t, w, 3)
	w.Add(testbed.NewPod("web-1-a", testbed.NextAddr(), 1))
	a := s.StartAgent(t, "--source", w.Write().Source()).WaitReady()
	conf, errs, code := testbed.RunCommand(t, "bootstrap", "--format", "envoy", "--ads-socket", s.ADSSocket, "--node-id", "prod/web-1-a")
	if code != 0 {
		t.Fatal(errs)
	}
	conf = strings.Replace(conf, "stats_flush_interval: 5s", "stats_flush_interval: 0.5s", 1)
	file := filepath.Join(t.TempDir(), "base-id")
	conn := s.DialSidecar(t, nil, "")
	var paths []string
	for i := range 60 {
		paths = append(paths, "/"+services[i%len(services)]+"/Do")
	}
	var parent *harness.Envoy
	made := uint64(0)
	for epoch, args := range [][]string{{"--use-dynamic-base-id", "--base-id-path", file}, {"--restart-epoch", "1"}} {
		if epoch > 0 {
			id, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			args = append(args, "--base-id", strings.TrimSpace(string(id)))
		}
		e := harness.StartEnvoy(t, conf, harness.EnvoyOptions{HotRestart: true, Args: append(args, "--drain-time-s", "1", "--parent-shutdown-time-s", "4")})
		e.WaitReady(t, testbed.Timeout)
		if parent != nil {
			parent.Ended(t, testbed.Timeout)
		}
		parent = e
		for range 3 {
			if err := callAll(t, conn, paths, codes.OK); err != nil {
				t.Fatal(err)
			}
			made += uint64(len(paths))
		}
		waitTotal(t, a, made)
	}
}
