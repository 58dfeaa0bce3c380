package sizing

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/nodecache"
)

var web = &nodecache.Pod{Name: "web", Common: &nodecache.Common{}}

// node is a monitor with one pod.
type node struct {
	*Monitor
	pod      corev1.Pod
	err      error
	isGone   bool
	reads    int
	warnings []string
}

func container(name, cpu, memory string) []corev1.Container {
	requests := corev1.ResourceList{"cpu": resource.MustParse(cpu), "memory": resource.MustParse(memory)}
	return []corev1.Container{{Name: name, Resources: corev1.ResourceRequirements{Requests: requests}}}
}

func sidecarWith(cpu, memory string) []corev1.Container {
	return container(wellknown.SidecarContainer, cpu, memory)
}

func startNode(t *testing.T, sidecar, app []corev1.Container) *node {
	n := &node{pod: corev1.Pod{Spec: corev1.PodSpec{InitContainers: sidecar, Containers: app}}}
	n.Monitor = New(Options{
		Read:    func(context.Context, *nodecache.Pod) (*corev1.Pod, error) { n.reads++; return &n.pod, n.err },
		Exists:  func(*nodecache.Pod) bool { return !n.isGone },
		Warn:    func(_ *nodecache.Pod, message string) { n.warnings = append(n.warnings, message) },
		Logger:  slog.New(slog.DiscardHandler),
		Metrics: prometheus.NewRegistry(),
	})
	go n.Run(t.Context())
	return n
}

// load sends a report every five seconds.
func (n *node) load(minutes int, callsPerSecond, mebibytes uint64) {
	for range minutes * 12 {
		time.Sleep(5 * time.Second)
		n.Observe(web, 5*callsPerSecond, mebibytes<<20)
	}
	synctest.Wait()
}

func TestWarnsOnlyAboutUsageAboveTheRequest(t *testing.T) {
	usual := sidecarWith("100m", "64Mi")
	for name, c := range map[string]struct {
		sidecar, app    []corev1.Container
		rate, mebibytes uint64
		reads           int
		want            string
	}{
		"quiet":                  {usual, nil, 8, 20, 0, ""},
		"within its requests":    {usual, nil, 90, 63, 1, ""},
		"many calls":             {usual, nil, 1000, 20, 1, "cpu-request to 600m"},
		"moderate rate":          {usual, nil, 200, 20, 1, "cpu-request to 200m"},
		"much memory":            {usual, nil, 0, 90, 1, "memory-request to 128Mi"},
		"sidecar of v0.3.0":      {sidecarWith("10m", "64Mi"), nil, 50, 0, 1, "cpu-request to 100m"},
		"no requests in the pod": {sidecarWith("0", "0"), container("app", "0", "0"), 50, 90, 1, ""},
		"only the application":   {sidecarWith("0", "0"), container("app", "1", "1Gi"), 50, 20, 1, "cpu-request to 100m"},
		"not injected":           {nil, container("gateway", "10m", "64Mi"), 1000, 90, 1, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := startNode(t, c.sidecar, c.app)
			n.Observe(web, 1e9, 0) // calls from before the agent started
			n.load(5, c.rate, c.mebibytes)
			count := min(len(c.want), 1)
			if n.reads != c.reads || n.Undersized() != count || len(n.warnings) != count ||
				!strings.Contains(strings.Join(n.warnings, ""), c.want) {
				t.Errorf("%s: %d reads, %d undersized, warnings %q", name, n.reads, n.Undersized(), n.warnings)
			}
		})
	}
}

func TestWarningFollowsThePod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, sidecarWith("100m", "64Mi"), nil)
		step := func(what string, minutes int, rate uint64, want int) {
			if n.load(minutes, rate, 20); n.Undersized() != want {
				t.Errorf("%s: %d undersized, want %d", what, n.Undersized(), want)
			}
		}
		n.err = errors.New("unavailable")
		if step("API server down", 3, 1000, 0); n.reads != 2 {
			t.Errorf("%d reads in the two minutes after the first window", n.reads)
		}
		n.err = nil
		step("API server back", 2, 1000, 1)
		step("fewer calls", 2, 50, 0)
		n.pod.Spec.InitContainers = sidecarWith("600m", "64Mi")
		step("resized", 10, 1000, 0)
		step("more calls", 2, 2000, 1)
		time.Sleep(3 * time.Minute)
		step("exited", 0, 0, 0)
	})
}

func TestRemedyRaisesALimitThatIsInTheWay(t *testing.T) {
	const request, limit = "fingerpost.dev/sidecar-cpu-request", "fingerpost.dev/sidecar-cpu-limit"
	for cpuLimit, keys := range map[string]string{"15m": "both " + limit + " and " + request, "100m": request} {
		synctest.Test(t, func(t *testing.T) {
			sidecar := sidecarWith("15m", "64Mi")
			sidecar[0].Resources.Limits = corev1.ResourceList{"cpu": resource.MustParse(cpuLimit)}
			n := startNode(t, sidecar, nil)
			n.load(2, 50, 20)
			want, problems := "set "+keys+" to 100m on the pod template", n.Problems()
			if len(problems) != 1 || problems[0].Remedy != want || !problems[0].HasPod("web") ||
				!strings.Contains(problems[0].Detail, "15m") || !strings.HasSuffix(n.warnings[0], want) {
				t.Errorf("limit %s: problems %v, warnings %q", cpuLimit, problems, n.warnings)
			}
			n.isGone = true
			if n.Undersized() != 0 || len(n.Problems()) != 0 {
				t.Errorf("the deleted pod has the problems %v", n.Problems())
			}
		})
	}
}
