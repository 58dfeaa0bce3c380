package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/fingerpost/fingerpost/tools"
)

// build compiles a Go binary to a temporary file and renames it to dst, so that dst is never incomplete.
func build(ctx context.Context, t tools.Tool, dst string) error {
	if err := os.MkdirAll(filepath.Dir(dst), 0o755); err != nil {
		return err
	}
	tmp := dst + ".tmp"
	// With the settings of make build, tools and tests share their compiled packages. Kubernetes' own packages are not
	// shared, and compile faster without inlining.
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=false",
		"-gcflags=k8s.io/kubernetes/...=-l -dwarf=false", "-gcflags=k8s.io/client-go/informers/...=-l -dwarf=false",
		"-tags", "grpcnotrace "+tags[t.Name], "-ldflags", ldflags(t), "-o", tmp, t.Package)
	cmd.Dir = filepath.Join("tools", t.Module)
	cgo := "0"
	if t.Name == "runc" {
		cgo = "1" // for libseccomp, and to enter namespaces before Go's threads start
	}
	cmd.Env = append(os.Environ(), "CGO_ENABLED="+cgo, "GOWORK=off")
	cmd.Env = append(cmd.Env, tools.CompilerEnv()...)
	var log strings.Builder
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Run(); err != nil {
		_ = os.Remove(tmp)
		return fmt.Errorf("%w\n%s", err, tail(log.String()))
	}
	return os.Rename(tmp, dst)
}

// tags are the tools' build tags. containerd and its shim omit features that kind nodes do not use, runc matches its
// upstream releases, and Prometheus keeps only file-based and static service discovery.
var tags = map[string]string{
	"containerd":              "no_aufs no_zfs no_btrfs no_devmapper",
	"ctr":                     "no_aufs no_zfs no_btrfs no_devmapper",
	"containerd-shim-runc-v2": "no_grpc",
	"prometheus":              "remove_all_sd",
	"promtool":                "remove_all_sd",
	"runc":                    "seccomp urfave_cli_no_docs",
}

// ldflags returns the linker flags. They strip symbols and set the version where it matters: kube-apiserver would
// otherwise report v0.0.0 and disable features, and kind reads containerd's version.
func ldflags(t tools.Tool) string {
	flags := "-s -w"
	switch t.Module {
	case "pins/containerd":
		return flags + " -X github.com/containerd/containerd/v2/version.Version=" + t.Version
	case "pins/crictl":
		return flags + " -X sigs.k8s.io/cri-tools/pkg/version.Version=" + t.Version
	case "pins/kube", "pins/kube/1.34":
	default:
		return flags
	}
	const at = "k8s.io/component-base/version."
	part := strings.Split(strings.TrimPrefix(t.Version, "v"), ".")
	for _, kv := range [][2]string{
		{"gitVersion", t.Version},
		{"gitMajor", part[0]},
		{"gitMinor", part[1]},
		{"gitTreeState", "clean"},
		{"gitCommit", strings.Repeat("0", 40)},
		{"buildDate", "2026-01-01T00:00:00Z"},
	} {
		flags += " -X " + at + kv[0] + "=" + kv[1]
	}
	return flags
}

// tail returns the last lines of a log.
func tail(log string) string {
	const lines = 30
	all := strings.Split(strings.TrimSpace(log), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
