package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/fingerpost/fingerpost/tools"
)

// condaPackage is conda-forge's build of a tool's pinned version for linux/amd64.
type condaPackage struct {
	spec   string // name=version=build
	binary string // must need no shared library except the system's libc
	sha256 string // of the binary
}

// condaPackages are keyed by tool. conda-forge lacks the pinned etcd, Helm 4, Prometheus, golangci-lint,
// grpcurl and newest Kubernetes.
var condaPackages = map[string]condaPackage{
	"actionlint": {
		spec:   "actionlint=1.7.12=h8bc977c_0",
		binary: "actionlint",
		sha256: "0aab8d3b74827d79766c1516a1d1d21b590565ee2a4f74ef902c7caec4daaeba",
	},
	"helm3": {
		spec:   "kubernetes-helm=3.19.0=h519d9b9_0",
		binary: "helm",
		sha256: "b39f2235d3b0d09db7252269044796d8d0400655b23808538688261e46671eb7",
	},
	"kube-apiserver-1.34": {
		spec:   "kubernetes-server=1.34.3=h6950dcc_0",
		binary: "kube-apiserver",
		sha256: "05062aeefc3ba1cd7cf8cbd5c8a69f03655f3b034c35a61f3e2fddc20993e5bb",
	},
	"kube-controller-manager-1.34": {
		spec:   "kubernetes-server=1.34.3=h6950dcc_0",
		binary: "kube-controller-manager",
		sha256: "ad5d27036dbfc02ba7b512ff7e3b924e38702a2366ca0dc2628de195ef8d77d9",
	},
	"kube-proxy-1.34": {
		spec:   "kubernetes-node=1.34.3=h6950dcc_0",
		binary: "kube-proxy",
		sha256: "0ce1b5dd2ecfbd9f83086f74545a3d4289d636254c23969f3ca88b5b7fe48558",
	},
	"kube-scheduler-1.34": {
		spec:   "kubernetes-server=1.34.3=h6950dcc_0",
		binary: "kube-scheduler",
		sha256: "2a1ceda5d5bb23ff2c63c7a0fbd955bb5d4efa7446a0bf7170fbd07db63d86fa",
	},
	"kubeadm-1.34": {
		spec:   "kubernetes-node=1.34.3=h6950dcc_0",
		binary: "kubeadm",
		sha256: "8a78431976f40cbd8740b20035632fd21f35184aec7257319a82ae218a1fb7ee",
	},
	"kubectl-1.34": {
		spec:   "kubernetes-client=1.34.3=h6950dcc_0",
		binary: "kubectl",
		sha256: "2b517868691cbf8eb1d628969c6233f8d82ea30397e9ccac92d5cf680e8ea83a",
	},
	"kubelet-1.34": {
		spec:   "kubernetes-node=1.34.3=h6950dcc_0",
		binary: "kubelet",
		sha256: "2ad870ad8534b0060053fae12b24bd7983ca093ab445e1f8effb52b5cf0690d7",
	},
	"kustomize": {
		spec:   "kustomize=5.8.1=ha8f183a_0",
		binary: "kustomize",
		sha256: "b594a1f1ea70447691e0d879a0e109efb79f1a1a088209cba31aed42db6ad7cf",
	},
}

// fetchPrebuilt installs a tool from conda-forge if possible, and reports whether it did.
func fetchPrebuilt(ctx context.Context, t tools.Tool, dst string) bool {
	p, ok := condaPackages[t.Name]
	if !ok || runtime.GOOS != "linux" || runtime.GOARCH != "amd64" {
		return false
	}
	err := programs("micromamba")(ctx)
	if err == nil {
		err = p.fetch(ctx, dst)
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "building %s from source, since conda-forge's binary is unavailable: %v\n", p.binary, err)
	}
	return err == nil
}

func (p condaPackage) fetch(ctx context.Context, dst string) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	if err := os.MkdirAll(filepath.Dir(dst), 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(filepath.Dir(dst), "conda-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	prefix := filepath.Join(dir, "env")
	err = command(ctx, ".", nil, "micromamba", "create", "--prefix", prefix, "--yes", "--quiet", "--no-deps",
		"--override-channels", "--channel", "conda-forge", p.spec)
	if err != nil {
		return err
	}
	binary, err := os.Open(filepath.Join(prefix, "bin", p.binary))
	if err != nil {
		return err
	}
	defer binary.Close()
	return writeExecutable(binary, p.sha256, dst)
}
