//go:build integration

package connectivity_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/test/harness"
)

// ownNamespaces selects the namespaces of fingerpost test.
const ownNamespaces = "app.kubernetes.io/managed-by=fingerpost-test"

// cluster simulates the scheduler, kubelets and controllers around an API server. Containers run as processes with
// their pod's command, environment, user and mounts, in a per-pod network namespace and cgroup. The agent reads the API
// server's state from a file. It runs on node n1; pods of n2 run on the same machine.
type cluster struct {
	*harness.APIServer
	*testbed.RedirectNode
	t      *testing.T
	agents string // the agents' namespace
	pods   map[types.UID]*runningPod
	// If pull is false, image pulls fail and no container starts. If mount is false, client volumes fail to mount, and
	// servers become ready without a process.
	pull, mount bool
}

// runningPod is a pod with its processes.
type runningPod struct {
	ip         string
	cgroup     string
	network    *harness.Network
	containers map[string]*process
}

// process is a started container.
type process struct {
	cmd     *exec.Cmd
	message string // path of the termination message
	log     bytes.Buffer
	ended   chan struct{}
}

func (p *process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// step reconciles the cluster once.
func (c *cluster) step() {
	c.t.Helper()
	namespaces, err := c.Client.CoreV1().Namespaces().List(c.t.Context(), metav1.ListOptions{LabelSelector: ownNamespaces})
	if err != nil {
		c.t.Fatal(err)
	}
	c.Pods, c.Objects = nil, nil
	for i := range namespaces.Items {
		ns := &namespaces.Items[i]
		pods, err := c.Client.CoreV1().Pods(ns.Name).List(c.t.Context(), metav1.ListOptions{})
		if err != nil {
			c.t.Fatal(err)
		}
		for i := range pods.Items {
			if p := &pods.Items[i]; ns.DeletionTimestamp != nil || p.DeletionTimestamp != nil {
				c.stop(c.pods[p.UID])
				c.Remove(c.t, p)
			} else {
				c.run(p)
			}
		}
		if ns.DeletionTimestamp != nil {
			_ = c.Client.CoreV1().Services(ns.Name).Delete(c.t.Context(), "server", metav1.DeleteOptions{}) // it may not exist
			ns.Spec.Finalizers = nil
			if _, err := c.Client.CoreV1().Namespaces().Finalize(c.t.Context(), ns, metav1.UpdateOptions{}); err != nil {
				c.t.Fatal(err)
			}
			continue
		}
		c.writeServices(ns.Name)
	}
	c.Write()
}

// run advances a pod by one step, and adds it to the agent's file.
func (c *cluster) run(p *corev1.Pod) {
	if p.Spec.NodeName == "" {
		node := "n1"
		if p.Name == "server-2" {
			node = "n2"
		}
		if err := c.Client.CoreV1().Pods(p.Namespace).Bind(c.t.Context(), &corev1.Binding{
			ObjectMeta: metav1.ObjectMeta{Name: p.Name}, Target: corev1.ObjectReference{Kind: "Node", Name: node},
		}, metav1.CreateOptions{}); err != nil && !apierrors.IsForbidden(err) { // the namespace may be terminating
			c.t.Fatal(err)
		}
		return
	}
	if !c.pull {
		c.SetStatus(c.t, p.Namespace, p.Name, func(s *corev1.PodStatus) {
			s.ContainerStatuses = []corev1.ContainerStatus{{Name: "test", State: corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "ImagePullBackOff", Message: "no registry"}}}}
		})
		return
	}
	if !c.mount {
		c.failToMount(p)
		return
	}
	r := c.pods[p.UID]
	if r == nil {
		r = c.newPod()
		c.pods[p.UID] = r
		p = c.SetReady(c.t, p, false, r.ip)
	}
	p.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}
	c.Pods = append(c.Pods, p)
	for i := range p.Spec.InitContainers {
		if !c.hasStarted(r, p, &p.Spec.InitContainers[i]) {
			return
		}
	}
	main := r.containers["test"]
	switch {
	case main == nil:
		r.containers["test"] = c.start(r, p, &p.Spec.Containers[0])
	case main.hasEnded() && !slices.ContainsFunc(p.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool { return s.State.Terminated != nil }):
		text, err := os.ReadFile(main.message)
		if err != nil {
			c.t.Fatal(err)
		}
		c.t.Logf("%s/%s ended: %v\n%s%s", p.Namespace, p.Name, main.cmd.ProcessState, main.log.String(), text)
		c.SetStatus(c.t, p.Namespace, p.Name, func(s *corev1.PodStatus) {
			s.ContainerStatuses = []corev1.ContainerStatus{{Name: "test", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{
				ExitCode: int32(main.cmd.ProcessState.ExitCode()), Message: string(text),
			}}}}
		})
	case p.Spec.Containers[0].ReadinessProbe != nil && !isReady(p) && c.answers(r, echoPort, ""):
		c.SetReady(c.t, p, true)
	}
}

