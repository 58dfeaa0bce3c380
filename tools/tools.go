// Package tools lists the programs that building and testing Fingerpost need besides the Go toolchain, with their
// versions and their paths in the cache. The program tools/bring installs them there.
//
// The version of a Go program is pinned by the go.mod and go.sum of its own module below tools/pins, so that
// Fingerpost's module does not depend on it. Programs of other languages are pinned by the lock files of
// those languages, and Python's wheels by a requirements.txt with checksums.
//
// The larger tools use the main module's version of gRPC and the API server's version of client-go, so that they share
// their compiled packages.
package tools

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// DirEnv is the environment variable that replaces the cache directory.
const DirEnv = "FINGERPOST_TOOLS"

// EnvoyEnv is the environment variable with the path of an Envoy binary to use instead of the pinned one. Its
// checksum is not checked.
const EnvoyEnv = "ENVOY"

// FingerpostEnv is the environment variable with the path of a fingerpost binary for tests, which otherwise build one.
const FingerpostEnv = "TEST_FINGERPOST"

// CompilerEnv returns environment variables that make large Go builds faster by collecting garbage less often. They do
// not change the result or its key in the build cache.
func CompilerEnv() []string { return []string{"GOGC=400", "GOMEMLIMIT=2GiB"} }

// ErrUnknown indicates that there is no pinned tool with a name.
var ErrUnknown = errors.New("unknown tool")

// Group is the purpose of a tool.
type Group string

// The groups of tools.
const (
	Test    Group = "test"     // run by make test
	TestAll Group = "test-all" // run only by make test-all
	Lint    Group = "lint"     // read the source
	Cluster Group = "cluster"  // run by cluster tests only
	Node    Group = "node"     // in the node image of cluster tests, besides etcd and Kubernetes
	// Generate is what go generate copies into the repository.
	Generate Group = "generate"
)

// kubernetes is the Kubernetes binaries that only cluster tests need. They install one version of them, by name.
const kubernetes Group = "kubernetes"

// Tool is a pinned program.
type Tool struct {
	Name    string
	Version string
	Group   Group
	// Module is the directory below tools/ whose go.mod pins the program.
	Module string
	// Package is the Go main package. It is "." for the module itself, and empty for a program that is not
	// written in Go.
	Package string
}

// KubeProxyEndpoints is the program of tools/pins/kube/endpoints, which prints the endpoints that kube-proxy chooses.
const KubeProxyEndpoints = "kube-proxy-endpoints"

// The programs that the pods of the Gateway API's conformance tests for meshes run.
const (
	EchoClient = "echo-client"
	EchoServer = "echo-server"
)

// The supported Envoy minor versions before that of the tool "envoy".
const (
	Envoy137 = "envoy-1.37"
	Envoy138 = "envoy-1.38"
	Envoy139 = "envoy-1.39"
)

// Tools without a Package; the comment says what their [Path] is.
const (
	GrpcJS      = "grpc-js"       // a directory with node_modules
	GrpcJSXDS   = "grpc-js-xds"   // the same
	GrpcJava    = "grpc-java"     // a directory of jars
	GrpcJavaXDS = "grpc-java-xds" // the same
	Tonic       = "tonic"         // a program
	Grpcio      = "grpcio"        // a Python interpreter that has grpcio
	OpenAPI     = "openapi"       // a directory with the schemas of Kubernetes, such as 1.37.json
	Dagre       = "dagre"         // a directory with node_modules
	Servers     = "servers"       // a root directory with Debian's PostgreSQL, Redis, nginx and image registry, and clients
)

const (
	kubeVersion   = "v1.37.4" // also in openapi/modules.sum
	etcdVersion   = "v3.7.5"
	envoyVersion  = "1.40.2"
	lintVersion   = "v2.16.0"
	echoVersion   = "v0.2.0"
	istioVersion  = "v0.0.0-20261107013529-19cc19624069" // of the module; it has no releases
	curlVersion   = "v1.9.4"
	grpcioVersion = "1.86.1"
	jsVersion     = "1.14.7"
	jsXDSVersion  = "1.14.1"
	javaVersion   = "1.86.0"
	tonicVersion  = "0.14.12+2" // of the library, and a number for main.rs
	promVersion   = "v0.316.0"  // of the module; the release is v3.16.0
	otelVersion   = "v1.86.0"   // of gRPC

	deadcodeVersion   = "v0.54.0"
	actionlintVersion = "v1.7.12"
	ruffVersion       = "0.17.9"
	shellCheckVersion = "0.12.0.1"
	eslintVersion     = "10.17.0"
	typescriptVersion = "7.1.2"
	dagreVersion      = "3.1.5"

	// Before 1.36, pods are injected by the webhook instead of the admission policy.
	kube134Version = "v1.34.3"

	kindVersion       = "v0.34.0"
	containerdVersion = "v2.4.4"
	runcVersion       = "v1.6.1"
	cniVersion        = "v1.10.0"
	crictlVersion     = "v1.37.0"
	corednsVersion    = "v1.15.0"
	// The version in the pinned kubectl, so that tests read the same objects as kubectl apply -k applies.
	kustomizeVersion = "v5.8.1"
	helmVersion      = "v4.3.3"
	helm3Version     = "v3.19.0"
)

