//go:build integration

package commands_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/xds"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/fingerpost/fingerpost/daemonset/preflight"
	"github.com/fingerpost/fingerpost/internal/testing/podtest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// injectPod returns a pod of namespace prod after fingerpost inject.
func injectPod(t *testing.T, name string, args ...string) *corev1.Pod {
	t.Helper()
	file := filepath.Join(t.TempDir(), "pod.yaml")
	manifest := "apiVersion: v1\nkind: Pod\nmetadata: {name: " + name + ", namespace: prod}\nspec: {containers: [{name: app, image: app}]}\n"
	if err := os.WriteFile(file, []byte(manifest), 0o644); err != nil {
		t.Fatal(err)
	}
	out, errs, code := testbed.RunCommand(t, append([]string{"inject", "-f", file}, args...)...)
	if code != 0 {
		t.Fatalf("fingerpost inject: exit %d, %s", code, errs)
	}
	p := &corev1.Pod{}
	if err := yaml.UnmarshalStrict([]byte(out), p); err != nil {
		t.Fatal(err)
	}
	return p
}

// variableReference matches $(NAME) in an argument or in the value of a variable. $$ is an
// escaped $.
var variableReference = regexp.MustCompile(`\$\$|\$\(([A-Za-z_][A-Za-z0-9_]*)\)`)

// expandContainer returns the arguments and the environment with which a kubelet starts the
// container, for a pod with this address.
func expandContainer(t *testing.T, pod *corev1.Pod, c *corev1.Container, address string) (args, env []string) {
	t.Helper()
	values := map[string]string{}
	expand := func(s string) string {
		return variableReference.ReplaceAllStringFunc(s, func(ref string) string {
			if ref == "$$" {
				return "$"
			}
			if v, ok := values[ref[2:len(ref)-1]]; ok {
				return v
			}
			return ref
		})
	}
	for _, e := range c.Env {
		if e.ValueFrom == nil {
			values[e.Name] = expand(e.Value)
		} else {
			v, ok := map[string]string{
				"metadata.name": pod.Name, "metadata.namespace": pod.Namespace, "status.podIP": address,
			}[e.ValueFrom.FieldRef.FieldPath]
			if !ok {
				t.Fatalf("variable %s is of %v", e.Name, e.ValueFrom)
			}
			values[e.Name] = v
		}
		env = append(env, e.Name+"="+values[e.Name])
	}
	for _, a := range c.Args {
		args = append(args, expand(a))
	}
	return args, env
}

// containerCommand returns a command that runs with the mounts of the container: it sees the
// directory of the node's sockets read-only at the mount path.
func containerCommand(s *testbed.Node, t *testing.T, c *corev1.Container, args ...string) *exec.Cmd {
	t.Helper()
	if len(c.VolumeMounts) != 1 || !c.VolumeMounts[0].ReadOnly {
		t.Fatalf("mounts %+v", c.VolumeMounts)
	}
	const script = `set -e
mount -t tmpfs none /run
mkdir -p "$2"
mount --bind "$1" "$2"
mount -o remount,bind,ro "$2"
shift 2
exec "$@"`
	cmd := exec.Command("sh", append([]string{"-c", script, "sh", filepath.Dir(s.ADSSocket), c.VolumeMounts[0].MountPath}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	if os.Geteuid() != 0 {
		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}}
	}
	return cmd
}

