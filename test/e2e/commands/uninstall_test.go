//go:build integration

package commands_test

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// filesIn returns all files below the directories.
func filesIn(t *testing.T, dirs ...string) (files []string) {
	t.Helper()
	for _, dir := range dirs {
		err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
			if err == nil && !d.IsDir() {
				files = append(files, path)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// nothing is the output for a node that is already clean.
const nothing = "nothing to remove on this node\nto remove Fingerpost from the cluster, run: " +
	"fingerpost uninstall cluster\n"

func TestUninstallRemovesWhatAgentsLeave(t *testing.T) {
	t.Parallel()
	s, w := testbed.NewNode(t), testbed.NewManifest(t)
	w.Serve("web-1-a", []string{"shop.Web"})
	state := filepath.Join(t.TempDir(), "state")
	uninstall := func(more ...string) (out, errs string, code int) {
		return testbed.RunCommand(t, append([]string{"uninstall", "node", "--ads-socket", s.ADSSocket, "--admin-socket", s.AdminSocket, "--state-dir", state,
			"--redirect-dir", filepath.Join(t.TempDir(), "none")}, more...)...)
	}
	start := func() *testbed.Agent {
		return s.StartAgent(t, "--source", w.Write().Source(), "--state-dir", state).WaitReady()
	}
	if out, errs, code := uninstall(); code != 0 || errs != "" || out != nothing {
		t.Errorf("before anything is there: exit %d, %q, %q", code, out, errs)
	}
	a := start()
	var before, after syscall.Stat_t
	if err := syscall.Stat(filepath.Dir(s.ADSSocket), &before); err != nil {
		t.Fatal(err)
	}
	if out, errs, code := uninstall(); code != 1 || out != "" || !strings.Contains(errs, "served by another agent") || !strings.Contains(errs, "--force") || strings.Count(errs, "\n") != 1 {
		t.Errorf("while an agent runs: exit %d, %q, %q", code, out, errs)
	}
	rig.Eventually(t, testbed.Timeout, func() error { _, err := os.Stat(filepath.Join(state, "checkpoint")); return err })
	// While an agent runs, uninstall also fails with another ADS socket, or with none.
	for ads, want := range map[string]int{filepath.Join(t.TempDir(), "other.sock"): 1, "": 2} {
		files := filesIn(t, filepath.Dir(s.ADSSocket), filepath.Dir(s.AdminSocket), state)
		out, errs, code := uninstall("--ads-socket", ads)
		if code != want || out != "" || strings.Count(errs, "\n") != 1 {
			t.Errorf("with --ads-socket %q: exit %d, %q, %q", ads, code, out, errs)
		}
		for _, f := range files {
			if _, err := os.Lstat(f); err != nil {
				t.Errorf("with --ads-socket %q: %v", ads, err)
			}
		}
	}
	if a.Status().Gate != "open" {
		t.Error("the agent is not ready after the failed uninstall")
	}
	a.Kill()
	if files := filesIn(t, filepath.Dir(s.ADSSocket), filepath.Dir(s.AdminSocket), state); len(files) < 6 {
		t.Fatalf("the killed agent left only these files: %q", files)
	}
	out, errs, code := uninstall()
	if code != 0 || errs != "" {
		t.Fatalf("exit %d, %s", code, errs)
	}
	for _, path := range []string{s.ADSSocket, s.AdminSocket, filepath.Join(state, "checkpoint"), state, filepath.Dir(s.AdminSocket)} {
		if !slices.Contains(strings.Split(out, "\n"), path) {
			t.Errorf("uninstall does not print %s: %q", path, out)
		}
	}
	if files := filesIn(t, filepath.Dir(filepath.Dir(s.ADSSocket)), filepath.Dir(state)); len(files) != 0 {
		t.Errorf("left: %q", files)
	}
	if err := syscall.Stat(filepath.Dir(s.ADSSocket), &after); err != nil || after.Ino != before.Ino {
		t.Errorf("uninstall replaced the directory that pods mount: %v, inode %d and %d", err, before.Ino, after.Ino)
	}
	if out, errs, code := uninstall(); code != 0 || errs != "" || out != nothing {
		t.Errorf("the second time: exit %d, %q, %q", code, out, errs)
	}
	// The admin socket's directory may be impossible to remove, for example if it is a mount point.
	if err := os.Mkdir(filepath.Dir(s.AdminSocket), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(filepath.Dir(s.AdminSocket), "mine"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if out, errs, code := uninstall(); code != 0 || errs != "" || out != nothing {
		t.Errorf("the third time: exit %d, %q, %q", code, out, errs)
	}
	// A later agent starts, and uninstall --force removes its files while it runs.
	a = start()
	if out, errs, code := uninstall("--force"); code != 0 || errs != "" || !strings.Contains(out, s.ADSSocket+"\n") {
		t.Errorf("with --force: exit %d, %q, %q", code, out, errs)
	}
	a.Stop() // it recreates its sockets
	// Files that no agent created are kept.
	for _, path := range []string{s.ADSSocket, filepath.Join(state, "mine")} {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if out, errs, code := uninstall("--force"); code != 1 || !strings.Contains(errs, "is a file") {
		t.Errorf("a file for a socket: exit %d, %q, %q", code, out, errs)
	}
	if files := filesIn(t, state, filepath.Dir(s.ADSSocket)); !slices.Contains(files, s.ADSSocket) || !slices.Contains(files, filepath.Join(state, "mine")) {
		t.Errorf("left: %q", files)
	}
}

// A container mounts the ADS socket's directory for as long as its pod runs.
func TestUninstallOfAHostRemovesTheSocketDirectoryOnceNoContainerMountsIt(t *testing.T) {
	t.Parallel()
	s, mounted, report := testbed.NewNode(t), t.TempDir(), filepath.Join(t.TempDir(), "report")
	dir := filepath.Dir(s.ADSSocket)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	container := exec.Command("sh", "-c", `mount --bind "$0" "$1" && echo mounted && exec cat`, dir, mounted)
	container.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
	in, err1 := container.StdinPipe()
	out, err2 := container.StdoutPipe()
	if err := errors.Join(err1, err2, container.Start()); err != nil {
		t.Skipf("no mount namespace can be made here: %v", err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatalf("%q, %v", line, err)
	}
	// In a container, /proc/1 is not the host's init process and may be inaccessible to the test.
	host := t.TempDir()
	if err := errors.Join(os.MkdirAll(filepath.Join(host, "1/ns"), 0o755), os.Symlink(fmt.Sprintf("/proc/%d/ns/mnt", os.Getpid()), filepath.Join(host, "1/ns/mnt"))); err != nil {
		t.Fatal(err)
	}
	uninstall := func(want string) {
		t.Helper()
		out, errs, code := testbed.RunCommand(t, "uninstall", "node", "--ads-socket", s.ADSSocket, "--admin-socket", s.AdminSocket, "--state-dir", "",
			"--redirect-dir", filepath.Join(t.TempDir(), "none"), "--host-proc", host, "--report", report)
		got, err := os.ReadFile(report)
		if code != 0 || err != nil || string(got) != want {
			t.Errorf("exit %d, %s%s; reported %s, %v, want %s", code, out, errs, got, err, want)
		}
	}
	uninstall(`{"removed":0,"mounted":1}`)
	if _, err := os.Stat(dir); err != nil {
		t.Error(err)
	}
	if err := errors.Join(in.Close(), container.Wait()); err != nil {
		t.Fatal(err)
	}
	uninstall(`{"removed":1,"mounted":0}`)
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory is still there: %v", err)
	}
}
