package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

// scheduledRun describes the tests that a command of the scheduled workflow runs.
type scheduledRun struct {
	command string
	tags    []string
	dir     string // empty for all packages
	test    string // empty for all tests; otherwise the -run pattern in the Makefile or a test of a kind group
}

var scheduledRuns = []scheduledRun{
	{command: "make test-all RACE_AGENTS=1 SEED=new", tags: []string{"integration"}},
	{"make test-all RACE_AGENTS=1 SEED=new", []string{"kernels"}, "test/kernels", "TestProgramsLoad"},
	{"make test-kernels", []string{"kernels"}, "test/kernels", "TestSuites"},
	{"make test-kernels", []string{"integration", "guest"}, "test/e2e/platforms", ""},
	{"make sim NODES=1000", []string{"integration", "sim"}, "agent/peer", "TestSimulation"},
	{"make sim-nodes NODES=1000", []string{"integration", "sim"}, "agent/internal/cluster/liveness", "TestSimulation"},
}

func (r scheduledRun) includes(t *testing.T, d declaredTest) bool {
	isInDir := r.dir == "" || r.dir == d.dir
	isSelected := r.test == "" || r.test == d.name
	return isInDir && isSelected && d.isBuiltWith(t, r.tags...)
}

// kindRuns returns a run for each test in a group of make test-kind.
func kindRuns(t *testing.T) (runs []scheduledRun) {
	line := regexp.MustCompile(`(?m)^([a-z][\w-]*)\s+(Test\w+)`)
	for _, match := range line.FindAllStringSubmatch(readFile(t, "daemonset/e2e/groups.txt"), -1) {
		runs = append(runs, scheduledRun{"make test-kind GROUP=" + match[1], []string{"kind"}, "daemonset/e2e", match[2]})
	}
	return runs
}

// scheduledCommands returns the shell commands of the scheduled workflow, with its matrices expanded.
func scheduledCommands(t *testing.T) (commands []string) {
	var workflow struct {
		Jobs map[string]struct {
			Strategy struct {
				Matrix struct {
					Group   []string
					Include []struct{ Command string }
				}
			}
			Steps []struct{ Run string }
		}
	}
	if err := yaml.Unmarshal([]byte(readFile(t, ".github/workflows/scheduled.yml")), &workflow); err != nil {
		t.Fatal(err)
	}
	for _, job := range workflow.Jobs {
		for _, entry := range job.Strategy.Matrix.Include {
			commands = append(commands, entry.Command)
		}
		for _, group := range job.Strategy.Matrix.Group {
			for _, step := range job.Steps {
				commands = append(commands, strings.ReplaceAll(step.Run, "${{ matrix.group }}", group))
			}
		}
	}
	return commands
}

// The gate is a part of make test-all, so a test that is scheduled covers both.
func TestEveryTestRunsOnASchedule(t *testing.T) {
	runs := append(kindRuns(t), scheduledRuns...)
	commands := scheduledCommands(t)
	for _, r := range runs {
		if !slices.ContainsFunc(commands, func(c string) bool { return strings.HasSuffix(c, r.command) }) {
			t.Errorf("scheduled.yml does not run %q", r.command)
		}
	}
	tests := declaredTests(t)
	for _, d := range tests {
		if !slices.ContainsFunc(runs, func(r scheduledRun) bool { return r.includes(t, d) }) {
			t.Errorf("no scheduled job runs %s of %s/%s: give it the build tag integration, add it to "+
				"daemonset/e2e/groups.txt, or add a job to scheduled.yml and scheduledRuns", d.name, d.dir, d.file)
		}
	}
	for _, r := range runs {
		if !slices.ContainsFunc(tests, func(d declaredTest) bool { return r.includes(t, d) }) {
			t.Errorf("%q should run %s of %s, which does not exist", r.command, r.test, r.dir)
		}
	}
}

func TestMakefileSelectsTheScheduledTests(t *testing.T) {
	makefile := readFile(t, "Makefile")
	for _, r := range scheduledRuns {
		if r.test == "" {
			continue
		}
		command := `test -tags ` + strings.Join(r.tags, ",") + `\b.* -run '?\^?` + r.test + `\b.* \./` + r.dir + `\b`
		if !regexp.MustCompile(command).MatchString(makefile) {
			t.Errorf("the Makefile has no command that matches %s, which %q should run", command, r.command)
		}
	}
}
