//go:build kind

package e2e_test

import (
	"context"
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
)

// hostProgram runs fingerpost on this machine, with the kubeconfig of the cluster.
func hostProgram(t *testing.T, args ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	return run(ctx, "", "../../bin/fingerpost", args...)
}

func hasController(t *testing.T) bool {
	return kubectl(t, "-n", agents, "get", "deployment", "fingerpost-controller", "--ignore-not-found", "-o", "name") != ""
}

func TestEveryPathOfTheClusterWorks(t *testing.T) {
	install(t)
	controller := hasController(t)
	out, err := hostProgram(t, "test", "-o", "json")
	t.Logf("%v\n%s", err, out)
	var rows []pathRow
	if jsonErr := json.Unmarshal([]byte(out), &rows); err != nil || jsonErr != nil {
		t.Fatal(err, jsonErr)
	}
	// Two of the paths need the controller.
	tried := slices.DeleteFunc(slices.Clone(rows), func(r pathRow) bool { return r.State != "ok" })
	if want := map[bool]int{true: 8, false: 6}[controller]; len(tried) < want {
		t.Errorf("%d paths work, want %d", len(tried), want)
	}
	if left := kubectl(t, "get", "namespaces", "-l", "app.kubernetes.io/managed-by=fingerpost-test", "-o", "name"); left != "" {
		t.Errorf("the test leaves %s", left)
	}
}

func TestCheckFindsNothingMissing(t *testing.T) {
	install(t)
	out, err := hostProgram(t, "check", "-o", "json")
	var r preflight.Report
	if jsonErr := json.Unmarshal([]byte(out), &r); jsonErr != nil {
		t.Fatal(err, jsonErr)
	}
	if err != nil || r.Missing() > 0 {
		t.Errorf("%v\n%s", err, out)
	}
	for _, about := range []string{"agents", "injection", "refusals", "redirection", "state of the agents"} {
		if !slices.ContainsFunc(r.Findings, func(f preflight.Finding) bool { return f.About == about && f.State == preflight.Good }) {
			t.Errorf("%s is not good:\n%s", about, out)
		}
	}
}

func TestSupportBundleHasAllAgents(t *testing.T) {
	install(t)
	file := filepath.Join(t.TempDir(), "bundle.tar.gz")
	if out, err := hostProgram(t, "support-bundle", "--output-file", file); err != nil {
		t.Fatal(out, err)
	}
	list, err := run(t.Context(), "", "tar", "-tzf", file)
	if err != nil {
		t.Fatal(err)
	}
	index, err := run(t.Context(), "", "tar", "-xzOf", file, "fingerpost-support/index.txt")
	if err != nil {
		t.Fatal(err)
	}
	for node := range nodes(t) {
		for _, name := range []string{"status.json", "owners.json", "decisions.json", "metrics.txt", "agent.log"} {
			if !slices.ContainsFunc(strings.Fields(list), func(f string) bool {
				return strings.HasPrefix(f, "fingerpost-support/agents/"+node+"/") && strings.HasSuffix(f, "/"+name)
			}) {
				t.Errorf("%s of %s is not there:\n%s", name, node, index)
			}
		}
	}
}

// pathRow is a row of "fingerpost test -o json".
type pathRow struct{ Path, State, Detail, Next string }
