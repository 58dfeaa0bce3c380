//go:build kernels

package kernels

import (
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// repository is the root of the repository, relative to this package.
const repository = "../.."

// guestTimeout bounds one boot of a guest, with all its tests.
const guestTimeout = 30 * time.Minute

// QEMU's options for the processors and clocks of a guest.
var (
	// realTime is for tests with concurrency and timeouts. It requires an idle host: a starved kernel miscalibrates its
	// timers, and stalls.
	realTime = []string{"-smp", "2"}
	// virtualTime derives all clocks from the executed instructions, so the guest cannot notice the load on its host.
	virtualTime = []string{"-smp", "1", "-icount", "shift=1,sleep=off", "-rtc", "clock=vm"}
)

//go:embed testdata/init.sh
var initScript []byte

// files is a directory that becomes part of a guest's root file system.
type files struct {
	t   *testing.T
	dir string
}

func newFiles(t *testing.T) files {
	if runtime.GOARCH != "amd64" {
		t.Fatal("the guests are amd64 machines, and run programs of the host")
	}
	f := files{t, t.TempDir()}
	must(t, os.WriteFile(filepath.Join(f.dir, "init"), initScript, 0o755))
	return f
}

// addTests compiles the tests of the packages, and adds each binary with the files of its package below /src.
func (f files) addTests(packages ...string) {
	for _, p := range packages {
		f.addDirectory(filepath.Join(repository, p), filepath.Join("src", p))
		f.build("test", "-c", "-vet=off", "-o", filepath.Join(f.dir, "src", p, "test"), "./"+p)
	}
}

// build runs a go command that produces a static binary. Tests that require a guest have the build tag "guest".
func (f files) build(command string, args ...string) {
	common := []string{"CGO_ENABLED=0", "go", command, "-trimpath", "-tags", "grpcnotrace,integration,guest", "-ldflags", "-s -w"}
	run(f.t, repository, "env", append(common, args...)...)
}

func (f files) addDirectory(from, to string) {
	must(f.t, os.CopyFS(filepath.Join(f.dir, to), os.DirFS(from)))
}

// addProgram adds a program of the host with its shared libraries.
func (f files) addProgram(name, to string) {
	path, err := exec.LookPath(name)
	must(f.t, err)
	copyFile(f.t, path, filepath.Join(f.dir, to))
	libraries, _ := exec.Command("ldd", path).Output() // fails for a static binary
	for _, library := range regexp.MustCompile(`/\S+`).FindAllString(string(libraries), -1) {
		copyFile(f.t, library, filepath.Join(f.dir, library))
	}
}

// boot starts a guest with the kernel of a release, and runs the tests of each package with the flags.
func (f files) boot(t *testing.T, r release, clock []string, flags string, packages ...string) {
	kernel, work := r.unpack(t), t.TempDir()
	script := ""
	for _, p := range packages {
		script += fmt.Sprintf("run_tests %s %s\n", p, flags)
	}
	must(t, os.WriteFile(filepath.Join(f.dir, "tests"), []byte(script), 0o644))
	initrd := filepath.Join(work, "initrd")
	for _, dir := range []string{filepath.Join(kernel, "root"), f.dir} {
		run(t, dir, "sh", "-c", `find . | cpio --quiet --create --format newc --owner 0:0 >>"$0"`, initrd)
	}

	path, err := filepath.Abs(filepath.Join(repository, "bin", strings.ReplaceAll(t.Name(), "/", "-")+".log"))
	must(t, err)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	t.Logf("console: %s", path)
	ctx, cancel := context.WithTimeout(t.Context(), guestTimeout)
	defer cancel()
	// Envoy requires SSE4.2, and later CPU models are slower to emulate. The kernel's check of its timer panics if
	// a busy host delays the interrupts.
	qemu := exec.CommandContext(ctx, "qemu-system-x86_64", "-accel", "tcg", "-cpu", "Westmere", "-m", "4096",
		"-nodefaults", "-nic", "none", "-display", "none", "-serial", "file:"+path, "-no-reboot",
		"-kernel", filepath.Join(kernel, "boot", "vmlinuz"), "-initrd", initrd,
		"-append", "console=ttyS0 quiet panic=-1 cgroup_no_v1=all lsm=selinux no_timer_check")
	qemu.Args = append(qemu.Args, clock...)
	qemu.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if out, err := qemu.CombinedOutput(); err != nil {
		t.Errorf("QEMU: %v\n%s", err, out)
	}
	console, err := os.ReadFile(path)
	must(t, err)
	checkConsole(t, strings.ReplaceAll(string(console), "\r", ""), packages)
}

// checkConsole reports the result of each package as a subtest.
func checkConsole(t *testing.T, console string, packages []string) {
	t.Log(regexp.MustCompile(`(?m)^Linux .*`).FindString(console))
	const noMatch = "testing: warning: no tests to run"
	if strings.Count(console, noMatch) == len(packages) {
		t.Fatal("no package has a test that matches ONLY")
	}
	for _, p := range packages {
		t.Run(p, func(t *testing.T) {
			_, output, started := strings.Cut(console, "\nBEGIN "+p+"\n")
			output, status, _ := strings.Cut(output, "\nEND "+p+" ")
			if !started {
				t.Fatalf("the guest exited before it ran the tests:\n%s", console[max(0, len(console)-2000):])
			}
			passed, skipped := strings.Count(output, "--- PASS: "), regexp.MustCompile(`--- SKIP: \S+`).FindAllString(output, -1)
			succeeded := strings.HasPrefix(status, "0\n")
			if succeeded && strings.Contains(output, noMatch) {
				t.Skip("no test matches ONLY")
			}
			if !succeeded || passed == 0 {
				t.Fatalf("the tests failed:\n%s", output)
			}
			t.Logf("%d passed, %d skipped %s", passed, len(skipped), strings.Join(skipped, " "))
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run runs a command in a directory, and returns its standard output.
func run(t *testing.T, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

func glob(t *testing.T, elements ...string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(elements...))
	must(t, err)
	return paths
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	content, err := os.ReadFile(from)
	must(t, err)
	must(t, os.MkdirAll(filepath.Dir(to), 0o755))
	must(t, os.WriteFile(to, content, 0o755))
}
