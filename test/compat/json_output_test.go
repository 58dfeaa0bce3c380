//go:build integration

package compat_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// queries are the commands that -record runs. The check runs the commands in the baselines.
var queries = []string{
	"status", "services", "proxies", "nodes", "tls status", "tls status --check",
	"diagnostics owners", "diagnostics peers", "diagnostics paths",
	"top --watch=false", "top --watch=false --by pod", "calls", "calls --unused --days 3650",
	"explain pod test-5t4mm/cart-1-a", "explain service shop.v1.Cart", "explain workload test-5t4mm/cart",
	"explain call --from test-5t4mm/web-1-a /shop.v1.Cart/Say",
	"diagnostics xds get --type clusters --node-id test-5t4mm/me",
}

// During an upgrade and a rollback, the CLI and the agent can be of different releases.
func TestCommandsPrintTheReleasedJSONKeys(t *testing.T) {
	needsAgent(t)
	current, release := harness.Fingerpost(t), harness.Release(t, tools.LatestRelease)
	baseline := released(t, "json-output.txt", func() (lines []string) {
		a := startAgentWithClient(t, release)
		for _, command := range queries {
			keys, err := printedKeys(a, command)
			must(t, err)
			lines = append(lines, keys...)
		}
		return lines
	})
	for name, c := range map[string]struct{ cli, agent string }{
		"current":        {cli: current, agent: current},
		"released CLI":   {cli: release, agent: current},
		"released agent": {cli: current, agent: release},
	} {
		t.Run(name, func(t *testing.T) {
			a := startAgentWithClient(t, c.agent)
			a.program = c.cli
			checkPrintedKeys(t, a, baseline)
		})
	}
}

func checkPrintedKeys(t *testing.T, a *agent, baseline []string) {
	keysOf := map[string][]string{}
	for _, line := range baseline {
		command, _, _ := strings.Cut(line, ": ")
		keysOf[command] = append(keysOf[command], line)
	}
	for command, want := range keysOf {
		rig.Eventually(t, timeout, func() error {
			got, err := printedKeys(a, command)
			if missing := without(want, got); err == nil && len(missing) > 0 {
				err = fmt.Errorf("released JSON keys are missing:\n%s", strings.Join(missing, "\n"))
			}
			return err
		})
	}
}

// startAgentWithClient starts an agent that has services, calls and an xDS client to report.
func startAgentWithClient(t *testing.T, program string) *agent {
	// Some keys appear only while a component has a problem. Redirection fails for a directory that is no cgroup.
	// The client is neither in a pod nor in the agent's network namespace.
	a := startAgent(t, program, stateOf(t, tools.LatestRelease[:8]),
		"--redirect", "--redirect-cgroup", t.TempDir(), "--redirect-dir", t.TempDir(), "--require-identity=false")
	a.start("diagnostics", "xds", "watch", "--type=clusters", "--node-id=shop/me", "--ads-socket="+a.sockets.ADS)
	rig.Eventually(t, timeout, func() error {
		out, err := a.query("proxies")
		if err == nil && !bytes.Contains(out, []byte(`"cds"`)) {
			err = fmt.Errorf("the client has not subscribed: %s", out)
		}
		return err
	})
	return a
}

// printedKeys returns a line such as "status: $.source.kind" for each value in a command's output.
func printedKeys(a *agent, command string) ([]string, error) {
	out, failure := a.query(command)
	var value any
	if err := json.Unmarshal(out, &value); err != nil { // a command may print JSON and then report a problem
		return nil, fmt.Errorf("%s printed no JSON: %w", command, errors.Join(err, failure))
	}
	return valuePaths(command+": $", value), nil
}

// fixedKey excludes keys that are data, such as cluster names.
var fixedKey = regexp.MustCompile(`^[A-Za-z]\w*$`)

func valuePaths(path string, value any) []string {
	paths := []string{path}
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			paths = append(paths, valuePaths(path+"[]", item)[1:]...)
		}
	case map[string]any:
		for key, field := range value {
			if path == "status: $.components" { // which components have a reason depends on the machine
				paths = append(append(paths, path+"."+key), valuePaths(path+".*", field)...)
			} else if fixedKey.MatchString(key) {
				paths = append(paths, valuePaths(path+"."+key, field)...)
			}
		}
	}
	return paths
}