// EnvoySHA256 is the checksum of the Envoy binary in the pinned wheel, by GOARCH.
var EnvoySHA256 = map[string]string{
	"amd64": "1d64506e25c1844f146162ddb2ece7010fa4e784faddb40a079021491f1f03cc",
	"arm64": "b9d6d1e06dd5838a3506de9f4deebad3de9a2ce6cadb87cd76222ca286213baf",
}

var all = []Tool{
	{"etcd", etcdVersion, TestAll, "pins/etcd", "go.etcd.io/etcd/server/v3"},
	{"kube-apiserver", kubeVersion, TestAll, "pins/kube", "k8s.io/kubernetes/cmd/kube-apiserver"},
	{"kube-apiserver-1.34", kube134Version, TestAll, "pins/kube/1.34", "k8s.io/kubernetes/cmd/kube-apiserver"},
	{KubeProxyEndpoints, kubeVersion, TestAll, "pins/kube", "github.com/fingerpost/fingerpost/tools/kube/endpoints"},
	{"envoy", envoyVersion, Test, "pins/envoy", ""},
	{Envoy137, "1.37.0", TestAll, "pins/envoy/1.37", ""},
	{Envoy138, "1.38.3", TestAll, "pins/envoy/1.38", ""},
	{Envoy139, "1.39.3", TestAll, "pins/envoy/1.39", ""},
	{"kustomize", kustomizeVersion, TestAll, "pins/kustomize", "sigs.k8s.io/kustomize/kustomize/v5"},
	{"helm", helmVersion, TestAll, "pins/helm", "helm.sh/helm/v4/cmd/helm"},
	{"helm-sdk", helmVersion, TestAll, "pins/helm", "github.com/fingerpost/fingerpost/tools/helm/sdk"},
	{"helm3", helm3Version, TestAll, "pins/helm3", "helm.sh/helm/v3/cmd/helm"},
	{"echo-basic", echoVersion, TestAll, "pins/echo", "sigs.k8s.io/gateway-api-conformance-images/echo-basic"},
	{EchoClient, istioVersion, TestAll, "pins/echo-advanced", "istio.io/istio/pkg/test/echo/cmd/client"},
	{EchoServer, istioVersion, TestAll, "pins/echo-advanced", "istio.io/istio/pkg/test/echo/cmd/server"},
	{"grpcurl", curlVersion, TestAll, "pins/grpcurl", "github.com/fullstorydev/grpcurl/cmd/grpcurl"},
	{"prometheus", promVersion, TestAll, "pins/prometheus", "github.com/prometheus/prometheus/cmd/prometheus"},
	{"promtool", promVersion, TestAll, "pins/prometheus", "github.com/prometheus/prometheus/cmd/promtool"},
	{"grpc-otel", otelVersion, TestAll, "pins/grpc-otel", "."},
	{"deadcode", deadcodeVersion, TestAll, "pins/deadcode", "golang.org/x/tools/cmd/deadcode"},
	{OpenAPI, kubeVersion, TestAll, "pins/openapi", ""},
	{Grpcio, grpcioVersion, TestAll, "pins/grpcio", ""},
	{GrpcJS, jsVersion, TestAll, "pins/grpc-js", ""},
	{GrpcJSXDS, jsXDSVersion, TestAll, "pins/grpc-js-xds", ""},
	{GrpcJava, javaVersion, TestAll, "pins/grpc-java", ""},
	{GrpcJavaXDS, javaVersion, TestAll, "pins/grpc-java-xds", ""},
	// The oldest supported gRPC libraries; see internal/dataplane/grpclibrary.
	{"grpc-go-oldest", "v1.68.2", TestAll, "pins/grpc-go/oldest", "."},
	{"grpcio-oldest", "1.68.1", TestAll, "pins/grpcio/oldest", ""},
	{"grpc-js-xds-oldest", "1.13.0", TestAll, "pins/grpc-js-xds/oldest", ""},
	{"grpc-java-xds-oldest", "1.68.1", TestAll, "pins/grpc-java-xds/oldest", ""},
	{Tonic, tonicVersion, TestAll, "pins/tonic", ""},
	{Servers, "2", TestAll, "", ""}, // not pinned: Debian's current packages
	{"golangci-lint", lintVersion, Lint, "pins/lint", "github.com/golangci/golangci-lint/v2/cmd/golangci-lint"},
	{"actionlint", actionlintVersion, Lint, "pins/actionlint", "github.com/rhysd/actionlint/cmd/actionlint"},
	{"ruff", ruffVersion, Lint, "pins/ruff", ""},
	{"shellcheck", shellCheckVersion, Lint, "pins/shellcheck", ""},
	{"eslint", eslintVersion, Lint, "pins/eslint", ""},             // a directory with node_modules
	{"typescript", typescriptVersion, Lint, "pins/typescript", ""}, // the same
	{Dagre, dagreVersion, Generate, "pins/dagre", ""},
	{"kubectl", kubeVersion, TestAll, "pins/kube", "k8s.io/kubernetes/cmd/kubectl"},
	{"kind", kindVersion, Cluster, "pins/kind", "sigs.k8s.io/kind"},
	{"kube-controller-manager", kubeVersion, kubernetes, "pins/kube", "k8s.io/kubernetes/cmd/kube-controller-manager"},
	{"kube-scheduler", kubeVersion, kubernetes, "pins/kube", "k8s.io/kubernetes/cmd/kube-scheduler"},
	{"kube-proxy", kubeVersion, kubernetes, "pins/kube", "k8s.io/kubernetes/cmd/kube-proxy"},
	{"kubelet", kubeVersion, kubernetes, "pins/kube", "k8s.io/kubernetes/cmd/kubelet"},
	{"kubeadm", kubeVersion, kubernetes, "pins/kube", "k8s.io/kubernetes/cmd/kubeadm"},
	{"kubectl-1.34", kube134Version, kubernetes, "pins/kube/1.34", "k8s.io/kubernetes/cmd/kubectl"},
	{"kube-controller-manager-1.34", kube134Version, kubernetes, "pins/kube/1.34", "k8s.io/kubernetes/cmd/kube-controller-manager"},
	{"kube-scheduler-1.34", kube134Version, kubernetes, "pins/kube/1.34", "k8s.io/kubernetes/cmd/kube-scheduler"},
	{"kube-proxy-1.34", kube134Version, kubernetes, "pins/kube/1.34", "k8s.io/kubernetes/cmd/kube-proxy"},
	{"kubelet-1.34", kube134Version, kubernetes, "pins/kube/1.34", "k8s.io/kubernetes/cmd/kubelet"},
	{"kubeadm-1.34", kube134Version, kubernetes, "pins/kube/1.34", "k8s.io/kubernetes/cmd/kubeadm"},
	{"containerd", containerdVersion, Node, "pins/containerd", "github.com/containerd/containerd/v2/cmd/containerd"},
	{"ctr", containerdVersion, Node, "pins/containerd", "github.com/containerd/containerd/v2/cmd/ctr"},
	{"containerd-shim-runc-v2", containerdVersion, Node, "pins/containerd", "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2"},
	{"runc", runcVersion, Node, "pins/runc", "github.com/opencontainers/runc"},
	{"host-local", cniVersion, Node, "pins/cni", "github.com/containernetworking/plugins/plugins/ipam/host-local"},
	{"loopback", cniVersion, Node, "pins/cni", "github.com/containernetworking/plugins/plugins/main/loopback"},
	{"ptp", cniVersion, Node, "pins/cni", "github.com/containernetworking/plugins/plugins/main/ptp"},
	{"portmap", cniVersion, Node, "pins/cni", "github.com/containernetworking/plugins/plugins/meta/portmap"},
	{"crictl", crictlVersion, Node, "pins/crictl", "sigs.k8s.io/cri-tools/cmd/crictl"},
	{"coredns", corednsVersion, Node, "pins/coredns", "."},
}

