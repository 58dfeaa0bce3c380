package mtlsfixture

import (
	"fmt"
	"math/rand/v2"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// The CPU requests of [Containers], in millicores.
const (
	AppRequest     = 1000
	SidecarRequest = 100
)

// Containers are the cgroups of a pod, as a kubelet with the cgroupfs driver creates them.
type Containers struct {
	*testbed.TLSPod
	Group, App, Proxy *rig.CPUGroup // Proxy is nil until the sidecar starts

	node    *testbed.TLSNode
	proxyID string
}

// StartPriority restarts the agent with sidecar priority, and returns the parent cgroup for pods.
func StartPriority(n *testbed.TLSNode) *rig.CPUGroup {
	kubepods := rig.NewKubepods(n.T, n.PodsCgroup())
	n.RestartAgent("--sidecar-priority")
	return kubepods
}

// NewContainers creates a pod with the cgroup of its application.
func NewContainers(n *testbed.TLSNode, kubepods *rig.CPUGroup, id, mode string) *Containers {
	c := &Containers{node: n, TLSPod: n.NewPod(id, mode, func(p *corev1.Pod) {
		p.Spec.InitContainers = []corev1.Container{{
			Name: wellknown.SidecarContainer, Image: "envoy", RestartPolicy: new(corev1.ContainerRestartPolicyAlways),
		}}
	})}
	// These settings are those of an injected sidecar.
	c.Envoy.Concurrency = 2
	c.Bootstrap.ReadyAddress = c.IP
	c.Bootstrap.ReadyPort = resources.DefaultRedirectPort
	c.Group = kubepods.Child("pod" + string(c.Pod.UID)).Request(AppRequest)
	c.App = c.Group.Child(newContainerID()).Request(AppRequest)
	app, err := rig.Start(n.T.TempDir(), "app", "sleep", "3600") // the agent ignores cgroups without processes
	if err != nil {
		n.T.Fatal(err)
	}
	n.T.Cleanup(func() { app.Stop() })
	c.App.Add(app.Pid())
	return c
}

// StartProxy starts the sidecar in a new cgroup. The agent cannot find that cgroup before [Containers.ReportProxy].
func (c *Containers) StartProxy() *Containers {
	c.proxyID = newContainerID()
	c.Group.Request(AppRequest + SidecarRequest)
	c.Proxy = c.Group.Child(c.proxyID).Request(SidecarRequest)
	c.Proxy.Add(c.StartSidecar().Sidecar.Pid())
	return c
}

// ReportProxy adds the sidecar's container to the pod's status.
func (c *Containers) ReportProxy() *Containers {
	c.Pod = c.node.API.SetStatus(c.node.T, c.Pod.Namespace, c.Pod.Name, func(s *corev1.PodStatus) {
		s.InitContainerStatuses = []corev1.ContainerStatus{{
			Name: wellknown.SidecarContainer, ContainerID: "containerd://" + c.proxyID,
			State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
		}}
	})
	return c
}

// WaitPrioritized waits until the sidecar has three times the application's weight.
func (c *Containers) WaitPrioritized() *Containers {
	c.node.T.Helper()
	rig.Until(c.node.T, testbed.Timeout, "the sidecar's weight is raised", func() bool {
		return c.Proxy.Weight() == 3*c.App.Weight()
	})
	return c
}

func newContainerID() string { return fmt.Sprintf("%064x", rand.Uint64()) }
