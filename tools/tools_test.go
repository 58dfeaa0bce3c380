package tools_test

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"

	"github.com/fingerpost/fingerpost/internal/dataplane/grpclibrary"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/tools"
)

func TestVersionsAreThoseOfTheModuleFiles(t *testing.T) {
	for _, tool := range tools.All() {
		file, want := filepath.Join(tool.Module, "go.mod"), tool.Version
		switch tool.Name {
		case tools.Servers:
			continue
		case "envoy", tools.Envoy137, tools.Envoy138, tools.Envoy139, tools.Grpcio, "grpcio-oldest", "ruff", "shellcheck":
			file, want = filepath.Join(tool.Module, "requirements.txt"), "=="+tool.Version
		case tools.GrpcJS:
			file, want = filepath.Join(tool.Module, "package.json"), `"@grpc/grpc-js": "`+tool.Version+`"`
		case tools.GrpcJSXDS, "grpc-js-xds-oldest":
			file, want = filepath.Join(tool.Module, "package.json"), `"@grpc/grpc-js-xds": "`+tool.Version+`"`
		case tools.GrpcJava, tools.GrpcJavaXDS, "grpc-java-xds-oldest":
			file, want = filepath.Join(tool.Module, "pom.xml"), "<version>"+tool.Version+"</version>"
		case tools.Tonic:
			library, _, _ := strings.Cut(tool.Version, "+")
			file, want = filepath.Join(tool.Module, "Cargo.toml"), `tonic = { version = "=`+library+`"`
		case tools.OpenAPI:
			file, want = filepath.Join(tool.Module, "modules.sum"), "k8s.io/kubernetes "+tool.Version+" "
		case "eslint", "typescript":
			file, want = filepath.Join(tool.Module, "package.json"), `"`+tool.Name+`": "`+tool.Version+`"`
		case tools.Dagre:
			file, want = filepath.Join(tool.Module, "package.json"), `"@dagrejs/dagre": "`+tool.Version+`"`
		}
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), want) {
			t.Errorf("%s: %s does not pin %s", tool.Name, file, want)
		}
		if tool.Package != "" && tool.Package != "." && !strings.Contains(string(text), tool.Package+"\n") {
			t.Errorf("%s: %s has no tool directive for %s", tool.Name, file, tool.Package)
		}
	}
}

func TestOldestSupportedLibrariesArePinned(t *testing.T) {
	pinnedAs := map[string]string{"grpc-java": "grpc-java-xds", "gRPC C-core": "grpcio"}
	for _, library := range grpclibrary.All {
		tool, err := tools.Find(cmp.Or(pinnedAs[library.Name], library.Name) + "-oldest")
		if err != nil || !strings.HasPrefix(strings.TrimPrefix(tool.Version, "v"), library.Oldest+".") {
			t.Errorf("%s is supported from %s, but tested at %q: %v", library.Name, library.Oldest, tool.Version, err)
		}
	}
}

func TestPathFollowsTheEnvironment(t *testing.T) {
	t.Setenv(tools.DirEnv, "/somewhere")
	t.Setenv(tools.EnvoyEnv, "")
	if got, err := tools.Path("envoy"); err != nil || got != "/somewhere/envoy-1.40.2/envoy" {
		t.Errorf("Path(envoy) = %q, %v", got, err)
	}
	if got, err := tools.Path(tools.Grpcio); err != nil || !strings.HasPrefix(got, "/somewhere/grpcio-") || filepath.Base(got) != "python3" {
		t.Errorf("Path(grpcio) = %q, %v", got, err)
	}
	t.Setenv(tools.EnvoyEnv, "/opt/envoy")
	if got, err := tools.Path("envoy"); err != nil || got != "/opt/envoy" {
		t.Errorf("Path(envoy) with %s = %q, %v", tools.EnvoyEnv, got, err)
	}
	t.Setenv(tools.DirEnv, "")
	t.Setenv("XDG_CACHE_HOME", "/caches")
	if got, err := tools.Path("etcd"); err != nil || !strings.HasPrefix(got, "/caches/fingerpost/etcd-v") {
		t.Errorf("Path(etcd) = %q, %v", got, err)
	}
	if _, err := tools.Path("nosuch"); !errors.Is(err, tools.ErrUnknown) {
		t.Errorf("Path(nosuch) gave %v, want ErrUnknown", err)
	}
}

// A different version of one of these modules makes a tool compile client-go or gRPC again, which takes minutes.
func TestLargeToolsShareTheMainModulesDependencies(t *testing.T) {
	versions := func(dir string) map[string]string {
		text, err := os.ReadFile(filepath.Join(dir, "go.mod"))
		if err != nil {
			t.Fatal(err)
		}
		file, err := modfile.Parse("go.mod", text, nil)
		if err != nil {
			t.Fatal(err)
		}
		required := map[string]string{}
		for _, r := range file.Require {
			required[r.Mod.Path] = r.Mod.Version
		}
		return required
	}
	want := versions("..")
	want["k8s.io/client-go"] = versions("pins/kube")["k8s.io/client-go"] // the API server needs its own version
	for _, dir := range []string{"kube", "etcd", "helm", "echo", "echo-advanced", "grpcurl"} {
		got := versions("pins/" + dir)
		for _, module := range []string{
			"golang.org/x/net", "golang.org/x/sys", "golang.org/x/term", "golang.org/x/text",
			"google.golang.org/grpc", "google.golang.org/protobuf", "k8s.io/client-go",
		} {
			if version, ok := got[module]; ok && version != want[module] {
				t.Errorf("tools/pins/%s/go.mod requires %s %s, want %s", dir, module, version, want[module])
			}
		}
	}
}

func TestLinuxTargetsStopImmediatelyOnMacOS(t *testing.T) {
	program, bin := rig.Program(t, "make"), t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "uname"), []byte("#!/bin/sh\necho Darwin"), 0o755); err != nil {
		t.Fatal(err)
	}
	for target, stops := range map[string]bool{"demo": true, "test": true, "test-short": true, "build": false} {
		cmd := exec.Command(program, "--dry-run", "-C", "..", target, "VERSION=v1", "GO=compiler")
		cmd.Env = []string{"PATH=" + bin + ":" + os.Getenv("PATH")}
		out, err := cmd.CombinedOutput()
		if (err != nil) != stops || strings.Contains(string(out), "development container") != stops ||
			strings.Contains(string(out), "compiler ") == stops {
			t.Errorf("make %s: %v\n%s", target, err, out)
		}
	}
}