// All returns every pinned tool, in the order in which they are installed.
func All() []Tool { return slices.Clone(all) }

// Find returns the tool with the given name, or ErrUnknown.
func Find(name string) (Tool, error) {
	i := slices.IndexFunc(all, func(t Tool) bool { return t.Name == name })
	if i < 0 {
		return Tool{}, fmt.Errorf("%w: %q", ErrUnknown, name)
	}
	return all[i], nil
}

// Dir returns the directory of the tools: $FINGERPOST_TOOLS, else
// $XDG_CACHE_HOME/fingerpost, else ~/.cache/fingerpost. It need not exist.
func Dir() (string, error) {
	if dir := os.Getenv(DirEnv); dir != "" {
		return filepath.Abs(dir)
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("no place for tools, set %s: %w", DirEnv, err)
	}
	return filepath.Join(cache, "fingerpost"), nil
}

// Path returns the path of a tool, which need not be installed: <Dir>/<name>-<version>/<name>. For grpcio it is
// bin/python3 below that, and for Envoy it is $ENVOY if that is set.
func Path(name string) (string, error) {
	t, err := Find(name)
	if err != nil {
		return "", err
	}
	if p := os.Getenv(EnvoyEnv); name == "envoy" && p != "" {
		return filepath.Abs(p)
	}
	dir, err := Dir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, t.Name+"-"+t.Version, t.Name)
	if name == Grpcio || name == "grpcio-oldest" {
		return filepath.Join(path, "bin", "python3"), nil
	}
	return path, nil
}
