//go:build kind

package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
)

// isDefaultMode reports whether the agents have the chart's defaults. Callers then dial Services, and are redirected to
// their sidecars. With MODE, they dial their sidecars.
func isDefaultMode() bool { return os.Getenv("MODE") == "" }

// installAgents installs the agents that MODE selects. It is idempotent.
func installAgents(t *testing.T) {
	t.Helper()
	if isDefaultMode() {
		installChart(t)
		return
	}
	kubectl(t, "apply", "-k", overlay())
	agentsReady(t)
}

// overlay returns the kustomization for MODE, or the overlay for kind.
func overlay() string {
	if mode := os.Getenv("MODE"); mode != "" {
		return "modes/" + mode
	}
	return "../overlays/kind"
}

// proxy has some fields of a row of `fingerpost proxies -o json`.
type proxy struct {
	ID       string `json:"id"`
	Clusters string `json:"clusters"`
	Identity struct {
		Pod    string `json:"pod"`
		Method string `json:"method"`
		Reason string `json:"reason"`
	} `json:"identity"`
}

// checkProxies returns an error for a sidecar of a caller that its agent has not authenticated or redirected as MODE
// requires.
func checkProxies(t testing.TB) error {
	ready := nodes(t)
	for _, p := range pods(t, shop, callers) {
		// Only the callers of callers.yaml are known to dial as the mode says.
		node := p.Spec.NodeName
		if !ready[node] || !injected(&p) || !isReady(&p) || p.GenerateName != "caller-" {
			continue
		}
		text, err := fingerpost(t, node, "proxies", "-o", "json")
		if err != nil {
			return err
		}
		var list []proxy
		if err := json.Unmarshal([]byte(text), &list); err != nil {
			return err
		}
		known := map[string]proxy{}
		for _, p := range list {
			known[p.ID] = p
		}
		id := shop + "/" + p.Name
		switch got, ok := known[id]; {
		case !ok:
			return fmt.Errorf("the agent does not have the sidecar of %s", id)
		case got.Clusters != "on-demand":
			return fmt.Errorf("the sidecar of %s has its clusters %s", id, got.Clusters)
		case got.Identity.Method != "netns" || got.Identity.Pod != id:
			return fmt.Errorf("the sidecar of %s is %+v to its agent", id, got.Identity)
		}
		if isDefaultMode() {
			if err := checkRedirected(t, node); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkRedirected returns an error for a node on which the connections of the caller do not go to its sidecar. There is
// at least one to each of two Services.
func checkRedirected(t testing.TB, node string) error {
	text, err := fingerpost(t, node, "status", "-o", "json")
	if err != nil {
		return err
	}
	var status struct {
		Parts map[string]string `json:"parts"`
	}
	if err := json.Unmarshal([]byte(text), &status); err != nil {
		return err
	}
	for _, part := range []string{"identity", "path", "observe", "redirect", "reset", "strict"} {
		if state, _, _ := strings.Cut(status.Parts[part], ":"); state != "on" {
			return fmt.Errorf("part %s of the agent of %s is %q", part, node, status.Parts[part])
		}
	}
	n, err := metric(t, node, `fingerpost_redirect_connections_total{outcome="redirected4"}`)
	if err != nil {
		return err
	}
	if n < 2 {
		return fmt.Errorf("on %s %v connections went to a sidecar", node, n)
	}
	return nil
}

// metric returns the value of a metric of a node's agent.
func metric(t testing.TB, node, series string) (float64, error) {
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	text, err := run(ctx, "", "docker", "exec", node, "bash", "-c",
		`exec 3<>/dev/tcp/127.0.0.1/9641; printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3; cat <&3`)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(line, series+" "); ok {
			return strconv.ParseFloat(strings.TrimSpace(value), 64)
		}
	}
	return 0, fmt.Errorf("the agent of %s has no %s", node, series)
}
