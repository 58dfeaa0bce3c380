//go:build kind

package e2e_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/e2e/internal/traffic"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/tools"
)

var tlsModes = []string{mtls.Disabled, mtls.Permissive, mtls.Strict}

// Sidecars of the latest release and new ones call each other in every TLS mode, by gRPC and through TCP tunnels, while
// the chart is upgraded and rolled back.
func TestUpgradeFromTheLatestReleaseAndRollback(t *testing.T) {
	t.Run("in place", func(t *testing.T) {
		u := installLatestRelease(t, "")
		u.step("upgrade", func() { u.upgrade("kind") })
		u.step("new sidecars", func() { startGeneration(t, "new", bootstrapversion.Latest) })
		u.rollBack()
		u.step("upgrade again", func() { u.upgrade("kind") })
	})
	// The new image reaches the nodes late, so the new pods start under old agents.
	t.Run("surge", func(t *testing.T) {
		u := installLatestRelease(t, "agent.maxSurge=100%,")
		tag := fmt.Sprint("next-", time.Now().Unix())
		image := agentImage(t, "../../bin/fingerpost", tag)
		u.step("new sidecars under old agents", func() {
			applyChart(t, "../chart", "--no-hooks", "--set", u.values+tag)
			startGeneration(t, "new", bootstrapversion.Latest)
		})
		u.step("new agents on all nodes but one", func() {
			loadImage(t, image, "--nodes", controlPlane(t)+","+workers(t)[0])
			eventually(t, waitTimeout, func() error {
				// The last node has the old agent, and a new one that cannot start.
				if list := pods(t, agents, "app.kubernetes.io/name=fingerpost"); len(list) != len(nodes(t))+1 {
					return fmt.Errorf("%d agents", len(list))
				}
				return nil
			})
		})
		u.step("new agents on all nodes", func() {
			loadImage(t, image, "--nodes", workers(t)[1])
			u.waitRolledOut()
		})
		u.rollBack()
	})
}

// upgrade is an installation whose pods call each other.
type upgrade struct {
	t      *testing.T
	values string // they end with the key of the image's tag
}

// installLatestRelease installs that release's chart with additional values, and starts the generation "old".
func installLatestRelease(t *testing.T, values string) *upgrade {
	startOver(t)
	values += "platform=kind,controller.enabled=true,injection.method=policy,image.pullPolicy=Never,image.tag="
	u, release := &upgrade{t: t, values: values}, loadRelease(t, tools.LatestRelease, "released")
	applyChart(t, filepath.Join(release, "daemonset/chart"), "--set", values+"released")
	u.waitRolledOut()
	version, err := strconv.Atoi(bootstrapversion.InArgument(injectedPatch(t, release)))
	if err != nil {
		t.Fatalf("the release's bootstrap version: %v", err)
	}
	startGeneration(t, "old", version)
	waitAllCallEachOther(t)
	return u
}

func (u *upgrade) waitRolledOut() {
	agentsReady(u.t)
	rolledOut(u.t, agents, "deployment/fingerpost-controller")
}

func (u *upgrade) upgrade(tag string) {
	applyChart(u.t, "../chart", "--set", u.values+tag)
	u.waitRolledOut()
}

func (u *upgrade) rollBack() {
	u.step("rollback", func() {
		helm(u.t, "rollback", "fingerpost", "1", "--server-side=false")
		u.waitRolledOut()
	})
}

// step checks that a change fails no call, and cuts no stream.
func (u *upgrade) step(name string, change func()) {
	t := u.t
	w := watch(t, callers)
	change()
	waitAllCallEachOther(t)
	r := w.end(t)
	r.CountUnansweredStreams()
	t.Logf("%s: %d calls, %d failed, %d streams cut, slowest %v, took %.0f s",
		name, r.Calls, len(r.Failed), len(r.Cut), r.Slowest, time.Since(r.Start).Seconds())
	if len(r.Failed)+len(r.Cut) > 0 {
		t.Errorf("%s: failed calls: %v\n%s", name, r.FailedByCaller(), traffic.Summary(slices.Concat(r.Failed, r.Cut), r.Start))
	}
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

// startGeneration starts a pod for each TLS mode on each worker, once injection adds sidecars of the expected version.
func startGeneration(t *testing.T, generation string, version int) {
	t.Helper()
	inBootstrap := fmt.Sprintf(`%s\":\"%d\"`, bootstrapversion.MetadataKey, version) // JSON within JSON
	eventually(t, waitTimeout, func() error {
		out, err := tryKubectl(t, "-n", shop, "run", "dry", "--dry-run=server", "-o", "json", "--image", "workload:kind",
			"--labels", "fingerpost.dev/inject=envoy,"+mtls.Label+"="+mtls.Strict)
		if !strings.Contains(out, mtls.PortName) || !strings.Contains(out, inBootstrap) {
			return fmt.Errorf("unexpected injection: %v: %s", err, out)
		}
		return nil
	})
	// Starting all pods at once can starve the agents of a two-core host for longer than a call waits for its cluster.
	for i, mode := range tlsModes {
		manifest := withTCP(t, mode, read(t, "generation.yaml"))
		if err := apply(t, edit(t, manifest, "MODE", mode, "GENERATION", generation)); err != nil {
			t.Fatal(err)
		}
		waitPods(t, "generation="+generation, (i+1)*len(workers(t)))
	}
}

// waitAllCallEachOther waits until, from now on, each pod has called each pod of its TLS mode at each of its targets.
func waitAllCallEachOther(t *testing.T) {
	t.Helper()
	since := time.Now()
	for _, mode := range tlsModes {
		list := pods(t, shop, mtls.Label+"="+mode)
		for _, p := range list {
			eventually(t, waitTimeout, func() error { return checkAnsweredByAll(t, p.Name, list, since) })
		}
	}
}

func checkAnsweredByAll(t *testing.T, client string, servers []corev1.Pod, since time.Time) error {
	lines, err := tallies(t, client, since)
	if len(lines) == 0 {
		return fmt.Errorf("%s has not reported: %v", client, err)
	}
	before, now := lines[0].Tally.Answers, lines[len(lines)-1].Tally.Answers
	if len(now) < 2 {
		return fmt.Errorf("%s has answers %v, want some by ClusterIP and by pod IP", client, now)
	}
	for target := range now {
		var silent []string
		for _, s := range servers {
			if now[target][s.Name] == before[target][s.Name] {
				silent = append(silent, s.Name)
			}
		}
		// By ClusterIP, least request avoids the pod that holds the client's stream. Its generation has a second pod.
		allowed := 1
		if strings.Contains(target, "-pods.") {
			allowed = 0
		}
		if len(silent) > allowed {
			return fmt.Errorf("%v have not answered %s at %s", silent, client, target)
		}
	}
	return nil
}
