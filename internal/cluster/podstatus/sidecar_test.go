package podstatus_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/internal/cluster/podstatus"
)

func TestSidecarFailsOnlyIfItCannotStart(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 1, 0, 0, time.UTC)
	const (
		justStarted = `state: {running: {startedAt: "2026-01-01T00:00:55Z"}}`
		longRunning = `state: {running: {startedAt: "2026-01-01T00:00:30Z"}}`
		backOff     = "state: {waiting: {reason: CrashLoopBackOff}}"
		crashed     = `lastState: {terminated: {exitCode: 1, message: "first line\nbad flag\n"}}`
		killed      = "state: {terminated: {exitCode: 137}}"
	)
	for name, c := range map[string]struct {
		sidecar, pod string
		obstacle     podstatus.Obstacle
		reason       string // empty for no failure
	}{
		"no image":        {"state: {waiting: {reason: ErrImagePull, message: not found}}", "", podstatus.NoImage, "ErrImagePull: not found"},
		"invalid config":  {"state: {waiting: {reason: CreateContainerConfigError, message: m}}", "", podstatus.Exits, "ConfigError: m"},
		"crash loop":      {backOff + ", " + crashed, "", podstatus.Exits, "exited with code 1: bad flag"},
		"between crashes": {justStarted + ", restartCount: 2, " + crashed, "", podstatus.Exits, "was restarted"},
		"out of memory":   {backOff + ", lastState: {terminated: {exitCode: 137, reason: OOMKilled}}", "", podstatus.OutOfMemory, "OOMKilled"},
		"startup probe":   {longRunning + ", started: false", "", podstatus.NotStarted, "startup probe"},

		"pulling":        {sidecar: "state: {waiting: {reason: PodInitializing}}"},
		"starting":       {sidecar: justStarted},
		"restarted once": {sidecar: justStarted + ", restartCount: 1, " + crashed},
		"recovered":      {sidecar: longRunning + ", started: true, restartCount: 5, " + crashed},
		"node restarted": {sidecar: "state: {terminated: {exitCode: 255, reason: Unknown}}"},
		"evicted":        {sidecar: killed, pod: "phase: Failed"},
		"Job completes":  {sidecar: killed, pod: "containerStatuses: [{name: app, state: {terminated: {exitCode: 0}}}]"},
		"app crashes":    {sidecar: longRunning + ", started: true", pod: "containerStatuses: [{name: app, " + backOff + "}]"},
	} {
		var pod corev1.Pod
		text := "status: {initContainerStatuses: [{name: envoy, " + c.sidecar + "}], " + c.pod + "}"
		if err := yaml.UnmarshalStrict([]byte(text), &pod); err != nil {
			t.Fatal(err)
		}
		got := podstatus.FindSidecarFailure(&pod, "envoy", now)
		if (got == nil) != (c.reason == "") || got != nil && (got.Obstacle != c.obstacle || !strings.Contains(got.Reason, c.reason)) {
			t.Errorf("%s: got %+v, want %d with %q", name, got, c.obstacle, c.reason)
		}
	}
}
