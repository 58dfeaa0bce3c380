//go:build integration

package uninstall_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilyaml "k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/uninstall"
	"github.com/fingerpost/fingerpost/test/harness"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(harness.Main{M: m}) }

const agents = "fingerpost" // the namespace

// cluster is an API server with two nodes and minimal fakes of the garbage collector, namespace controller and
// kubelets.
type cluster struct {
	*harness.APIServer
	t       *testing.T
	dynamic dynamic.Interface

	mu      sync.Mutex // protects the fields below
	reports map[string]string
}

// deadNode is a node whose kubelet is unresponsive.
const deadNode = "dead"

// newCluster returns the shared API server, with no Fingerpost objects.
func newCluster(t *testing.T, nodes ...string) *cluster {
	t.Helper()
	c := &cluster{APIServer: harness.SharedAPIServer(t), t: t, reports: map[string]string{}}
	var err error
	if c.dynamic, err = dynamic.NewForConfig(c.Config); err != nil {
		t.Fatal(err)
	}
	for _, name := range nodes {
		ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
		if name == deadNode {
			ready.Status, ready.Message = corev1.ConditionUnknown, "Kubelet stopped posting node status."
		}
		node, err := c.Client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelOSStable: "linux"}}}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		node.Status.Conditions = []corev1.NodeCondition{ready}
		if _, err := c.Client.CoreV1().Nodes().UpdateStatus(t.Context(), node, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Client.CoreV1().Nodes().Delete(context.Background(), name, metav1.DeleteOptions{}) })
	}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { c.control(ctx) })
	t.Cleanup(func() { stop(); running.Wait() })
	return c
}

// report sets the termination message of a node's cleanup pod.
func (c *cluster) report(node, text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reports[node] = text
}

// control simulates the controllers and kubelets until the context is canceled.
func (c *cluster) control(ctx context.Context) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := errors.Join(c.runPods(ctx), c.collectGarbage(ctx), c.endNamespaces(ctx)); err != nil && ctx.Err() == nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
			c.t.Log(err)
		}
	}
}

// runPods removes deleted pods and completes cleanup pods.
func (c *cluster) runPods(ctx context.Context) error {
	pods, err := c.Client.CoreV1().Pods("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, p := range pods.Items {
		switch {
		case p.Spec.NodeName == deadNode:
		case p.DeletionTimestamp != nil:
			err = errors.Join(err, c.Client.CoreV1().Pods(p.Namespace).Delete(ctx, p.Name, metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}))
		case p.Labels["app.kubernetes.io/component"] == "uninstall" && p.Status.Phase == corev1.PodPending:
			c.mu.Lock()
			report := c.reports[p.Spec.NodeName]
			c.mu.Unlock()
			p.Status.Phase = corev1.PodSucceeded
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "uninstall", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Message: report}}}}
			_, failed := c.Client.CoreV1().Pods(p.Namespace).UpdateStatus(ctx, &p, metav1.UpdateOptions{})
			err = errors.Join(err, failed)
		}
	}
	return err
}

// collectGarbage deletes the pods of deleted DaemonSets, and finishes the foreground deletion of Deployments.
func (c *cluster) collectGarbage(ctx context.Context) error {
	pods, err := c.Client.CoreV1().Pods(agents).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, p := range pods.Items {
		owner := metav1.GetControllerOf(&p)
		if owner == nil || owner.Kind != "DaemonSet" || p.DeletionTimestamp != nil {
			continue
		}
		if _, gone := c.Client.AppsV1().DaemonSets(agents).Get(ctx, owner.Name, metav1.GetOptions{}); apierrors.IsNotFound(gone) {
			err = errors.Join(err, c.Client.CoreV1().Pods(agents).Delete(ctx, p.Name, metav1.DeleteOptions{}))
		}
	}
	deployments, failed := c.Client.AppsV1().Deployments(agents).List(ctx, metav1.ListOptions{})
	if failed != nil {
		return failed
	}
	for _, d := range deployments.Items {
		if d.DeletionTimestamp != nil {
			d.Finalizers = nil
			_, failed := c.Client.AppsV1().Deployments(agents).Update(ctx, &d, metav1.UpdateOptions{})
			err = errors.Join(err, failed)
		}
	}
	return err
}