// An injected sidecar may start before the agent. Its startup probe fails with a readable
// reason, and succeeds once the agent runs, without a restart of the sidecar. See cilium#38997
// and istio#38034.
func TestInjectedSidecarWaitsForTheAgentAndSaysSo(t *testing.T) {
	w, s := testbed.NewShop(t), testbed.NewNode(t)
	pod := injectPod(t, "web")
	c := &pod.Spec.InitContainers[0]
	// The address differs between test processes that run at the same time.
	pid := os.Getpid()
	address := fmt.Sprintf("127.%d.%d.77", 100+pid>>8%100, pid%256)
	args, env := expandContainer(t, pod, c, address)
	envoy := harness.Tool(t, "envoy")
	if out, err := exec.Command(envoy, append([]string{"--mode", "validate"}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("Envoy refuses the arguments: %v\n%s", err, out)
	}

	if err := os.MkdirAll(filepath.Dir(s.ADSSocket), 0o755); err != nil { // DirectoryOrCreate
		t.Fatal(err)
	}
	cmd := containerCommand(s, t, c, append([]string{envoy}, args...)...)
	log := &testbed.Output{}
	cmd.Stdout, cmd.Stderr = log, log
	cmd.Env = append(env, "PATH="+os.Getenv("PATH"))
	sidecar := rig.LaunchForTest(t, "Envoy", cmd, nil)

	get := func(c http.Client, url string) error {
		resp, err := c.Get(url)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", url, resp.Status)
		}
		return nil
	}
	client := func(network, address string) http.Client {
		return http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				var d net.Dialer
				return d.DialContext(ctx, network, address)
			}}}
	}
	admin := client("unix", "@fingerpost-envoy")
	waitWhileEnvoyRuns := func(f func() error) {
		t.Helper()
		rig.Eventually(t, testbed.Timeout, func() error {
			select {
			case <-sidecar.Done:
				t.Fatalf("Envoy ended: %v", sidecar.Err)
			default:
			}
			return f()
		})
	}
	waitWhileEnvoyRuns(func() error { return get(admin, "http://admin/server_info") })
	probe := func() error {
		p := c.StartupProbe.HTTPGet
		return get(client("tcp", net.JoinHostPort(address, p.Port.String())), "http://"+net.JoinHostPort(address, p.Port.String())+p.Path)
	}
	waitConnectFailures := func(want int) {
		t.Helper()
		waitWhileEnvoyRuns(func() error {
			resp, err := admin.Get("http://admin/stats?filter=cluster.fingerpost.upstream_cx_connect_fail$")
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			var n int
			if _, err := fmt.Fscanf(resp.Body, "cluster.fingerpost.upstream_cx_connect_fail: %d", &n); err != nil || n < want {
				return fmt.Errorf("Envoy tried %d times to reach the agent (%v)", n, err)
			}
			return nil
		})
	}
	waitConnectFailures(3)
	err := probe()
	if err == nil || !strings.Contains(err.Error(), "waits-for-the-fingerpost-agent-of-this-node") || !strings.Contains(err.Error(), "connection refused") {
		t.Errorf("without an agent the probe says %v", err)
	}
	t.Logf("kubectl describe would say: Startup probe failed: %v", err)

	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	waitWhileEnvoyRuns(probe)
	conn := testbed.Dial(t, fmt.Sprintf("passthrough:127.0.0.1:%d", s.EgressPort))
	// The kubelet starts the application after the probe, so its first call must succeed.
	if _, err := testbed.Call(t, conn, "shop.v1.Stock"); err != nil {
		t.Errorf("the first call: %v", err)
	}
	testbed.WaitAnsweredBy(t, conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
	a.WaitAccepted("prod/web", "cds", "eds", "lds", "rds")

	// The new agent creates another socket file in the same directory.
	a.Stop()
	if err := probe(); err != nil {
		t.Errorf("a working sidecar is not ready without its agent: %v", err)
	}
	a = s.StartAgent(t, "--source", w.Source()).WaitReady()
	a.WaitAccepted("prod/web") // the sidecar has all resources, so the agent sends none
	testbed.WaitAnsweredBy(t, conn, "shop.v1.Cart", "cart-1-a", "cart-1-b")
	waitWhileEnvoyRuns(func() error { return nil })
}

