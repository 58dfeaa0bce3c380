//go:build integration

package healthy_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// failing is the code of the alarm for a view that leads with failed calls.
const failing = "FAILING"

// alarmPatterns find alarms in the output for people. Their group is the code.
var alarmPatterns = []*regexp.Regexp{
	regexp.MustCompile(`(?m)^(?:warning|failure)\[([a-z-]+)\].*`), // below a table
	regexp.MustCompile(`(?m)^! (\S+(?: \S+)*).*(?:\n   .*)*`),     // a row of a summary
	regexp.MustCompile(`(` + failing + `|UNHEALTHY).*`),           // a verdict
}

// readViews runs the commands, and reads the map, the Events and the route statuses. The agent must be ready.
func (w *world) readViews() {
	w.readText("status --check")
	w.readText("top")
	w.readText("top --by pod")
	w.readText("calls")
	w.readText("proxies")
	w.readCheck()
	// Starting a process is expensive, so only the admin API explains every subject.
	for _, kind := range []string{"call", "pod", "workload", "service"} {
		subjects := slices.DeleteFunc(w.observer.watched(), func(s subject) bool { return s.kind != kind })
		w.readText("explain "+kind, pick(w.rand, subjects).args()...)
	}
	w.readMap()
	w.readEvents()
	w.readRouteStatuses()
}

// run returns a command's output. An exit code other than 0 is an alarm.
func (w *world) run(view string, args ...string) (stdout, stderr string) {
	args = slices.Concat(strings.Fields(view), args, []string{"--admin-socket", w.AdminSocket})
	stdout, stderr, code := testbed.RunCommand(w.T, args...)
	if code != 0 {
		w.observer.record(alarm{view: view, code: fmt.Sprint("exit code ", code), text: stderr})
	}
	return stdout, stderr
}

// readText reads a command whose JSON output lacks the problems that it prints.
func (w *world) readText(view string, args ...string) {
	stdout, stderr := w.run(view, args...)
	for _, pattern := range alarmPatterns {
		for _, match := range pattern.FindAllStringSubmatch(stdout+stderr, -1) {
			w.observer.record(alarm{view: view, code: match[1], text: strings.Join(strings.Fields(match[0]), " ")})
		}
	}
}

func (w *world) readCheck() {
	const view = "check"
	stdout, _ := w.run(view, "--local", "--ads-socket", w.ADSSocket, "-o", "json")
	var report preflight.Report
	must(w.T, json.Unmarshal([]byte(stdout), &report))
	for _, f := range report.Findings {
		if f.Code != "" && !isNote(f.Code) {
			w.observer.record(alarm{view: view, code: f.Code, text: f.Found})
		}
	}
}

func isNote(code string) bool { return diagnosis.Problem{Code: code}.Kind().Severity == diagnosis.Note }

func (w *world) readMap() {
	const view = "map"
	type node struct{ ID string }
	var overview struct {
		Error    string
		Warnings []struct {
			Code     string
			Severity diagnosis.Severity
			Details  []string
		}
		Edges []struct {
			From, To    node
			Failing     bool
			Connections []struct{ Failing bool }
		}
		Demoted []struct{ Text string }
	}
	must(w.T, w.ui.Get(w.T, "calls", &overview))
	raise := func(code, text string) { w.observer.record(alarm{view: view, code: code, text: text}) }
	if overview.Error != "" {
		raise(unreadable, overview.Error)
	}
	for _, p := range overview.Warnings {
		if p.Severity != diagnosis.Note {
			raise(p.Code, strings.Join(p.Details, "; "))
		}
	}
	for _, e := range overview.Edges {
		if e.Failing {
			raise(diagnosis.CallsFailing.Code, e.From.ID+" to "+e.To.ID)
		}
		for _, c := range e.Connections {
			if c.Failing {
				raise(diagnosis.ConnectionsFailing.Code, e.From.ID+" to "+e.To.ID)
			}
		}
	}
	for _, d := range overview.Demoted {
		raise(diagnosis.PodDemoted.Code, d.Text)
	}
}

func (w *world) readEvents() {
	options := metav1.ListOptions{FieldSelector: "source=fingerpost,type=" + corev1.EventTypeWarning}
	events, err := w.API.Client.CoreV1().Events(w.API.NS).List(w.T.Context(), options)
	must(w.T, err)
	for _, e := range events.Items {
		w.observer.record(alarm{view: "Events", code: e.Reason, text: e.InvolvedObject.Name + ": " + e.Message})
	}
}
