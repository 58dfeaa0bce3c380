//go:build kind

package e2e_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/test/harness"
)

// helm runs helm with the cluster of the tests.
func helm(t testing.TB, args ...string) {
	t.Helper()
	if out, err := tryHelm(t, args...); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func tryHelm(t testing.TB, args ...string) (string, error) {
	args = append([]string{"--kube-context", "kind-" + os.Getenv("KIND_NAME"), "--namespace", agents}, args...)
	return run(t.Context(), "", harness.Tool(t, "helm"), args...)
}

// installChart installs or upgrades the agents with the chart's defaults and further arguments. Only the image
// has no default.
func installChart(t testing.TB, args ...string) {
	t.Helper()
	const image = "image.repository=fingerpost,image.tag=kind"
	applyChart(t, "../chart", append([]string{"--wait", "--set", image}, args...)...)
	agentsReady(t)
}

// applyChart installs or upgrades a chart. Without --wait, it returns before the rollout is complete.
func applyChart(t testing.TB, chart string, args ...string) {
	t.Helper()
	helm(t, append([]string{"upgrade", "--install", "fingerpost", chart, "--create-namespace", "--take-ownership",
		"--server-side=false", "--timeout", waitTimeout.String()}, args...)...)
}

// loadRelease loads a release's image into the nodes as fingerpost:TAG, and returns a directory that contains the
// release's daemonset directory.
func loadRelease(t testing.TB, commit, tag string) string {
	t.Helper()
	program := harness.Release(t, commit)
	loadImage(t, agentImage(t, program, tag))
	dir := t.TempDir()
	sources := filepath.Join(dir, "sources.tar")
	mustRun(t, "git", "-C", "../..", "archive", "--output", sources, commit, "daemonset")
	mustRun(t, "tar", "-C", dir, "-xf", sources)
	provideSidecarImage(t, dir)
	return dir
}

// injectedPatch returns what a release adds to a pod.
func injectedPatch(t testing.TB, releaseDir string) string {
	t.Helper()
	patch, err := os.ReadFile(filepath.Join(releaseDir, "daemonset/components/injection-patches/pod.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	return string(patch)
}

// provideSidecarImage gives today's Envoy the name of the image that a release injects, unless the nodes pull Envoy.
func provideSidecarImage(t testing.TB, releaseDir string) {
	t.Helper()
	image := regexp.MustCompile(`docker\.io/envoyproxy/envoy:[\w.-]+`).FindString(injectedPatch(t, releaseDir))
	if image == wellknown.SidecarImage || os.Getenv("STOCK_ENVOY") != "" {
		return
	}
	for node := range nodes(t) {
		docker(t, "exec", node, "ctr", "-n", "k8s.io", "images", "tag", "--force", wellknown.SidecarImage, image)
	}
}

// agentImage builds the image fingerpost:TAG from a binary, and returns its archive. A label gives each tag its own
// image ID: once a kubelet has pulled an ID, it no longer trusts that ID's preloaded names.
func agentImage(t testing.TB, program, tag string) string {
	t.Helper()
	archive := filepath.Join(t.TempDir(), "image.tar")
	mustRun(t, "../../bin/image", "-o", archive, "-name", "fingerpost:"+tag, "-label", "tag="+tag, "-libs",
		"-entrypoint", "/fingerpost", "-arg", "agent", program+"=/fingerpost")
	return archive
}

// loadImage loads an image archive into the nodes, with further arguments for kind.
func loadImage(t testing.TB, archive string, args ...string) {
	t.Helper()
	mustRun(t, "kind", append([]string{"load", "image-archive", archive, "--name", os.Getenv("KIND_NAME")}, args...)...)
}

func mustRun(t testing.TB, name string, args ...string) {
	t.Helper()
	if out, err := run(t.Context(), "", name, args...); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}
