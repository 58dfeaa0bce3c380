//go:build integration

package compat_test

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/zip"

	"github.com/fingerpost/fingerpost/test/harness"
)

// treeFile is a path in the repository. It implements [zip.File].
type treeFile string

func (f treeFile) Path() string                 { return string(f) }
func (f treeFile) Lstat() (fs.FileInfo, error)  { return os.Lstat(filepath.Join(root, f.Path())) }
func (f treeFile) Open() (io.ReadCloser, error) { return os.Open(filepath.Join(root, f.Path())) }

// One invalid file name, even in testdata, breaks go install and go get.
func TestTreeIsAValidModule(t *testing.T) {
	var files []zip.File
	must(t, fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !entry.IsDir():
			files = append(files, treeFile(path))
		case path == ".git", path == "bin": // build outputs would count toward the size limit
			return fs.SkipDir
		}
		return nil
	}))
	_, err := zip.CheckFiles(files)
	must(t, err)

	text, err := os.ReadFile(filepath.Join(root, "go.mod"))
	must(t, err)
	mod, err := modfile.Parse("go.mod", text, nil)
	must(t, err)
	if len(mod.Replace)+len(mod.Exclude) > 0 {
		t.Error("go.mod has a replace or exclude directive, which go install rejects")
	}
}

// installedVersion tags the installed commit. A module's version is part of its build cache keys, so a pseudo-version
// would recompile every package for every commit.
const installedVersion = "v0.0.1-test"

func TestGoInstallBuildsABinaryThatRunsTheDemo(t *testing.T) {
	git, envoy := harness.Program(t, "git"), harness.Tool(t, "envoy")
	mustOutput(t, "go", "mod", "download")
	userCache := mustOutput(t, "go", "env", "GOMODCACHE")
	tree, err := filepath.Abs(root)
	must(t, err)
	// Outside the checkout, the go command in PATH may select another toolchain.
	goCommand := filepath.Join(mustOutput(t, "go", "env", "GOROOT"), "bin", "go")

	dir, repository := t.TempDir(), t.TempDir()
	t.Chdir(dir)
	for name, value := range map[string]string{
		"GIT_CONFIG_GLOBAL":   filepath.Join(dir, "gitconfig"),
		"GIT_CONFIG_NOSYSTEM": "1",
		"GIT_ALLOW_PROTOCOL":  "file",
		// This module comes from git, and its dependencies from the user's module cache.
		"GONOPROXY":  module,
		"GOPROXY":    "file://" + userCache + "/cache/download",
		"GOSUMDB":    "off",
		"GOMODCACHE": cacheWithDependencies(t, userCache),
		"GOBIN":      dir,
		// With the Makefile's settings, the dependencies are already in the build cache.
		"CGO_ENABLED": "0",
		"GOFLAGS":     "-trimpath -tags=grpcnotrace -modcacherw",
		"GOGC":        "400",
	} {
		t.Setenv(name, value)
	}
	mustOutput(t, git, "config", "--global", "url.file://"+repository+".insteadOf", "https://"+module)
	// This module's packages compile again under their version. Optimization and debug information only cost time.
	mustOutput(t, goCommand, "install", "-gcflags="+module+"/...=-N -l -dwarf=false", "-ldflags=-s -w",
		module+"/cmd/fingerpost@"+commitTree(t, git, tree, repository))

	program := filepath.Join(dir, "fingerpost")
	if got := mustOutput(t, program, "version"); !strings.HasPrefix(got, "fingerpost "+installedVersion+" (") {
		t.Errorf("version printed %q, want the module version %s", got, installedVersion)
	}
	out := mustOutput(t, program, "demo", "--full", "--envoy", envoy)
	for _, want := range []string{
		`through an Envoy sidecar:\n( +cart-7d9c5-[abc] +[1-9]\d* █*\n){3}`,
		`shop/web-7d9c5-a → shop/pay-7d9c5-a  shop.v1.Payments/Say`, // a call that Envoy reported to the agent
	} {
		if !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("the demo's output does not match %s:\n%s", want, out)
		}
	}
}

// cacheWithDependencies returns a temporary module cache that links to the other modules in the user's cache.
// Extracting and deleting them would take longer than the build.
func cacheWithDependencies(t *testing.T, userCache string) string {
	cache := t.TempDir()
	for _, dir := range []string{".", "github.com", "cache/download", "cache/download/github.com"} {
		must(t, os.MkdirAll(filepath.Join(cache, dir), 0o755))
		entries, err := os.ReadDir(filepath.Join(userCache, dir))
		must(t, err)
		for _, entry := range entries {
			if name := entry.Name(); name != "cache" && name != "github.com" && name != "fingerpost" {
				must(t, os.Symlink(filepath.Join(userCache, dir, name), filepath.Join(cache, dir, name)))
			}
		}
	}
	return cache
}

// commitTree commits a working tree, including its uncommitted changes, to a new repository, and returns the commit.
func commitTree(t *testing.T, git, tree, repository string) string {
	run := func(args ...string) string {
		return mustOutput(t, git, append([]string{"--git-dir", repository, "-c", "core.compression=0"}, args...)...)
	}
	run("init", "--bare")
	run("--work-tree", tree, "add", "--all")
	run("--work-tree", tree, "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "-qm", "Snapshot")
	run("tag", installedVersion)
	return run("rev-parse", "HEAD")
}
