//go:build integration

package diagnosis_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// target is what the views show.
type target struct {
	flags      []string // select the agent or the cluster
	checkFlags []string // additional flags of "check"
	// explained has the arguments of "explain". If it is empty, no object has the problem.
	explained string
	// cluster has the Events. It is nil for a file source.
	cluster *testbed.Cluster

	page *testbed.UI
}

func localTarget(n *testbed.Node, explained string) target {
	return target{
		flags:      []string{"--admin-socket", n.AdminSocket},
		checkFlags: []string{"--local", "--ads-socket", n.ADSSocket},
		explained:  explained,
	}
}

// startMap starts a new map, which saves the wait for the old one's next refresh.
func (g *target) startMap(t *testing.T) { g.page = testbed.StartUI(t, nil, g.flags...) }

// run returns both outputs of a command, and whether it failed. An incomplete check has not failed.
func (g *target) run(t *testing.T, command string, more ...string) (output string, failed bool) {
	t.Helper()
	stdout, stderr, code := testbed.RunCommand(t, slices.Concat(strings.Fields(command), g.flags, more)...)
	const incomplete = 3
	if code > 1 && code != incomplete {
		t.Fatalf("fingerpost %s exited with %d: %s", command, code, stderr)
	}
	return stdout + stderr, code == 1
}

// view is a place where users see problems.
type view struct {
	name   string
	judges bool // the exit code is 1 exactly if there is a failure
	look   func(*testing.T, *target, *diagnosis.Kind) sighting
}

// sighting is what a view shows about one kind of problem.
type sighting struct {
	output string
	// description is the part of the output that is about the problem.
	description string
	// severities is empty if the view does not name the problem. It has two if the view does not distinguish them.
	severities []diagnosis.Severity
	failed     bool
	err        error
}

func (s sighting) annotate(v *view, when string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s, %s: %w:\n%s", v.name, when, err, s.output)
}

var (
	status  = &view{name: "status", judges: true, look: lookAtStatus}
	check   = &view{name: "check", judges: true, look: lookAtCheck}
	top     = &view{name: "top", look: lookBelowTable("top")}
	proxies = &view{name: "proxies", look: lookBelowTable("proxies")}
	explain = &view{name: "explain", look: lookAtExplanation}
	callMap = &view{name: "map", look: lookAtMap}
	events  = &view{name: "Events", look: lookAtEvents}

	allViews = []*view{status, check, top, proxies, explain, callMap, events}
)

var (
	needsAttention = []diagnosis.Severity{diagnosis.Warning, diagnosis.Failure}
)

// findRows reads the rows with a label from a summary, each with its continuation lines.
func findRows(output, label string) sighting {
	seen := sighting{output: output}
	pattern := regexp.MustCompile(`(?m)^([! ]) ` + regexp.QuoteMeta(label) + `  .*(\n    .*)*`)
	for _, match := range pattern.FindAllStringSubmatch(output, -1) {
		seen.description += match[0] + "\n"
		seen.severities = []diagnosis.Severity{diagnosis.Note}
		if match[1] == "!" {
			seen.severities = needsAttention
		}
	}
	return seen
}

func lookAtStatus(t *testing.T, g *target, kind *diagnosis.Kind) sighting {
	output, failed := g.run(t, "status --check")
	seen := findRows(output, kind.Code)
	seen.failed = failed
	if failed == strings.HasPrefix(output, "OK: ") {
		seen.err = errors.New("the verdict contradicts the exit code")
	}
	return seen
}

func lookAtCheck(t *testing.T, g *target, kind *diagnosis.Kind) (seen sighting) {
	output, failed := g.run(t, "check -o json", g.checkFlags...)
	var report preflight.Report
	if err := json.NewDecoder(strings.NewReader(output)).Decode(&report); err != nil {
		return sighting{output: output, err: err}
	}
	seen.failed = failed
	for _, f := range report.Findings {
		line := fmt.Sprintf("%s %s: %s; %s\n", f.State, f.Title(), f.Found, f.Means)
		if f.State != preflight.Good || f.About == diagnosis.ConfigRejected.Check {
			seen.output += line
		}
		if f.Code != kind.Code {
			continue
		}
		seen.description += line
		seen.severities = []diagnosis.Severity{f.Severity}
		if (f.State == preflight.Missing) != (f.Severity == diagnosis.Failure) {
			seen.err = fmt.Errorf("a %s has the state %s", f.Severity, f.State)
		}
	}
	return seen
}

