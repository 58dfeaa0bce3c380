//go:build integration

package check_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

const repository = "../../.."

// user has a shell in the repository. The cluster is not the default one, so commands must name it.
type user struct {
	*harness.APIServer
	t   *testing.T
	env []string
	// flags are passed to every check.
	flags string
	// printed has the commands of all reports, and whether each has been run.
	printed map[string]bool
}

func newUser(t *testing.T, s *harness.APIServer, printed map[string]bool) *user {
	t.Helper()
	home := t.TempDir()
	for name, path := range map[string]string{
		"helm": harness.Tool(t, "helm"), "kubectl": harness.Tool(t, "kubectl"), "kubectl-fingerpost": testbed.Program,
	} {
		must(t, os.Symlink(path, filepath.Join(home, name)))
	}
	env := []string{"HOME=" + home, "PATH=" + home + ":" + os.Getenv("PATH")}
	return &user{APIServer: s, t: t, env: env, printed: printed}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shell runs a command, and returns its standard output.
func (u *user) shell(command string, env ...string) (string, error) {
	cmd := exec.CommandContext(u.t.Context(), "sh", "-c", harness.HelmWithoutHooks+command)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Env, cmd.Stderr = repository, slices.Concat(u.env, env), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", command, err, &stderr)
	}
	return string(out), err
}

// do runs a command that sets up a scenario.
func (u *user) do(command string) string {
	u.t.Helper()
	out, err := u.shell(command, "KUBECONFIG="+u.Kubeconfig)
	must(u.t, err)
	return out
}

// waitFor repeats a command until it succeeds.
func (u *user) waitFor(command string) {
	u.t.Helper()
	rig.Eventually(u.t, testbed.Timeout, func() error {
		_, err := u.shell(command, "KUBECONFIG="+u.Kubeconfig)
		return err
	})
}

func (u *user) apply(manifests string) {
	u.t.Helper()
	u.do("kubectl apply -f - <<'END'\n---\n" + manifests + "\nEND")
}

func (u *user) setValues(values string) {
	u.t.Helper()
	u.do("helm upgrade fingerpost daemonset/chart -n fingerpost --reset-then-reuse-values --set " + values)
}

// run runs a command from a report, as it was printed.
func (u *user) run(command string) {
	u.t.Helper()
	if command == "" {
		u.t.Fatal("the finding has no command")
	}
	_, err := u.shell(command)
	must(u.t, err)
	u.printed[command] = true
}

func (u *user) checkCommand() string {
	return "kubectl fingerpost check --kubeconfig " + u.Kubeconfig + " --context test " + u.flags
}

// expect repeats the check until a finding has the state and all the words, and returns that finding.
func (u *user) expect(about string, state preflight.State, words ...string) (found preflight.Finding) {
	u.t.Helper()
	var r preflight.Report
	rig.Eventually(u.t, testbed.Timeout, func() error {
		out, err := u.shell(u.checkCommand() + " -o json")
		r = preflight.Report{}
		isUnknown := func(f preflight.Finding) bool { return f.State == preflight.Unknown }
		if json.Unmarshal([]byte(out), &r) != nil || (err != nil) != (r.Missing() > 0 || slices.ContainsFunc(r.Findings, isUnknown)) {
			u.t.Fatalf("%v\n%s", err, out)
		}
		rows := slices.DeleteFunc(slices.Clone(r.Findings), func(f preflight.Finding) bool { return f.About != about })
		if len(rows) != 1 {
			return fmt.Errorf("want one finding about %s in %s", about, out)
		}
		found = rows[0]
		text := found.Found + " " + found.Means + " " + found.Command
		if found.State != state || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(text, w) }) {
			return fmt.Errorf("%+v, want %s with %q", found, state, words)
		}
		return nil
	})
	u.read(&r)
	return found
}

// commandInText matches a command that is part of a message, where no test would run it.
var commandInText = regexp.MustCompile(`\b(kubectl|helm) [a-z-]|\brun fingerpost\b`)

// read notes the commands of a report, and runs those that change nothing.
func (u *user) read(r *preflight.Report) {
	u.t.Helper()
	hasController := slices.ContainsFunc(r.Findings, func(f preflight.Finding) bool {
		return f.About == "controller" && f.Found != "off"
	})
	for _, f := range r.Findings {
		isShared := f.Code != "" // other commands print the same text, and have no separate fields for commands
		if !isShared && commandInText.MatchString(f.Found+" "+f.Means) {
			u.t.Errorf("a message contains a command: %+v", f)
		}
		if hasController && strings.Contains(f.Found+f.Means+f.Command, "controller.enabled") {
			u.t.Errorf("the controller is enabled already: %+v", f)
		}
		if f.Inspect != "" && !u.printed[f.Inspect] {
			u.run(f.Inspect)
		}
		if f.Command != "" && !u.printed[f.Command] {
			u.printed[f.Command] = false
		}
	}
}

// fix runs the command of a finding, and waits until the check passes.
func (u *user) fix(about string, state preflight.State, words ...string) {
	u.t.Helper()
	u.run(u.expect(about, state, words...).Command)
	u.expect(about, preflight.Good)
}

// checkAllRan fails unless every printed command has been run, and every command template has been printed.
func checkAllRan(t *testing.T, printed map[string]bool) {
	t.Helper()
	commands := slices.Sorted(maps.Keys(printed))
	for _, command := range commands {
		t.Log(command)
		if !printed[command] {
			t.Errorf("printed but not run: %s", command)
		}
	}
	file, err := parser.ParseFile(token.NewFileSet(), repository+"/daemonset/preflight/commands.go", nil, 0)
	must(t, err)
	templates := 0
	for node := range ast.Preorder(file) {
		spec, ok := node.(*ast.ValueSpec)
		if !ok || fmt.Sprint(spec.Type) != "template" {
			continue
		}
		templates++
		text, err := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
		must(t, err)
		pattern := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(text), "%s", `\S+`))
		if !slices.ContainsFunc(commands, pattern.MatchString) {
			t.Errorf("no scenario prints %s: %s", spec.Names[0], text)
		}
	}
	if templates == 0 {
		t.Error("found no command templates")
	}
}
