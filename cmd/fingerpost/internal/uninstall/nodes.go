package uninstall

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/startuptaint"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

var nodeKind = kind{Kind: "Node", version: "v1", resource: "nodes", clusterWide: true}

// NodeReport is the JSON that "fingerpost uninstall node --report" writes.
type NodeReport struct {
	Removed int `json:"removed"` // number of paths
	// Mounted is the number of containers that mount the ADS socket's directory. If it is not 0, the directory is kept.
	Mounted int `json:"mounted"`
}

// The label that identifies cleanup pods.
const (
	componentLabel = "app.kubernetes.io/component"
	component      = "uninstall"
)

// account is the agents' service account. On OpenShift, it is allowed to run privileged pods.
const account = "fingerpost"

// agentContainer returns the container named agent, or else the first one. It is empty if the pod has no containers.
func agentContainer(pod *corev1.PodSpec) corev1.Container {
	if len(pod.Containers) == 0 {
		return corev1.Container{}
	}
	i := slices.IndexFunc(pod.Containers, func(c corev1.Container) bool { return c.Name == "agent" })
	return pod.Containers[max(0, i)]
}

// cleanupPod derives, from the agents' pod spec, a pod that runs "fingerpost uninstall node" on its node.
func cleanupPod(agent *corev1.PodSpec, image string) *corev1.PodSpec {
	const hostProc = "/host/proc"
	const processes = "host-processes"
	from := agentContainer(agent)
	c := corev1.Container{
		Name:            component,
		Image:           cmp.Or(image, from.Image),
		ImagePullPolicy: from.ImagePullPolicy,
		Args:            []string{"uninstall", "node", "--host-proc=" + hostProc, "--report=" + corev1.TerminationMessagePathDefault},
		Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse("10m"), corev1.ResourceMemory: resource.MustParse("32Mi"),
		}},
		SecurityContext:          &corev1.SecurityContext{Privileged: new(true), ReadOnlyRootFilesystem: new(true)},
		TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
		VolumeMounts:             []corev1.VolumeMount{{Name: processes, MountPath: hostProc, ReadOnly: true}},
	}
	return &corev1.PodSpec{
		ServiceAccountName:            account,
		AutomountServiceAccountToken:  new(false),
		EnableServiceLinks:            new(false),
		HostNetwork:                   true, // works without a network plugin
		PriorityClassName:             agent.PriorityClassName,
		ImagePullSecrets:              agent.ImagePullSecrets,
		Tolerations:                   []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		RestartPolicy:                 corev1.RestartPolicyOnFailure,
		TerminationGracePeriodSeconds: new(int64(5)),
		Containers:                    []corev1.Container{c},
		Volumes: []corev1.Volume{{Name: processes, VolumeSource: corev1.VolumeSource{
			HostPath: &corev1.HostPathVolumeSource{Path: "/proc", Type: new(corev1.HostPathDirectory)},
		}}},
	}
}

// hasAgents reports whether agents can run on a node.
func hasAgents(n *corev1.Node) bool {
	return n.Labels[corev1.LabelOSStable] != "windows" && n.Labels["type"] != "virtual-kubelet" && n.Labels["eks.amazonaws.com/compute-type"] != "fargate"
}

// cleanupCommand returns the command that cleans the nodes with an image.
func (u *uninstaller) cleanupCommand(image string) string {
	return shell.Command("%s uninstall cluster --cleanup-image %s", strings.Fields(u.Program), image)
}

