package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/fingerpost/fingerpost/tools"
)

// need is a system prerequisite: a binary or a privilege.
type need struct {
	name   string
	debian string // Debian's packages that provide it, separated by spaces
	remedy string // what to do if no package provides it
	// always lists the purposes that require it on every run. toInstall lists the tools that require it only for
	// installation.
	always, toInstall []string
	// check returns nil if the need is met, and exec.ErrNotFound if the program is missing.
	check func(context.Context) error
}

// The purposes: four groups of tools, and the purposes without tools.
const (
	test     = string(tools.Test)
	testAll  = string(tools.TestAll)
	lint     = string(tools.Lint)
	kernel   = "kernel"               // tests that change network namespaces or load BPF programs
	generate = string(tools.Generate) // make generate-check
	qemu     = "qemu"                 // booting Debian's kernels
	guest    = "guest"                // the tests of make test-kernels
)

var needs = []need{
	{
		name: "make", debian: "make",
		always: []string{test, lint, generate}, check: programs("make"),
	},
	{
		name: "git", debian: "git",
		always: []string{testAll, lint, generate}, check: programs("git"),
	},
	{
		name: "C compiler with the headers of libc (for the race detector)", debian: "gcc libc6-dev",
		always: []string{testAll}, check: runs("sh", "-c", "${CC:-gcc} -E -include stdlib.h -x c /dev/null"),
	},
	{
		name: "Python 3.15 or newer with pip", remedy: "install Python: https://www.python.org/downloads",
		toInstall: []string{"envoy", tools.Envoy137, tools.Envoy138, tools.Envoy139, tools.Grpcio, oldestGrpcio, "ruff", "shellcheck"},
		check: version("3.15", "", "python3", "-c", `import sys
try: import pip, venv
except ImportError as e: sys.exit(e)
print(sys.version)`),
	},
	{
		name: "Python no newer than 3.15 (for the pinned wheels of grpcio)", remedy: "put Python 3.15 first in PATH",
		toInstall: []string{tools.Grpcio}, check: version("3", "3.15", "python3", "--version"),
	},
	{
		name: "a second Python, 3.10 to 3.13 (for the oldest supported grpcio)", debian: "python3",
		toInstall: []string{oldestGrpcio},
		check: func(ctx context.Context) error {
			_, err := findOlderPython(ctx)
			return err
		},
	},
	{
		name: "Node.js 26 or newer", remedy: "install Node.js: https://nodejs.org",
		always: []string{testAll, lint}, check: version("26", "", "node", "--version"),
	},
	{
		name: "npm", remedy: "install Node.js, which includes npm: https://nodejs.org",
		toInstall: []string{tools.GrpcJS, tools.GrpcJSXDS, oldestGrpcJSXDS, "eslint", "typescript", tools.Dagre},
		check:     programs("npm"),
	},
	{
		name: "Chromium, and a font", debian: "chromium fonts-liberation",
		always: []string{testAll}, check: programs("chromium"),
	},
	{
		name: "JDK 25 or newer", remedy: "install a JDK: https://adoptium.net",
		always: []string{testAll}, check: version("25", "", "java", "--describe-module", "jdk.compiler"),
	},
	{
		name: "Maven 3.10 or newer", remedy: "install Maven: https://maven.apache.org",
		toInstall: []string{tools.GrpcJava, tools.GrpcJavaXDS, oldestGrpcJavaXDS},
		check:     version("3.10", "", "mvn", "--batch-mode", "--version"),
	},
	{
		name: "cargo 1.100 or newer", remedy: "install Rust with rustup: https://rustup.rs",
		toInstall: []string{tools.Tonic}, check: version("1.100", "", "cargo", "--version"),
	},
	{
		name: "APT (to unpack Debian's PostgreSQL, Redis and nginx)", debian: "apt",
		toInstall: []string{tools.Servers}, check: programs("apt-get", "apt-cache", "dpkg-deb"),
	},
	{
		name: "iproute2", debian: "iproute2",
		always: []string{kernel, guest}, check: programs("ip", "ss"),
	},
	{
		name: "iptables", debian: "iptables",
		always: []string{kernel, guest}, check: programs("iptables", "ip6tables"),
	},
	{
		name: "util-linux", debian: "util-linux mount",
		always: []string{kernel}, check: programs("setpriv", "unshare", "nsenter", "mount"),
	},
	{
		name: "hostname", debian: "hostname",
		always: []string{kernel}, check: programs("hostname"),
	},
	{
		name: "buildah (for the Dockerfile)", debian: "buildah",
		always: []string{kernel}, check: programs("buildah"),
	},
	{
		name: "skopeo", debian: "skopeo",
		always: []string{kernel}, check: programs("skopeo"),
	},
	{
		name:   "root, with the capabilities SYS_ADMIN, NET_ADMIN and BPF",
		remedy: "run make as root, in a container with --privileged; make test needs no root",
		always: []string{kernel}, check: privileged,
	},
	{
		name: "QEMU for x86-64", debian: "qemu-system-x86",
		always: []string{qemu}, check: programs("qemu-system-x86_64"),
	},
	{
		name: "APT, cpio and kmod (to unpack Debian's kernels)", debian: "apt cpio kmod",
		always: []string{qemu}, check: programs("apt-get", "dpkg-deb", "cpio", "depmod"),
	},
	{
		name: "Debian's archive keys", debian: "debian-archive-keyring",
		always: []string{qemu}, check: exists("/usr/share/keyrings/debian-archive-keyring.gpg"),
	},
	{
		name: "secilc (the SELinux policy compiler)", debian: "secilc",
		always: []string{guest}, check: programs("secilc"),
	},
	{
		name: "clang 22", debian: "clang-22",
		always: []string{generate}, check: version("22", "22", "sh", "-c", "clang-22 --version || clang --version"),
	},
	{
		name: "llvm-strip 22", debian: "llvm-22",
		always: []string{generate}, check: version("22", "22", "sh", "-c", "llvm-strip-22 --version || llvm-strip --version"),
	},
	{
		name: "lld 22", debian: "lld-22",
		always: []string{generate}, check: programs("ld.lld-22"),
	},
	{
		name: "headers of libc for amd64", debian: "libc6-dev-amd64-cross",
		always: []string{generate}, check: exists("/usr/x86_64-linux-gnu/include/stdlib.h"),
	},
	{
		name: "headers of libc for arm64", debian: "libc6-dev-arm64-cross",
		always: []string{generate}, check: exists("/usr/aarch64-linux-gnu/include/stdlib.h"),
	},
	{
		name: "clang-tidy 22", debian: "clang-tidy-22 libc6-dev",
		always: []string{lint, generate}, check: programs("clang-tidy-22"),
	},
	{
		name: "clang 22 with its sanitizers (for the sidecar module)", debian: "clang-22 libclang-rt-22-dev libstdc++-12-dev",
		always: []string{kernel},
		check:  runs("sh", "-c", `test -e "$(clang-22 -print-runtime-dir)"/libclang_rt.fuzzer-"$(uname -m)".a`),
	},
	{
		name: "headers of libbpf", debian: "libbpf-dev",
		always: []string{generate}, check: exists("/usr/include/bpf/bpf_helpers.h"),
	},
	{
		name: "libseccomp, with its headers and pkg-config", debian: "gcc libc6-dev libseccomp-dev pkg-config",
		toInstall: []string{"runc"}, check: runs("pkg-config", "--exists", "libseccomp"),
	},
}