func TestInjectedGRPCProgramCallsServicesWithoutASidecar(t *testing.T) {
	w, s := testbed.NewShop(t), testbed.NewNode(t)
	a := s.StartAgent(t, "--source", w.Source()).WaitReady()
	pod := injectPod(t, "program", "--mode", "grpc")
	_, env := expandContainer(t, pod, &pod.Spec.Containers[0], "127.0.0.1")
	config, ok := strings.CutPrefix(env[len(env)-1], "GRPC_XDS_BOOTSTRAP_CONFIG=")
	if !ok || strings.Contains(config, "$(") {
		t.Fatalf("the last variable is %s", env[len(env)-1])
	}
	// This process does not have the mount of the container.
	mounted := strings.ReplaceAll(config, pod.Spec.Containers[0].VolumeMounts[0].MountPath+"/ads.sock", s.ADSSocket)
	if mounted == config {
		t.Fatalf("the bootstrap does not use the mounted socket: %s", config)
	}
	resolver, err := xds.NewXDSResolverWithConfigForTesting([]byte(mounted))
	if err != nil {
		t.Fatal(err)
	}
	testbed.WaitAnsweredBy(t, testbed.Dial(t, "xds:///shop.v1.Cart", grpc.WithResolvers(resolver)), "shop.v1.Cart", "cart-1-a", "cart-1-b")
	a.WaitAccepted("prod/program", "cds", "eds", "lds")
}

func TestInjectReadsFilesAndStandardInput(t *testing.T) {
	manifest := "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\n---\napiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec: {containers: [{name: app, image: app}]}\n"
	file := filepath.Join(t.TempDir(), "m.yaml")
	if err := os.WriteFile(file, []byte(manifest), 0o644); err != nil {
		t.Fatal(err)
	}
	out, errs, code := testbed.RunCommand(t, "inject", "-f", file)
	if code != 0 || !strings.Contains(out, "fingerpost-envoy") || errs != "Pod p: injected, mode envoy\n" {
		t.Errorf("exit %d, %s\n%s", code, errs, out)
	}
	cmd := exec.Command(testbed.Program, "inject", "-f", "-")
	cmd.Stdin = strings.NewReader(out)
	again, err := cmd.Output()
	if err != nil || string(again) != out {
		t.Errorf("from standard input, a second time: %v\n%s", err, again)
	}
	// Environment variables set flags, as for every command.
	if out, _, code = testbed.RunCommandWith(t, []string{"FINGERPOST_MODE=grpc"}, "inject", "-f", file); code != 0 || !strings.Contains(out, "GRPC_XDS_BOOTSTRAP_CONFIG") {
		t.Errorf("exit %d\n%s", code, out)
	}
	if out, _, code = testbed.RunCommand(t, "inject", "--policies", "--envoy-image", "mine:1"); code != 0 || !strings.Contains(out, "mine:1") || !strings.Contains(out, "kind: ValidatingAdmissionPolicyBinding") {
		t.Errorf("exit %d\n%.500s", code, out)
	}
}

func TestFailedInjectPrintsOnlyTheReason(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return path
	}
	pod := "apiVersion: v1\nkind: Pod\nmetadata: {name: %s}\nspec: {hostNetwork: %v, containers: [{name: app, image: app}]}\n"
	second := file("second", fmt.Sprintf(pod, "a", false)+"---\n"+fmt.Sprintf(pod, "b", true))
	testbed.CheckRefused(t, 1, second+": document 2 (line 6), Pod b: the pod uses hostNetwork", nil, "inject", "-f", second)
	testbed.CheckRefused(t, 1, "document 1 (line 1): failed to parse", nil, "inject", "-f", file("broken", "a: [\nb: c\n"))
	testbed.CheckRefused(t, 1, "input is empty", nil, "inject", "-f", file("empty", "\n"))
	testbed.CheckRefused(t, 1, "no such file", nil, "inject", "-f", filepath.Join(dir, "none"))
	testbed.CheckRefused(t, 2, "--filename is required", nil, "inject")
	testbed.CheckRefused(t, 2, `--mode "x"`, nil, "inject", "-f", second, "--mode", "x")
	testbed.CheckRefused(t, 2, "is reserved for the sidecar's startup probe", nil, "inject", "--policies", "--egress-port", "15002")
	testbed.CheckRefused(t, 2, "--policies and --filename are mutually exclusive", nil, "inject", "--policies", "-f", second)
}