func lookBelowTable(command string) func(*testing.T, *target, *diagnosis.Kind) sighting {
	return func(t *testing.T, g *target, kind *diagnosis.Kind) (seen sighting) {
		seen.output, _ = g.run(t, command)
		pattern := regexp.MustCompile(`(?m)^(\w+)\[` + kind.Code + `\]: .*`)
		for _, match := range pattern.FindAllStringSubmatch(seen.output, -1) {
			seen.description += match[0] + "\n"
			seen.severities = []diagnosis.Severity{diagnosis.Severity(match[1])}
		}
		return seen
	}
}

func lookAtExplanation(t *testing.T, g *target, kind *diagnosis.Kind) sighting {
	if g.explained == "" {
		return sighting{}
	}
	output, _ := g.run(t, "explain "+g.explained)
	if kind == diagnosis.CallsFailing && strings.HasPrefix(output, "FAILING: ") {
		return sighting{output: output, description: output, severities: needsAttention}
	}
	return findRows(output, cmp.Or(kind.Fact, kind.Code))
}

// mapData is the response of the map's /data/calls.
type mapData struct {
	Error    string
	Warnings []struct {
		Code     string
		Severity diagnosis.Severity
		Details  []string
	}
	Demoted []struct{ Text string }
	Edges   []struct {
		From, To    struct{ ID string }
		Failing     bool
		Failures    []callstats.Outcome
		Connections []struct {
			Failing  bool
			Failures string
		}
	}
}

// drawn describes the edges and nodes on which the map draws a problem instead of listing it.
func (m *mapData) drawn(kind *diagnosis.Kind) (all []string) {
	for _, d := range m.Demoted {
		if kind == diagnosis.PodDemoted {
			all = append(all, d.Text)
		}
	}
	for _, e := range m.Edges {
		text := fmt.Sprintf("from %s to %s: %+v %+v", e.From.ID, e.To.ID, e.Failures, e.Connections)
		isDrawn := false
		switch kind {
		case diagnosis.CallsFailing:
			isDrawn = e.Failing
		case diagnosis.CallsRejected:
			isDrawn = slices.ContainsFunc(e.Failures, callstats.Outcome.IsRejected)
		case diagnosis.ConnectionsFailing:
			isDrawn = len(e.Connections) > 0 && e.Connections[0].Failing
		}
		if isDrawn {
			all = append(all, text)
		}
	}
	return all
}

func lookAtMap(t *testing.T, g *target, kind *diagnosis.Kind) (seen sighting) {
	var data mapData
	seen.err = g.page.Get(t, "calls", &data)
	seen.output = fmt.Sprintf("%+v", data)
	if drawn := data.drawn(kind); len(drawn) > 0 {
		seen.description = strings.Join(drawn, "\n")
		seen.severities = needsAttention
	}
	for _, w := range data.Warnings {
		if w.Code == kind.Code {
			seen.description = strings.Join(w.Details, "\n")
			seen.severities = []diagnosis.Severity{w.Severity}
		}
	}
	return seen
}

func lookAtEvents(t *testing.T, g *target, kind *diagnosis.Kind) (seen sighting) {
	if g.cluster == nil || kind.Event == "" {
		return seen
	}
	options := metav1.ListOptions{FieldSelector: "type=" + corev1.EventTypeWarning}
	list, err := g.cluster.Client.CoreV1().Events(g.cluster.NS).List(t.Context(), options)
	must(t, err)
	for _, e := range list.Items {
		line := fmt.Sprintf("%s %s/%s: %s\n", e.Reason, g.cluster.NS, e.InvolvedObject.Name, e.Message)
		seen.output += line
		if e.Reason == kind.Event {
			seen.description += line
			seen.severities = needsAttention
		}
	}
	return seen
}