// unmetNeed is a need with the error of its check.
type unmetNeed struct {
	need
	err error
}

// missing returns the unmet needs of the purposes, and of the installation of tools.
func missing(ctx context.Context, purposes []string, absent []tools.Tool) []unmetNeed {
	var found []unmetNeed
	for _, n := range needs {
		if slices.ContainsFunc(n.always, func(p string) bool { return slices.Contains(purposes, p) }) ||
			slices.ContainsFunc(absent, func(t tools.Tool) bool { return slices.Contains(n.toInstall, t.Name) }) {
			found = append(found, unmetNeed{need: n})
		}
	}
	var checks sync.WaitGroup
	for i := range found {
		checks.Go(func() { found[i].err = found[i].check(ctx) })
	}
	checks.Wait()
	return slices.DeleteFunc(found, func(l unmetNeed) bool { return l.err == nil })
}

// packages returns the Debian packages that provide the unmet needs.
func packages(missing []unmetNeed) []string {
	var names []string
	for _, l := range missing {
		names = append(names, strings.Fields(l.debian)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// explain returns an error with all unmet needs and the command that installs them, or nil if there are none.
func explain(missing []unmetNeed) error {
	if len(missing) == 0 {
		return nil
	}
	var b strings.Builder
	b.WriteString("missing prerequisites:\n")
	for _, l := range missing {
		fmt.Fprintf(&b, "\n  %s", l.name)
		if !errors.Is(l.err, exec.ErrNotFound) {
			fmt.Fprintf(&b, "\n      %v", l.err)
		}
		if l.remedy != "" {
			fmt.Fprintf(&b, "\n      %s", l.remedy)
		}
	}
	if names := packages(missing); len(names) > 0 {
		sudo := ""
		if os.Geteuid() != 0 {
			sudo = "sudo "
		}
		fmt.Fprintf(&b, "\n\nOn Debian or Ubuntu, install them with:\n\n  %[1]sapt-get update && %[1]sapt-get install -y --no-install-recommends %[2]s\n", sudo, strings.Join(names, " "))
	}
	return errors.New(b.String())
}

// programs checks that the named binaries are in PATH.
func programs(names ...string) func(context.Context) error {
	return func(context.Context) error {
		for _, name := range names {
			if _, err := exec.LookPath(name); err != nil {
				return err
			}
		}
		return nil
	}
}

// exists checks that a file exists.
func exists(path string) func(context.Context) error {
	return func(context.Context) error {
		_, err := os.Stat(path)
		return err
	}
}

// runs checks that a command succeeds.
func runs(name string, args ...string) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := output(ctx, name, args...)
		return err
	}
}

// output returns the output of a command. The error is exec.ErrNotFound if the command does not exist, or is a shell
// that does not find a program.
func output(ctx context.Context, name string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	var exit *exec.ExitError
	switch {
	case errors.As(err, &exit) && exit.ExitCode() == 127:
		return "", exec.ErrNotFound
	case exit != nil:
		reason, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n") // a backtrace may follow
		return "", errors.New(cmp.Or(reason, err.Error()))
	}
	return string(out), err
}

// version checks that the first version number in a command's output is between from and to. A to of 3.14 includes
// 3.14.2, and an empty to means no upper bound.
func version(from, to, name string, args ...string) func(context.Context) error {
	numbers := func(version string) (list []int) {
		for part := range strings.SplitSeq(version, ".") {
			n, _ := strconv.Atoi(part)
			list = append(list, n)
		}
		return list
	}
	return func(ctx context.Context) error {
		out, err := output(ctx, name, args...)
		if err != nil {
			return err
		}
		found := regexp.MustCompile(`\d+(\.\d+)*`).FindString(out)
		v, last := numbers(found), numbers(to)
		if slices.Compare(v, numbers(from)) < 0 || to != "" && slices.Compare(v[:min(len(v), len(last))], last) > 0 {
			return fmt.Errorf("found version %s", found)
		}
		return nil
	}
}

// privileged checks that this process is root and has the capabilities of
// capabilities(7) that tests need.
func privileged(context.Context) error {
	const netAdmin, sysAdmin, bpf = 12, 21, 39
	const all = 1<<netAdmin | 1<<sysAdmin | 1<<bpf
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return err
	}
	_, effective, _ := strings.Cut(string(status), "\nCapEff:\t")
	effective, _, _ = strings.Cut(effective, "\n")
	has, err := strconv.ParseUint(effective, 16, 64)
	switch {
	case err != nil:
		return err
	case os.Geteuid() != 0:
		return fmt.Errorf("running as UID %d", os.Geteuid())
	case has&all != all:
		return fmt.Errorf("effective capabilities are %s", effective)
	}
	return nil
}
