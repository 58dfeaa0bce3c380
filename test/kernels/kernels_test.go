//go:build kernels

package kernels

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fingerpost/fingerpost/test/harness"
	"github.com/fingerpost/fingerpost/tools"
)

// Linux 5.10 is older than the supported kernels. Together with 6.1 it brackets 5.15, which Debian never shipped.
func TestProgramsLoad(t *testing.T) {
	f := newFiles(t)
	f.addTests("bpf")
	const bypass = "agent/internal/kernel/bypass/program_bpfel.o"
	copyFile(t, filepath.Join(repository, bypass), filepath.Join(f.dir, "src", bypass))
	for _, r := range []release{bullseye, bookworm, trixie} {
		t.Run(r.linux, func(t *testing.T) { f.boot(t, r, virtualTime, "", "bpf") })
	}
}

// PKG and ONLY in the environment select packages and tests.
func TestSuites(t *testing.T) {
	packages := strings.Fields(strings.ReplaceAll(os.Getenv("PKG"), "./", ""))
	if len(packages) == 0 {
		const ifTested = "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}"
		for _, dir := range strings.Fields(run(t, repository, "go", "list", "-tags", "integration", "-f", ifTested, "./bpf/...")) {
			if _, name, ok := strings.Cut(dir, "/bpf/"); ok {
				packages = append(packages, "bpf/"+name)
			}
		}
		packages = append(packages, "agent/internal/sidecars/priority", "test/e2e/platforms")
	}
	f := newFiles(t)
	f.addTests(packages...)
	for _, object := range glob(t, repository, "bpf", "*", "*.o") { // some platform tests read them
		copyFile(t, object, filepath.Join(f.dir, "src", strings.TrimPrefix(object, repository)))
	}
	f.build("build", "-o", filepath.Join(f.dir, "usr/bin/fingerpost"), "./cmd/fingerpost")
	for _, name := range []string{"ip", "ss", "tc", "iptables", "ip6tables", "modprobe", "mount", "findmnt", "nsenter", "unshare", "setpriv", "secilc"} {
		f.addProgram(name, "usr/bin/"+name)
	}
	f.addDirectory("/usr/lib/x86_64-linux-gnu/xtables", "usr/lib/x86_64-linux-gnu/xtables")
	cache, err := tools.Dir()
	must(t, err)
	for _, tool := range []string{
		harness.Tool(t, "envoy"),
		harness.Release(t, tools.LatestRelease),
	} {
		name, ok := strings.CutPrefix(tool, cache)
		if !ok {
			t.Fatalf("%q is not in the tool cache; unset %s", tool, tools.EnvoyEnv)
		}
		f.addProgram(tool, "tools"+name)
	}
	const needsGit = "TestProgramsOfTheLatestReleaseShareTheMaps"
	flags := "-test.run '" + os.Getenv("ONLY") + "' -test.skip " + needsGit
	for _, r := range []release{bookworm, trixie} {
		t.Run(r.linux, func(t *testing.T) { f.boot(t, r, realTime, flags, packages...) })
	}
}
