package rig

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"sigs.k8s.io/yaml"
)

// EnvoyOptions configures [StartEnvoy]. The zero value is valid.
type EnvoyOptions struct {
	// Tool is the name of the pinned Envoy to run; empty means "envoy".
	Tool string
	// Concurrency is the number of worker threads; 0 means 1.
	Concurrency int
	// LogLevel is Envoy's --log-level; empty means warning.
	LogLevel string
	// Args are added to the command line.
	Args []string
	// Wrapper is a command that runs Envoy in its own process, such as valgrind with its arguments.
	Wrapper []string
	// HotRestart allows Envoy to be the parent or child of a hot restart, depending on Args. The first Envoy needs
	// --use-dynamic-base-id, because base IDs must be unique on the machine. The parent's admin interface shuts down
	// when the child is ready, and the parent exits after --parent-shutdown-time-s.
	HotRestart bool
	// Network is Envoy's network namespace; nil means the test's. If it is set, the bootstrap must put the admin
	// interface on a unix socket.
	Network *Network
	// Cgroup is the directory of Envoy's cgroup; empty means the test's cgroup.
	Cgroup string
	// User is Envoy's UID and GID; 0 means the test's user.
	User uint32
	// Refuses allows Envoy to reject updates. Otherwise the test fails if Envoy has rejected one.
	Refuses bool
}

// Envoy is a running Envoy. Its methods are safe for concurrent use.
type Envoy struct {
	p      *Process
	client *http.Client
	ending func() // called before the first stop
}

// StartEnvoy starts Envoy with a YAML or JSON bootstrap and returns when its admin interface responds. Envoy may not
// have xDS resources yet; see [Envoy.WaitReady]. If the bootstrap has no admin interface, one is added on a free
// loopback port. Each Envoy needs its own ports: two Envoys on one port would silently share its connections. Envoy has
// the CPU priority of a sidecar, and is stopped when the test ends.
func StartEnvoy(t testing.TB, bootstrap string, opts EnvoyOptions) *Envoy {
	t.Helper()
	bin := Tool(t, cmp.Or(opts.Tool, "envoy"))
	dir, err := os.MkdirTemp("", "envoy-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })

	config, socket, err := withAdmin(bootstrap)
	if err != nil {
		t.Fatal(err)
	}
	file, address := filepath.Join(dir, "bootstrap.yaml"), filepath.Join(dir, "admin-address")
	if err := os.WriteFile(file, config, 0o644); err != nil {
		t.Fatal(err)
	}
	concurrency, level := max(1, opts.Concurrency), opts.LogLevel
	if level == "" {
		level = "warning"
	}
	args := append([]string{
		"-c", file, "--concurrency", strconv.Itoa(concurrency),
		"--log-level", level, "--admin-address-path", address,
	}, opts.Args...)
	if !opts.HotRestart {
		args = append(args, "--disable-hot-restart")
	}
	if opts.User != 0 {
		// Other users may not have permission to read the tools directory.
		if bin, err = linkOrCopy(bin, filepath.Join(dir, "envoy")); err == nil {
			err = os.Chown(dir, int(opts.User), int(opts.User))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	command, timeout := slices.Concat(opts.Wrapper, []string{bin}, args), 30*time.Second
	if len(opts.Wrapper) > 0 {
		timeout *= 10
	}
	group := newDataPlaneGroup(t)
	at := Location{network: opts.Network, cgroup: opts.Cgroup, user: opts.User}
	p, err := StartAt(at, dir, "envoy", command[0], command[1:]...)
	if err != nil {
		t.Fatal(err)
	}
	e := &Envoy{p: p, client: &http.Client{
		Timeout: 10 * time.Second,
		Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				if socket != "" {
					return opts.Network.Dial(ctx, "unix", socket)
				}
				at, err := os.ReadFile(address)
				if err != nil {
					return nil, err
				}
				return opts.Network.Dial(ctx, "tcp", strings.TrimSpace(string(at)))
			},
		},
	}}
	e.ending = sync.OnceFunc(func() {
		if !opts.Refuses && p.Exited() == nil {
			if err := e.checkRejected(); err != nil {
				t.Errorf("final check of Envoy failed: %v", err)
			}
		}
	})
	t.Cleanup(func() {
		e.Stop()
		if t.Failed() {
			t.Logf("tail of Envoy's log:\n%s", p.Tail())
		}
	})
	if err := group.Add(p.Pid()); err != nil {
		t.Fatal(err)
	}
	Eventually(t, timeout, func() error {
		if err := p.Exited(); err != nil {
			return errors.Join(ErrGiveUp, err)
		}
		_, err := e.Get("/server_info")
		return err
	})
	return e
}

// withAdmin returns the bootstrap with an admin interface, and the path of its unix socket if it has one.
func withAdmin(bootstrap string) (config []byte, socket string, err error) {
	var b map[string]any
	if err := yaml.Unmarshal([]byte(bootstrap), &b); err != nil {
		return nil, "", fmt.Errorf("bootstrap: %w", err)
	}
	var admin struct {
		Admin *struct {
			Address struct{ Pipe struct{ Path string } }
		}
	}
	if err := yaml.Unmarshal([]byte(bootstrap), &admin); err != nil {
		return nil, "", fmt.Errorf("bootstrap: %w", err)
	}
	if admin.Admin != nil {
		socket = admin.Admin.Address.Pipe.Path
	} else {
		b["admin"] = map[string]any{"address": map[string]any{
			"socket_address": map[string]any{"address": "127.0.0.1", "port_value": 0},
		}}
	}
	config, err = yaml.Marshal(b)
	return config, socket, err
}

// Get sends a GET request to the admin interface. If the status is not 200, the error includes the body.
func (e *Envoy) Get(path string) (string, error) { return e.send(http.MethodGet, path) }

// Post is Get with the method POST, which Envoy requires for changes.
func (e *Envoy) Post(path string) (string, error) { return e.send(http.MethodPost, path) }

func (e *Envoy) send(method, path string) (string, error) {
	req, err := http.NewRequest(method, "http://admin"+path, nil)
	if err != nil {
		return "", err
	}
	resp, err := e.client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", path, resp.Status, body)
	}
	return string(body), err
}