func TestCheckWithoutAClusterChecksTheNode(t *testing.T) {
	none := []string{"KUBECONFIG=" + filepath.Join(t.TempDir(), "none"), "HOME=" + t.TempDir()}
	out, errs, code := testbed.RunCommandWith(t, none, "check", "-o", "json")
	var r preflight.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil || code != 3 || !strings.Contains(errs, "incomplete") {
		t.Fatalf("exit %d, %v, %s\n%s", code, err, errs, out)
	}
	last := r.Findings[len(r.Findings)-1]
	if r.Cluster != "" || last.About != "cluster" || last.State != preflight.Unknown || !strings.Contains(last.Means, "only the local machine") {
		t.Errorf("%+v", r)
	}
	out, _, code = testbed.RunCommandWith(t, none, "check", "--local", "-o", "wide")
	if code != 0 || !strings.Contains(out, "node: kernel") || strings.Contains(out, "cluster ") {
		t.Errorf("exit %d\n%s", code, out)
	}
	testbed.CheckRefused(t, 3, "kubeconfig", nil, "check", "--kubeconfig", filepath.Join(t.TempDir(), "none"))
	away := filepath.Join(t.TempDir(), "away")
	config := fmt.Sprintf("{apiVersion: v1, kind: Config, current-context: x, contexts: [{name: x, context: {cluster: x}}], clusters: [{name: x, cluster: {server: 'https://127.0.0.1:%d'}}]}", harness.FreePort(t))
	if err := os.WriteFile(away, []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	testbed.CheckRefused(t, 3, "connection refused; use --local to check only this machine", []string{"KUBECONFIG=" + away}, "check")
	testbed.CheckRefused(t, 2, "--output", nil, "check", "-o", "xml")
}

func TestCommandsNameWhatIsWrongWithTheKubeconfig(t *testing.T) {
	const context = "contexts: [{name: x, context: {cluster: x}}]\n"
	for name, tc := range map[string]struct {
		content, want string
		isAbsent      bool // check then examines only this machine
	}{
		"empty":           {want: "does not exist or names no cluster", isAbsent: true},
		"malformed":       {content: "clusters: [", want: "did not find expected node content"},
		"unknown context": {content: context + "current-context: gone", want: "context was not found for specified context: gone"},
		"missing CA file": {
			content: context + "current-context: x\nclusters: [{name: x, cluster: {server: 'https://127.0.0.1:1', certificate-authority: gone}}]",
			want:    "unable to read certificate-authority",
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "config")
			if err := os.WriteFile(path, []byte(tc.content), 0o644); err != nil {
				t.Fatal(err)
			}
			env := []string{"KUBECONFIG=" + path, "HOME=" + t.TempDir()}
			testbed.CheckRefused(t, 1, tc.want, env, "top", "--agents-namespace", "fingerpost")
			testbed.CheckRefused(t, 1, tc.want, env, "uninstall", "cluster", "--dry-run")
			if !tc.isAbsent {
				testbed.CheckRefused(t, 3, tc.want, env, "check")
			}
		})
	}
}

func TestCheckExits1WhenTheClusterForbidsInjectedPods(t *testing.T) {
	s := harness.SharedAPIServer(t)
	ns := s.Namespace(t)
	asks := podtest.New(ns, "asks", podtest.Label("fingerpost.dev/inject", "envoy"), podtest.Container("app"))
	_, err := s.Client.CoreV1().Pods(ns).Create(t.Context(), asks, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if out, errs, code := testbed.RunCommand(t, "check", "--kubeconfig", s.Kubeconfig, "-o", "wide"); code != 0 || !strings.Contains(out, "namespace "+ns) {
		t.Errorf("exit %d, %s\n%s", code, errs, out)
	}
	n, err := s.Client.CoreV1().Namespaces().Get(t.Context(), ns, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	n.Labels["pod-security.kubernetes.io/enforce"] = "baseline"
	if _, err := s.Client.CoreV1().Namespaces().Update(t.Context(), n, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	out, errs, code := testbed.RunCommand(t, "check", "--kubeconfig", s.Kubeconfig, "-o", "yaml")
	if code != 1 || !strings.Contains(out, "enforces Pod Security baseline") || !strings.Contains(errs, "unmet requirements: 1") {
		t.Errorf("exit %d, %s\n%s", code, errs, out)
	}
}
