//go:build kind

package e2e_test

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/tools"
)

// Sidecars of bootstrap versions 4 and 5 call each other in every TLS mode, by gRPC and through TCP tunnels, while the
// agents are upgraded from v0.3.0 in place and rolled back.
func TestTunnelsDuringAnUpgradeFromTheThirdReleaseAndRollback(t *testing.T) {
	startOver(t)
	const common = "platform=kind,controller.enabled=true,injection.method=policy,image.pullPolicy=Never,"
	oldChart := filepath.Join(loadRelease(t, tools.ThirdRelease, "third"), "daemonset/chart")
	install := func(chart, tag string) {
		applyChart(t, chart, "--set", common+"image.tag="+tag)
		agentsReady(t)
		rolledOut(t, agents, "deployment/fingerpost-controller")
	}
	install(oldChart, "third")
	startGeneration(t, "old", 4, withTCP)
	waitAllCallEachOther(t)
	restartClients(t)

	step := func(name string, mayCut bool, do func()) {
		w := watch(t, callers)
		do()
		waitAllCallEachOther(t)
		r := w.end(t)
		r.CountUnansweredStreams()
		t.Logf("%s: %d calls, %d failed, %d streams cut, slowest %v, took %.0f s",
			name, r.Calls, len(r.Failed), len(r.Cut), r.Slowest, time.Since(r.Start).Seconds())
		if len(r.Failed) > 0 || len(r.Cut) > 0 && !mayCut {
			t.Errorf("%s: failed calls: %v\n%s", name, r.FailedByCaller(), traffic.Summary(slices.Concat(r.Failed, r.Cut), r.Start))
		}
	}
	step("new sidecars under old agents", false, func() {
		// No node has this image, so only injection is upgraded.
		applyChart(t, "../chart", "--no-hooks", "--set", common+"agent.maxSurge=100%,image.tag=missing")
		startGeneration(t, "new", bootstrapversion.Latest, withTCP)
	})
	step("upgrade", false, func() {
		install("../chart", "kind")
		waitRawTunnels(t, true)
	})
	step("return to CONNECT", false, func() {
		kubectl(t, "-n", agents, "annotate", "pods", "-l", "app.kubernetes.io/name=fingerpost", "--overwrite",
			annotations.BootstrapVersion+"=4")
		waitRawTunnels(t, false)
	})
	step("rollback", true, func() { install(oldChart, "third") })
	removeAll(t)
}

// withTCP adds a TCP server and its clients to the manifest of a generation with mTLS.
func withTCP(t *testing.T, mode, manifest string) string {
	if mode == mtls.Disabled {
		return manifest
	}
	return edit(t, manifest,
		"{name: grpc, port: 50051}", "{name: grpc, port: 50051}, {name: echo, port: 7000}",
		"{name: grpc, containerPort: 50051}", "{name: grpc, containerPort: 50051}, {name: echo, containerPort: 7000}",
		"[serve, ", "[serve, -tcp-port=7000, ",
		"- -callers=1", "- -callers=1\n            - -tcp=MODE.shop.svc.cluster.local.:7000,MODE-pods.shop.svc.cluster.local.:7000")
}

// waitRawTunnels waits until all mTLS pods accept tunnels, and either the new generation or no pod accepts raw tunnels.
func waitRawTunnels(t *testing.T, want bool) {
	t.Helper()
	ask, count := plugin(t), len(pods(t, shop, callers+","+mtls.Label+"!="+mtls.Disabled))
	eventually(t, waitTimeout, func() error {
		var rows []mtls.PodStatus
		out, err := ask("tls", "status", "-n", shop, "-o", "json")
		if err != nil || json.Unmarshal([]byte(out), &rows) != nil || len(rows) != count {
			return fmt.Errorf("want %d pods: %v: %s", count, err, out)
		}
		for _, r := range rows {
			if !r.AcceptsTunnels || r.AcceptsRawTunnels != (want && strings.Contains(r.Pod, "-new-")) {
				return fmt.Errorf("%s accepts tunnels: %t, raw tunnels: %t", r.Pod, r.AcceptsTunnels, r.AcceptsRawTunnels)
			}
		}
		return nil
	})
}