// failToMount makes a client wait for a volume, as a kubelet would.
func (c *cluster) failToMount(p *corev1.Pod) {
	if p.Spec.Containers[0].ReadinessProbe != nil {
		c.SetReady(c.t, p, true, "10.77.8.1")
		return
	}
	_, err := c.Client.CoreV1().Events(p.Namespace).Create(c.t.Context(), &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Name: "mount-" + p.Name, Namespace: p.Namespace},
		InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID},
		Type:           corev1.EventTypeWarning, Reason: "FailedMount", Message: `configmap "fingerpost-ca" not found`, LastTimestamp: metav1.Now(),
	}, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) && !apierrors.IsForbidden(err) {
		c.t.Fatal(err)
	}
}

func isReady(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Status.Conditions, func(k corev1.PodCondition) bool { return k.Type == corev1.PodReady && k.Status == corev1.ConditionTrue })
}

// newPod creates a pod's network namespace and cgroup.
func (c *cluster) newPod() *runningPod {
	n := len(c.pods) + 1
	r := &runningPod{ip: fmt.Sprintf("10.77.8.%d", n), cgroup: filepath.Join(c.PodsCgroup, fmt.Sprint("pod", n)), network: harness.NewNetwork(c.t), containers: map[string]*process{}}
	c.Network.Wire(c.t, fmt.Sprint("pod", n), r.network, r.ip)
	r.network.Default(c.t, "169.254.1.1")
	if err := os.Mkdir(r.cgroup, 0o755); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		c.stop(r)
		if err := os.Remove(r.cgroup); err != nil {
			c.t.Error(err)
		}
	})
	return r
}

// hasStarted starts a sidecar, and reports whether its startup probe succeeds.
func (c *cluster) hasStarted(r *runningPod, p *corev1.Pod, container *corev1.Container) bool {
	sidecar := r.containers[container.Name]
	if sidecar == nil {
		r.containers[container.Name] = c.start(r, p, container)
		return false
	}
	if sidecar.hasEnded() {
		c.t.Fatalf("container %s of %s ended: %v\n%s", container.Name, p.Name, sidecar.cmd.ProcessState, sidecar.log.String())
	}
	probe := container.StartupProbe.HTTPGet
	return c.answers(r, probe.Port.IntValue(), probe.Path)
}

// answers reports whether a pod's port is reachable from the node. If path is set, it also sends an HTTP request.
func (c *cluster) answers(r *runningPod, port int, path string) bool {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return c.Network.Dial(ctx, "tcp", address)
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), testbed.Timeout)
	defer cancel()
	address := net.JoinHostPort(r.ip, fmt.Sprint(port))
	if path == "" {
		conn, err := dial(ctx, "tcp", address)
		if err == nil {
			conn.Close()
		}
		return err == nil
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
	if err != nil {
		c.t.Fatal(err)
	}
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial}}).Do(req)
	if err != nil {
		return false
	}
	resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// containerScript sets up a container's mounts, switches to its user and runs its command. It mounts the binary first,
// so that any user can run it.
const containerScript = `set -e
mount --make-rprivate /
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/fingerpost /run/dev
mount --bind "$2" /run/fingerpost
mount --bind "$3" /etc/hosts
for device in null zero random urandom; do touch /run/dev/$device; mount --bind /dev/$device /run/dev/$device; done
touch /run/program /run/dev/termination-log
mount --bind "$1" /run/program
mount --bind "$4" /run/dev/termination-log
mount --rbind /run/dev /dev
user=$5
shift 5
exec setpriv --reuid "$user" --regid "$user" --clear-groups /run/program "$@"`

