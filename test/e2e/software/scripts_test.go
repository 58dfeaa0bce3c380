//go:build integration

package software_test

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// operation is something that a client does.
type operation struct {
	name string
	// script has the target in $HOST and $PORT, and a name that no other target uses in $KEY.
	script string
	// want is a regular expression for the output, so that an operation cannot fail equally in all modes.
	want string
}

// listed has the operations whose output differs on a redirected gRPC port, with a regular expression for that output.
// Each is a row of docs/reference/differences.md.
var listed = map[string]string{
	"HTTP/1.0":              `^GET /echo/status HTTP/1.1\nIP:\d+\|` + marker,
	"HTTP/1.0 without Host": `^GET /echo HTTP/1.1\nunknown.invalid\|` + marker,
	"Connection header":     `^0\n`,
	"inline GET of a path":  `Error reading replies`, // it is an HTTP/0.9 request
}

// perform runs the operations in the client's pod against each target, and records their output.
func (c *cluster) perform(targets []target, operations []operation) {
	c.T.Helper()
	for _, to := range targets {
		c.waitRedirected(c.client, to)
		key := fmt.Sprint("key", len(c.results))
		for _, o := range operations {
			name := to.name + ": " + o.name
			out := c.run(c.client.Network, o.script, "HOST="+to.ip, fmt.Sprint("PORT=", to.port), "KEY="+key)
			out = podOrClusterIP.ReplaceAllString(strings.ReplaceAll(out, "\r\n", "\n"), "IP")
			want, differs := listed[o.name]
			if differs = differs && to.grpc; !differs || c.mode == direct {
				want = o.want
			}
			if !regexp.MustCompile(want).MatchString(out) {
				c.T.Errorf("%s: output does not match %q:\n%.2000s", name, want, out)
			}
			if !differs {
				c.results[name] = out
			}
		}
	}
}

var podOrClusterIP = regexp.MustCompile(`\b10\.9[67]\.\d+\.\d+`)

// run runs a script in a network namespace, and returns its output and any error.
func (c *cluster) run(in *harness.Network, script string, env ...string) string {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(c.T.Context(), c.scriptTimeout)
	defer cancel()
	command := c.shell(script, env)
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	var out bytes.Buffer
	cmd.Dir, cmd.Stdout, cmd.Stderr = c.T.TempDir(), &out, &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err := in.Start(cmd); err != nil {
		c.T.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		fmt.Fprintln(&out, err)
	}
	return out.String()
}

// serve runs a script as the pod's application, with the pod's address in $IP. The script must end with exec.
func (c *cluster) serve(p *testbed.TLSPod, script string, env ...string) {
	c.T.Helper()
	p.Network.StartDaemon(c.T, p.Pod.Name, c.T.TempDir(), c.shell(script, append(env, "IP="+p.IP))...)
}

// shell returns the command for a script. Its environment has the third-party binaries, $MARKER and env, and nothing
// of the user's, such as a proxy.
func (c *cluster) shell(script string, env []string) []string {
	c.T.Helper()
	root := harness.Tool(c.T, tools.Servers)
	directories := func(patterns ...string) string {
		var found []string
		for _, pattern := range patterns {
			matches, _ := filepath.Glob(filepath.Join(root, pattern)) // the patterns are valid
			found = append(found, matches...)
		}
		return strings.Join(found, ":")
	}
	return slices.Concat([]string{
		"env", "-i", "MARKER=" + marker,
		"PATH=" + directories("usr/lib/postgresql/*/bin", "usr/*bin") + ":/usr/bin:/bin",
		"LD_LIBRARY_PATH=" + directories("usr/lib/*-linux-gnu", "lib/*-linux-gnu"),
	}, env, []string{"sh", "-ec", script})
}
