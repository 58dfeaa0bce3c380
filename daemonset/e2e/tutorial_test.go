//go:build kind

package e2e_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/test/harness"
)

// tutorialStep is a command in a console block of the tutorial, with the output that the page shows.
type tutorialStep struct{ command, shown, output string }

// TestGettingStarted runs the commands of docs/getting-started.md in one shell, without retries, and compares their
// output with the page. Only the commands that create and delete the cluster are skipped.
func TestGettingStarted(t *testing.T) {
	removeAll(t)
	page, err := os.ReadFile("../../docs/getting-started.md")
	if err != nil {
		t.Fatal(err)
	}
	steps := parseTutorial(string(page))
	runTutorial(t, steps)

	var logs, tops []string
	for _, s := range steps {
		t.Logf("$ %s\n%s", s.command, s.output)
		if !shownPattern(s.shown).MatchString(maskVariable(s.output)) {
			t.Errorf("$ %s\nprinted:\n%s\nbut the page shows:\n%s", s.command, s.output, s.shown)
		}
		switch {
		case strings.Contains(s.command, "kubectl logs"):
			logs = append(logs, s.output)
		case strings.Contains(s.command, "fingerpost top"):
			tops = append(tops, s.output)
		}
	}
	if len(logs) != 2 || len(tops) != 2 {
		t.Fatalf("the page has %d log commands and %d top commands, want 2 of each", len(logs), len(tops))
	}
	// The masked comparison has checked the number of pods in each log line. Each pod gets 30 of 90 calls on average,
	// with a standard deviation of 4.5.
	for _, count := range regexp.MustCompile(`=(\d+)`).FindAllStringSubmatch(logs[1], -1) {
		if n, _ := strconv.Atoi(count[1]); n < 10 {
			t.Errorf("calls are not balanced with a sidecar:\n%s", logs[1])
		}
	}
	if n := strings.Count(tops[1], " 100%"); n != 2 {
		t.Errorf("want a success rate and an mTLS share of 100%%:\n%s", tops[1])
	}
}

func parseTutorial(page string) (steps []*tutorialStep) {
	for _, block := range regexp.MustCompile("(?s)```console(\n.*?)\n```").FindAllStringSubmatch(page, -1) {
		for _, text := range strings.Split(block[1], "\n$ ")[1:] {
			command, shown, _ := strings.Cut(text, "\n")
			if !strings.HasPrefix(command, "kind create") && !strings.HasPrefix(command, "kind delete") {
				steps = append(steps, &tutorialStep{command: command, shown: shown})
			}
		}
	}
	return steps
}

// runTutorial runs the steps from the root of the repository, and records their output.
func runTutorial(t *testing.T, steps []*tutorialStep) {
	t.Helper()
	const separator = "-- end of step --\n"
	script := "set -e\nexec 2>&1\n"
	for _, s := range steps {
		command := strings.ReplaceAll(s.command, "--name fingerpost", `--name "$KIND_NAME"`)
		if strings.Contains(command, "fingerpost ui") {
			command = "timeout --preserve-status --signal INT 5 " + command + " --no-open" // the reader presses Ctrl-C
		}
		script += fmt.Sprintf("%s\nprintf %%s '%s'\n", command, separator)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-c", script)
	shell.Dir = "../.."
	shell.WaitDelay = time.Second
	shell.Env = append(os.Environ(),
		"PATH="+filepath.Dir(harness.Tool(t, "helm"))+string(os.PathListSeparator)+os.Getenv("PATH"))
	out, err := shell.Output()
	outputs := strings.Split(string(out), separator)
	if last := len(outputs) - 1; err != nil {
		t.Fatalf("$ %s: %v\n%s", steps[min(last, len(steps)-1)].command, err, out)
	}
	for i, s := range steps {
		s.output = outputs[i]
	}
}

// variable matches what differs between runs: tokens, pod and node names, versions, addresses and quantities.
var variable = regexp.MustCompile(
	`token=\w+|\b(cart|web|fingerpost)(-[a-z0-9]+)+\b|\b(v\d\S*|[0-9a-f]{7,}(-dirty)?)\b|\d[\d.:hmµs]*`)

// maskVariable replaces the variable parts of an output with "#", and collapses the padding of columns.
func maskVariable(output string) string {
	var masked strings.Builder
	for line := range strings.Lines(variable.ReplaceAllString(output, "#")) {
		masked.WriteString(strings.Join(strings.Fields(line), " ") + "\n")
	}
	return masked.String()
}

// shownPattern matches the masked output that the page shows. A line "..." stands for any number of lines.
func shownPattern(shown string) *regexp.Regexp {
	pattern := strings.ReplaceAll(regexp.QuoteMeta(maskVariable(shown)), `\.\.\.`+"\n", `(.*\n)*`)
	return regexp.MustCompile(`\A` + pattern + `\z`)
}