// start runs a container.
func (c *cluster) start(r *runningPod, p *corev1.Pod, container *corev1.Container) *process {
	c.t.Helper()
	program := testbed.Program
	if len(container.Command) > 0 && strings.HasSuffix(container.Command[0], "/envoy") {
		program = harness.Tool(c.t, "envoy")
	}
	user := p.Spec.SecurityContext.RunAsUser
	if s := container.SecurityContext; s != nil && s.RunAsUser != nil {
		user = s.RunAsUser
	}
	dir := c.t.TempDir()
	hosts, message := filepath.Join(dir, "hosts"), filepath.Join(dir, "message")
	if err := errors.Join(os.WriteFile(hosts, []byte(c.hosts()), 0o644), os.WriteFile(message, nil, 0o644), os.Chmod(message, 0o666)); err != nil {
		c.t.Fatal(err)
	}
	env := []string{"PATH=/usr/bin:/bin"}
	var references []string
	for _, e := range container.Env {
		value := strings.NewReplacer(references...).Replace(e.Value)
		if e.ValueFrom != nil {
			value = map[string]string{
				"metadata.name": p.Name, "metadata.namespace": p.Namespace, "status.podIP": r.ip, "status.hostIP": "169.254.1.1", "spec.nodeName": p.Spec.NodeName,
			}[e.ValueFrom.FieldRef.FieldPath]
		}
		env, references = append(env, e.Name+"="+value), append(references, "$("+e.Name+")", value)
	}
	args := []string{"-c", containerScript, "sh", program, filepath.Dir(c.ADSSocket), hosts, message, fmt.Sprint(*user)}
	for _, a := range container.Args {
		args = append(args, strings.NewReplacer(references...).Replace(a))
	}
	cgroup, err := os.Open(r.cgroup)
	if err != nil {
		c.t.Fatal(err)
	}
	defer cgroup.Close()
	proc := &process{cmd: exec.Command("sh", args...), message: message, ended: make(chan struct{})}
	proc.cmd.Env, proc.cmd.Stdout, proc.cmd.Stderr = env, &proc.log, &proc.log
	proc.cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNS, UseCgroupFD: true, CgroupFD: int(cgroup.Fd())}
	if err := r.network.Start(proc.cmd); err != nil {
		c.t.Fatal(err)
	}
	go func() { _ = proc.cmd.Wait(); close(proc.ended) }()
	return proc
}

// stop terminates a pod's containers.
func (c *cluster) stop(r *runningPod) {
	if r == nil {
		return
	}
	for _, p := range r.containers {
		_ = p.cmd.Process.Kill()
		<-p.ended
	}
}

// hosts returns a hosts file that stands in for the cluster DNS.
func (c *cluster) hosts() string {
	text := "127.0.0.1 localhost\n"
	services, err := c.Client.CoreV1().Services("").List(c.t.Context(), metav1.ListOptions{})
	if err != nil {
		c.t.Fatal(err)
	}
	for _, s := range services.Items {
		text += fmt.Sprintf("%s %s.%s\n", s.Spec.ClusterIP, s.Name, s.Namespace)
	}
	return text
}

// writeServices adds the Services of a namespace to the agent's file, with the EndpointSlices that their controller
// would make.
func (c *cluster) writeServices(namespace string) {
	services, err := c.Client.CoreV1().Services(namespace).List(c.t.Context(), metav1.ListOptions{})
	if err != nil {
		c.t.Fatal(err)
	}
	for i := range services.Items {
		s := &services.Items[i]
		s.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Service"}
		slice := &discoveryv1.EndpointSlice{
			TypeMeta:    metav1.TypeMeta{APIVersion: "discovery.k8s.io/v1", Kind: "EndpointSlice"},
			ObjectMeta:  metav1.ObjectMeta{Name: s.Name, Namespace: namespace, Labels: map[string]string{discoveryv1.LabelServiceName: s.Name}},
			AddressType: discoveryv1.AddressTypeIPv4,
			Ports:       []discoveryv1.EndpointPort{{Name: new("grpc"), Port: new(int32(echoPort)), Protocol: new(corev1.ProtocolTCP)}},
		}
		for _, p := range c.Pods {
			if p.Namespace == namespace && p.Labels["app.kubernetes.io/name"] == s.Spec.Selector["app.kubernetes.io/name"] {
				slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
					Addresses: []string{p.Status.PodIP}, NodeName: &p.Spec.NodeName, Conditions: discoveryv1.EndpointConditions{Ready: new(isReady(p)), Serving: new(isReady(p))},
					TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: namespace, Name: p.Name, UID: p.UID},
				})
			}
		}
		c.Objects = append(c.Objects, s, slice)
	}
}