// endNamespaces empties and finalizes terminating namespaces. As in Kubernetes, an unavailable APIService blocks this.
func (c *cluster) endNamespaces(ctx context.Context) error {
	list, err := c.Client.CoreV1().Namespaces().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, ns := range list.Items {
		if ns.DeletionTimestamp == nil {
			continue
		}
		resources, err := c.resources()
		if err != nil {
			return err
		}
		left := 0
		for _, r := range resources {
			if !r.namespaced {
				continue
			}
			found, err := c.dynamic.Resource(r.GroupVersionResource).Namespace(ns.Name).List(ctx, metav1.ListOptions{})
			if err != nil {
				return err
			}
			for _, o := range found.Items {
				left++
				if o.GetDeletionTimestamp() == nil {
					if err := c.dynamic.Resource(r.GroupVersionResource).Namespace(ns.Name).Delete(ctx, o.GetName(), metav1.DeleteOptions{}); err != nil {
						return err
					}
				}
			}
		}
		if left == 0 {
			ns.Spec.Finalizers = nil
			if _, err := c.Client.CoreV1().Namespaces().Finalize(ctx, &ns, metav1.UpdateOptions{}); err != nil {
				return err
			}
		}
	}
	return nil
}

type resource struct {
	schema.GroupVersionResource
	kind       string
	namespaced bool
}

// resources returns all resources that support list and delete. An unavailable APIService yields an error together with
// the other resources.
func (c *cluster) resources() (all []resource, failed error) {
	lists, failed := c.Client.Discovery().ServerPreferredResources()
	for _, l := range lists {
		gv, err := schema.ParseGroupVersion(l.GroupVersion)
		if err != nil {
			return nil, err
		}
		for _, r := range l.APIResources {
			if slices.Contains(r.Verbs, "list") && slices.Contains(r.Verbs, "delete") {
				all = append(all, resource{gv.WithResource(r.Name), r.Kind, r.Namespaced})
			}
		}
	}
	return all, failed
}

// left returns all objects that mention Fingerpost in their name or labels.
func (c *cluster) left() (names []string) {
	c.t.Helper()
	resources, err := c.resources()
	if err != nil && !discovery.IsGroupDiscoveryFailedError(err) {
		c.t.Fatal(err)
	}
	for _, r := range resources {
		list, err := c.dynamic.Resource(r.GroupVersionResource).List(c.t.Context(), metav1.ListOptions{})
		if err != nil {
			c.t.Fatal(err)
		}
		for _, o := range list.Items {
			if strings.Contains(o.GetNamespace()+o.GetName()+o.GetLabels()["app.kubernetes.io/part-of"], "fingerpost") {
				names = append(names, strings.Trim(r.kind+" "+o.GetNamespace()+"/"+o.GetName(), "/"))
			}
		}
	}
	slices.Sort(names)
	return names
}

// apply creates objects, skipping kinds that the API server does not serve.
func (c *cluster) apply(manifests string) {
	c.t.Helper()
	resources, err := c.resources()
	if err != nil && !discovery.IsGroupDiscoveryFailedError(err) {
		c.t.Fatal(err)
	}
	for d := utilyaml.NewYAMLOrJSONDecoder(strings.NewReader(manifests), 4096); ; {
		o := &unstructured.Unstructured{}
		if err := d.Decode(&o.Object); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			c.t.Fatal(err)
		}
		i := slices.IndexFunc(resources, func(r resource) bool {
			return r.kind == o.GetKind() && r.Group == o.GroupVersionKind().Group
		})
		if i < 0 {
			c.t.Logf("the API server has no %s", o.GetKind())
			continue
		}
		at := dynamic.ResourceInterface(c.dynamic.Resource(resources[i].GroupVersionResource))
		if resources[i].namespaced {
			at = c.dynamic.Resource(resources[i].GroupVersionResource).Namespace(o.GetNamespace())
		}
		if _, err := at.Create(c.t.Context(), o, metav1.CreateOptions{}); err != nil {
			c.t.Fatalf("%s %s: %v", o.GetKind(), o.GetName(), err)
		}
	}
}

