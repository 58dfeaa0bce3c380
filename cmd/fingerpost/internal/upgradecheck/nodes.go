package upgradecheck

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/dependents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// nodesContainer is the container of the hook's pod that runs [Nodes].
const nodesContainer = "mtls-nodes"

// nodeCheck is one run of [Nodes].
type nodeCheck struct {
	api       *kubeclient.Client
	pods      string // the API path of the pods in the agents' namespace
	hook      corev1.Pod
	container corev1.Container
	results   map[string]result // by node
}

// Nodes runs the new image on every node with mTLS pods, because these pods have no fallback without their agent. It
// returns an error that names the nodes on which the image did not run, and prints a warning for nodes that are down
// or full. hook is the name of the pod in which it runs.
func Nodes(ctx context.Context, api *kubeclient.Client, namespace, hook string, out io.Writer) error {
	c := &nodeCheck{api: api, pods: "/api/v1/namespaces/" + url.PathEscape(namespace) + "/pods"}
	if err := c.run(ctx, hook); err != nil {
		return fmt.Errorf("nothing was changed: cannot check the new image on the nodes with mTLS pods: %w. "+
			"Try again, or skip this check with --no-hooks", err)
	}
	for _, node := range c.nodes(skipped) {
		fmt.Fprintf(out, "warning: image %s was not checked on node %s, which has mTLS pods: %s\n",
			c.container.Image, node, c.results[node].reason)
	}
	if nodes := c.nodes(failed); len(nodes) > 0 {
		others := ""
		if len(nodes) > 1 {
			others = " It also failed on " + format.Abbreviate(nodes[1:]) + "."
		}
		return fmt.Errorf("nothing was changed: cannot run image %s on node %s, whose mTLS pods would lose their agent: %s.%s "+
			"Make the image available there and try again, or skip this check with --no-hooks",
			c.container.Image, nodes[0], c.results[nodes[0]].reason, others)
	}
	return nil
}

func (c *nodeCheck) run(ctx context.Context, hook string) error {
	err := retryRead(ctx, func() error { return c.findNodes(ctx, hook) })
	if err != nil || len(c.nodes(pending)) == 0 {
		return err
	}
	selector := probeLabel + "=" + string(c.hook.UID)
	defer func() { // if this fails, the probes are deleted with the hook's pod
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		_ = c.api.Send(ctx, http.MethodDelete, c.pods, url.Values{"labelSelector": {selector}}, nil, nil)
	}()
	if err := c.startProbes(ctx); err != nil {
		return err
	}
	c.awaitProbes(ctx, selector)
	if err := c.skipDownNodes(ctx); err != nil { // a node may have failed meanwhile
		return err
	}
	for _, node := range c.nodes(pending) {
		c.results[node] = result{failed, "it did not start within hooks.timeoutSeconds"}
	}
	return nil
}

// findNodes finds the nodes that have mTLS pods, and an agent whose replacement may have to pull the image.
func (c *nodeCheck) findNodes(ctx context.Context, hook string) error {
	if err := c.api.Get(ctx, c.pods+"/"+url.PathEscape(hook), &c.hook); err != nil {
		return err
	}
	i := slices.IndexFunc(c.hook.Spec.Containers, func(c corev1.Container) bool { return c.Name == nodesContainer })
	if i < 0 || c.hook.Spec.ActiveDeadlineSeconds == nil || c.hook.Status.StartTime == nil {
		return fmt.Errorf("pod %s is not a running upgrade check", hook)
	}
	c.container, c.results = c.hook.Spec.Containers[i], map[string]result{}
	mustPull := map[string]bool{}
	err := c.api.EachAgentPod(ctx, c.hook.Namespace, func(p *corev1.Pod) {
		hasImage := p.Status.Phase == corev1.PodRunning && p.Spec.Containers[0].Image == c.container.Image
		if !hasImage || c.container.ImagePullPolicy == corev1.PullAlways {
			mustPull[p.Spec.NodeName] = true
		}
	})
	delete(mustPull, "")
	if err != nil || len(mustPull) == 0 {
		return err
	}
	err = kubeclient.Each(ctx, c.api, "/api/v1/pods", "", func(p *corev1.Pod) {
		if mustPull[p.Spec.NodeName] && dependents.HasTLS(&p.Spec) && dependents.Is(p, c.hook.Namespace) {
			c.results[p.Spec.NodeName] = result{}
		}
	})
	if err != nil {
		return err
	}
	return c.skipDownNodes(ctx)
}

// skipDownNodes skips the pending nodes that are not ready or no longer exist.
func (c *nodeCheck) skipDownNodes(ctx context.Context) error {
	nodes, isReady := c.nodes(pending), map[string]bool{}
	if len(nodes) == 0 {
		return nil
	}
	err := kubeclient.Each(ctx, c.api, "/api/v1/nodes", "", func(n *corev1.Node) {
		isReady[n.Name] = slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
		})
	})
	if err != nil {
		return err
	}
	for _, node := range nodes {
		if !isReady[node] {
			c.results[node] = result{skipped, "the node is not ready"}
		}
	}
	return nil
}

func (c *nodeCheck) startProbes(ctx context.Context) error {
	const parallel = 16
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(parallel)
	for _, node := range c.nodes(pending) {
		g.Go(func() error {
			return c.api.Send(ctx, http.MethodPost, c.pods, nil, newProbe(&c.hook, c.container, node), nil)
		})
	}
	return g.Wait()
}

// awaitProbes records the probes' results. It stops in time to report them before the kubelet ends the hook's pod.
func (c *nodeCheck) awaitProbes(ctx context.Context, selector string) {
	limit := time.Duration(*c.hook.Spec.ActiveDeadlineSeconds) * time.Second
	ctx, cancel := context.WithDeadline(ctx, c.hook.Status.StartTime.Add(limit*9/10))
	defer cancel()
	for ctx.Err() == nil && len(c.nodes(pending)) > 0 {
		notify.Sleep(ctx, time.Second)
		// After an error, the nodes stay pending.
		_ = kubeclient.Each(ctx, c.api, c.pods, selector, func(p *corev1.Pod) {
			c.results[p.Spec.NodeName] = resultOf(&p.Status)
		})
	}
}

// nodes returns the sorted names of the nodes with an outcome.
func (c *nodeCheck) nodes(o outcome) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(c.results)), func(node string) bool { return c.results[node].outcome != o })
}