// cleanNodes runs a cleanup pod on each node that the pod selects. A node that does not finish in time is recorded as a
// problem and does not block the others.
func (u *uninstaller) cleanNodes(ctx context.Context) error {
	if u.pod == nil {
		u.print("  skipped; to clean the nodes, run: %s (the image that was installed)", u.cleanupCommand("IMAGE"))
		return nil
	}
	image := u.pod.Containers[0].Image
	nodes := map[string]*corev1.Node{}
	tainted := map[string][]string{} // node names by taint key
	affinity, excluded := nodeaffinity.GetRequiredNodeAffinity(&corev1.Pod{Spec: *u.pod}), 0
	err := kubeclient.Each(ctx, u.api, nodeKind.path("v1", ""), "", func(n *corev1.Node) {
		switch matches, _ := affinity.Match(n); { // as in the scheduler, an invalid term matches no node
		case !hasAgents(n):
		case matches:
			nodes[n.Name] = n
		default:
			excluded++
		}
		for _, key := range startuptaint.Keys {
			if slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == key }) {
				tainted[key] = append(tainted[key], n.Name)
			}
		}
	})
	if err != nil {
		return fmt.Errorf("failed to list nodes: %w", err)
	}
	if u.taints || len(tainted) > 0 {
		u.print("  Agents no longer remove the startup taint (%s) from new nodes. "+
			"Remove it from your node pools or your kubelets' --register-with-taints", strings.Join(startuptaint.Keys, " or "))
	}
	for _, key := range startuptaint.Keys {
		if len(tainted[key]) > 0 {
			u.print("    %s", shell.Command("kubectl taint nodes %s %s-", tainted[key], key))
		}
	}
	if excluded > 0 {
		u.print("  The agents' node selector or affinity excludes %s. If agents once ran there, clean all nodes afterwards: %s",
			format.Plural(excluded, "node"), u.cleanupCommand(image))
	}
	if u.DryRun {
		u.print("  would clean %s with image %s", format.Plural(len(nodes), "node"), image)
		return nil
	}
	if err := u.prepareNamespace(ctx); err != nil {
		return err
	}
	if err := u.removeCleanupPods(ctx); err != nil { // left by an interrupted run
		return err
	}
	for name := range nodes {
		pod := &corev1.Pod{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
			ObjectMeta: metav1.ObjectMeta{GenerateName: "fingerpost-uninstall-", Labels: map[string]string{protocol.PartOfLabel: protocol.PartOf, componentLabel: component}},
			Spec:       *u.pod,
		}
		pod.Spec.NodeName = name // bypass the scheduler, which would skip NotReady nodes
		err := u.api.Send(ctx, http.MethodPost, podKind.path("v1", u.Namespace), nil, pod, nil)
		if kubeclient.Code(err) == http.StatusForbidden && pod.Spec.PriorityClassName != "" {
			// The priority class may require a ResourceQuota that was already deleted.
			pod.Spec.PriorityClassName = ""
			err = u.api.Send(ctx, http.MethodPost, podKind.path("v1", u.Namespace), nil, pod, nil)
		}
		if err != nil {
			return fmt.Errorf("failed to create a cleanup pod on node %s: %w", name, err)
		}
	}
	u.print("  cleaning %s with image %s", format.Plural(len(nodes), "node"), image)
	waiting, mounted := map[string]string{}, 0
	_, err = u.wait(ctx, func() (bool, error) {
		clear(waiting)
		err := kubeclient.Each(ctx, u.api, podKind.path("v1", u.Namespace), componentLabel+"="+component, func(p *corev1.Pod) {
			n := nodes[p.Spec.NodeName]
			if n == nil {
				return
			}
			if p.Status.Phase != corev1.PodSucceeded {
				waiting[n.Name] = whyNotCleaned(n, p)
				return
			}
			delete(nodes, n.Name)
			report, text := describeReport(p)
			u.print("  %s: %s", n.Name, text)
			mounted += report.Mounted
		})
		return len(nodes) == 0, err
	})
	if err != nil {
		return err
	}
	for name := range nodes {
		u.problem("node %s was not cleaned within %v: %s", name, u.Timeout, cmp.Or(waiting[name], "the cleanup pod was deleted"))
	}
	if mounted > 0 || len(nodes) > 0 {
		what := "Once all injected pods have exited"
		if len(nodes) > 0 {
			what = "Once these nodes have recovered"
		}
		u.print("  %s, clean the nodes again: %s", what, u.cleanupCommand(image))
	}
	return u.removeCleanupPods(ctx)
}

func (u *uninstaller) removeCleanupPods(ctx context.Context) error {
	var pods []corev1.Pod
	err := kubeclient.Each(ctx, u.api, podKind.path("v1", u.Namespace), componentLabel+"="+component, func(p *corev1.Pod) { pods = append(pods, *p) })
	for _, p := range pods {
		if err == nil {
			err = u.deletePod(ctx, &p)
		}
	}
	return err
}

// describeReport parses and summarizes a cleanup pod's report.
func describeReport(p *corev1.Pod) (r NodeReport, text string) {
	message := ""
	for _, c := range p.Status.ContainerStatuses {
		if c.State.Terminated != nil {
			message = c.State.Terminated.Message
		}
	}
	if err := json.Unmarshal([]byte(message), &r); err != nil {
		return r, "clean, but the cleanup pod wrote no report"
	}
	text = "clean, " + format.Plural(r.Removed, "path") + " removed"
	if r.Mounted > 0 {
		text += fmt.Sprintf("; kept the directory %s: still mounted by %s",
			dependents.SocketDirectory, format.Plural(r.Mounted, "container"))
	}
	return r, text
}

// whyNotCleaned returns the reason why a cleanup pod has not succeeded.
func whyNotCleaned(n *corev1.Node, p *corev1.Pod) string {
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady && c.Status != corev1.ConditionTrue {
			return "the node is not ready: " + cmp.Or(c.Message, c.Reason, "no reason given")
		}
	}
	for _, c := range p.Status.ContainerStatuses {
		if t := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated); t != nil {
			return fmt.Sprintf("exit code %d: %s", t.ExitCode, strings.Join(strings.Fields(t.Message), " "))
		}
		if w := c.State.Waiting; w != nil && w.Reason != "" {
			return strings.TrimSuffix(w.Reason+": "+w.Message, ": ")
		}
	}
	return strings.TrimSuffix(cmp.Or(p.Status.Reason, "the cleanup pod is "+strings.ToLower(string(p.Status.Phase)))+": "+p.Status.Message, ": ")
}