// startAgents creates the pods of the agents' DaemonSet.
func (c *cluster) startAgents(nodes ...string) {
	c.t.Helper()
	set, err := c.Client.AppsV1().DaemonSets(agents).Get(c.t.Context(), "fingerpost", metav1.GetOptions{})
	if err != nil {
		c.t.Fatal(err)
	}
	for _, node := range nodes {
		spec := set.Spec.Template.Spec
		spec.NodeName, spec.PriorityClassName = node, "" // no controller makes the class system-node-critical
		c.CreatePod(c.t, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{
				Namespace: agents, GenerateName: "fingerpost-", Labels: set.Spec.Template.Labels,
				OwnerReferences: []metav1.OwnerReference{harness.OwnedBy("DaemonSet", set.Name, set.UID)},
			},
			Spec: spec,
		})
	}
}

// kustomize returns the objects of a kustomization.
func kustomize(t *testing.T, dir string) string {
	t.Helper()
	cmd := exec.Command(harness.Tool(t, "kustomize"), "build", dir)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	text, err := cmd.Output()
	if err != nil {
		t.Fatalf("kustomize build %s: %v\n%s", dir, err, stderr.String())
	}
	return string(text)
}

// writes records mutating requests, and can interrupt the command after any of them.
type writes struct {
	mu    sync.Mutex // protects the fields below
	all   []string
	after func(write string) // called after each request
}

// record returns a configuration whose requests are recorded.
func (w *writes) record(config *rest.Config) *rest.Config {
	config = rest.CopyConfig(config)
	config.Wrap(func(rt http.RoundTripper) http.RoundTripper { return roundTripper{rt, w} })
	return config
}

type roundTripper struct {
	http.RoundTripper
	*writes
}

func (r roundTripper) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := r.RoundTripper.RoundTrip(req)
	if err == nil && req.Method != http.MethodGet && !strings.Contains(req.URL.Path, "selfsubjectaccessreviews") {
		path := req.URL.Path
		if i := strings.Index(path, "/pods/"); i > 0 {
			path = path[:i] + "/pods/…" // their names are generated
		}
		write := req.Method + " " + path
		r.mu.Lock()
		defer r.mu.Unlock()
		r.all = append(r.all, write)
		if r.after != nil {
			r.after(write)
		}
	}
	return resp, err
}

// CloseIdleConnections is needed because http.Client does not unwrap transports.
func (r roundTripper) CloseIdleConnections() {
	(&http.Client{Transport: r.RoundTripper}).CloseIdleConnections()
}

// run removes Fingerpost and returns what was printed.
func (c *cluster) run(ctx context.Context, config *rest.Config, change func(*uninstall.Options)) (string, error) {
	c.t.Helper()
	var out bytes.Buffer
	o := uninstall.Options{
		Out: &out, Poll: 200 * time.Millisecond, Timeout: time.Minute,
		Confirm: func(string) (bool, error) { return true, nil },
	}
	if change != nil {
		change(&o)
	}
	err := uninstall.Cluster(ctx, config, o)
	return out.String(), err
}

// configOf returns a configuration that acts as another user.
func (c *cluster) configOf(user string) *rest.Config {
	config := rest.CopyConfig(c.Config)
	config.Impersonate = rest.ImpersonationConfig{UserName: user}
	c.t.Cleanup(func() { harness.CloseIdleConnections(config) })
	return config
}

func (w *writes) indexOf(part string) int {
	return slices.IndexFunc(w.all, func(write string) bool { return strings.Contains(write, part) })
}

func (w *writes) String() string { return strings.Join(w.all, "\n") }