// Admin is [Envoy.Get], but fails the test on an error.
func (e *Envoy) Admin(t testing.TB, path string) string {
	t.Helper()
	body, err := e.Get(path)
	if err != nil {
		t.Fatal(err)
	}
	return body
}

// Stat returns the value of a counter or gauge, or false if the stat does not exist or Envoy does not respond.
func (e *Envoy) Stat(name string) (uint64, bool) {
	body, err := e.Get("/stats?filter=" + url.QueryEscape("^"+regexp.QuoteMeta(name)+"$"))
	if err != nil {
		return 0, false
	}
	value, found := strings.CutPrefix(strings.TrimSpace(body), name+": ")
	n, err := strconv.ParseUint(value, 10, 64)
	return n, found && err == nil
}

// checkRejected returns an error if Envoy has rejected an update.
func (e *Envoy) checkRejected() error {
	stats, err := e.Get("/stats?filter=update_rejected$")
	if err != nil {
		return err
	}
	for line := range strings.Lines(stats) {
		if name, value, _ := strings.Cut(strings.TrimSpace(line), ": "); value != "0" {
			return fmt.Errorf("%s is %s", name, value)
		}
	}
	return nil
}

// WaitReady waits until Envoy is initialized: it has the first xDS responses, and has warmed their resources.
func (e *Envoy) WaitReady(t testing.TB, timeout time.Duration) {
	t.Helper()
	e.WaitFor(t, timeout, func() error {
		_, err := e.Get("/ready")
		return err
	})
}

// WaitFor calls cond until it returns nil. It fails the test if the timeout expires or Envoy exits.
func (e *Envoy) WaitFor(t testing.TB, timeout time.Duration, cond func() error) {
	t.Helper()
	Eventually(t, timeout, func() error {
		if err := e.p.Exited(); err != nil {
			return errors.Join(ErrGiveUp, err)
		}
		return cond()
	})
}

// Pid is Envoy's process id.
func (e *Envoy) Pid() int { return e.p.Pid() }

// Ended waits for Envoy to exit on its own.
func (e *Envoy) Ended(t testing.TB, timeout time.Duration) {
	t.Helper()
	select {
	case <-e.p.run.Done:
		if e.p.run.Err != nil {
			t.Errorf("Envoy ended: %v\n%s", e.p.run.Err, e.p.Tail())
		}
	case <-time.After(timeout):
		t.Fatalf("Envoy is still running after %v", timeout)
	}
}

// Log returns the tail of Envoy's log.
func (e *Envoy) Log() string { return e.p.Tail() }

// Stop stops Envoy and waits for it to exit. It is idempotent.
func (e *Envoy) Stop() {
	e.ending()
	e.p.Stop()
}

// Kill is like [Envoy.Stop], with SIGKILL.
func (e *Envoy) Kill() {
	e.ending()
	e.p.Kill()
}

// Exited returns an error with the tail of the log if Envoy has exited.
func (e *Envoy) Exited() error { return e.p.Exited() }

// linkOrCopy hard-links bin to path and returns path. It copies the file if the paths are on different file systems.
func linkOrCopy(bin, path string) (string, error) {
	bin, err := filepath.EvalSymlinks(bin) // a link's target may be in a private directory
	if err != nil {
		return "", err
	}
	err = os.Link(bin, path)
	if !errors.Is(err, syscall.EXDEV) {
		return path, err
	}
	from, err := os.Open(bin)
	if err != nil {
		return "", err
	}
	defer from.Close()
	to, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o755)
	if err != nil {
		return "", err
	}
	_, err = io.Copy(to, from)
	return path, errors.Join(err, to.Close())
}
