package connectivity

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/cluster/podstatus"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

// Options configures [Run].
type Options struct {
	API    *kubeclient.Client
	Agents string // the namespace of the agents
	// Namespace is created for the test and deleted afterwards, as is a second namespace with the suffix "-restricted".
	Namespace string
	// Image is the Fingerpost image for the test pods. It defaults to the agents' image.
	Image string
	// Timeout applies once to server startup, and again to client startup and calls.
	Timeout time.Duration
	// Keep preserves the namespaces for debugging.
	Keep bool
	// Progress, if set, receives progress messages.
	Progress func(string)
}

// State is the test result for a path.
type State string

// Possible values of State.
const (
	OK       State = "ok"
	Failed   State = "failed"
	NotTried State = "not tried"
)

// Row is the result for one path.
type Row struct {
	Path   string `json:"path"`
	State  State  `json:"state"`
	Detail string `json:"detail,omitempty"` // the responding pod, the cause of failure, or the reason for skipping
	Next   string `json:"next,omitempty"`   // suggested next step
}

// test holds the state of one run.
type test struct {
	Options
	image      string
	pullPolicy corev1.PullPolicy
	redirects  bool              // redirection is enabled
	controller bool              // the controller is installed
	agentPods  map[string]string // by node
	unready    []string          // nodes whose agent is not ready
	created    []string          // namespaces
	rows       []Row
}

// Run tests all paths and deletes what it created, even if ctx is canceled. A failed path is reported in its row; an
// error means that the test itself could not run or clean up.
func Run(ctx context.Context, o Options) ([]Row, error) {
	if o.Progress == nil {
		o.Progress = func(string) {}
	}
	t := &test{Options: o, agentPods: map[string]string{}}
	if err := t.readInstallation(ctx); err != nil {
		return nil, err
	}
	if err := t.removeLeftovers(ctx); err != nil {
		return nil, err
	}
	err := t.createNamespaces(ctx)
	if err == nil {
		err = t.callAll(ctx)
	}
	if errors.Is(err, context.Canceled) {
		err = errors.New("interrupted")
	}
	switch {
	case len(t.created) == 0:
		return t.rows, err
	case o.Keep:
		o.Progress("keeping " + strings.Join(t.created, " and ") + " until the next run (--keep)")
		return t.rows, err
	}
	o.Progress("removing " + strings.Join(t.created, " and "))
	return t.rows, errors.Join(err, t.removeNamespaces(context.WithoutCancel(ctx), t.created))
}

// readInstallation reads the agents' configuration and checks whether the controller is installed.
func (t *test) readInstallation(ctx context.Context) error {
	inAgents := "/namespaces/" + url.PathEscape(t.Agents) + "/"
	var set appsv1.DaemonSet
	if err := t.API.Get(ctx, "/apis/apps/v1"+inAgents+"daemonsets/fingerpost", &set); err != nil {
		if kubeclient.Code(err) == http.StatusNotFound {
			return fmt.Errorf("DaemonSet %s/fingerpost not found: "+
				"install Fingerpost first (see fingerpost check), or set --agents-namespace", t.Agents)
		}
		return fmt.Errorf("failed to get DaemonSet %s/fingerpost: %w", t.Agents, err)
	}
	for _, c := range set.Spec.Template.Spec.Containers {
		if c.Name != "agent" {
			continue
		}
		t.image, t.pullPolicy = c.Image, c.ImagePullPolicy
		t.redirects = slices.Contains(c.Args, "--redirect") || slices.Contains(c.Args, "--redirect=true") ||
			slices.ContainsFunc(c.Env, func(e corev1.EnvVar) bool { return e.Name == "FINGERPOST_REDIRECT" && e.Value == "true" })
	}
	t.image = cmp.Or(t.Image, t.image)
	if t.image == "" {
		return fmt.Errorf("DaemonSet %s/fingerpost has no container named agent; set --test-image", t.Agents)
	}
	var controller appsv1.Deployment
	err := t.API.Get(ctx, "/apis/apps/v1"+inAgents+"deployments/"+protocol.ControllerName, &controller)
	t.controller = err == nil
	if err != nil && kubeclient.Code(err) != http.StatusNotFound {
		return fmt.Errorf("failed to get Deployment %s/%s: %w", t.Agents, protocol.ControllerName, err)
	}
	return t.readAgents(ctx, int(set.Status.DesiredNumberScheduled))
}

// readAgents finds the agents' pods, and the nodes that lack a ready one. desired is the number of nodes that need one.
func (t *test) readAgents(ctx context.Context, desired int) error {
	isReady := map[string]bool{}
	err := t.API.EachAgentPod(ctx, t.Agents, func(p *corev1.Pod) {
		if node := p.Spec.NodeName; node != "" && !isReady[node] {
			t.agentPods[node], isReady[node] = p.Name, podstatus.IsReady(p)
		}
	})
	t.unready = slices.DeleteFunc(slices.Sorted(maps.Keys(isReady)), func(node string) bool { return isReady[node] })
	if n := desired - len(isReady); n > 0 {
		t.unready = append(t.unready, format.Plural(n, "node")+" without an agent pod")
	}
	return err
}

// callAll starts the servers and clients, and records the results in t.rows.
func (t *test) callAll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*t.Timeout)
	defer cancel()
	backends, failed, err := t.startServers(ctx)
	if err != nil {
		return err
	}
	if failed != nil {
		t.rows = append(t.rows, *failed)
		for _, path := range paths {
			t.rows = append(t.rows, Row{Path: path, State: NotTried, Detail: "the servers did not start"})
		}
		return nil
	}
	clients, skipped := t.clients(backends)
	node := backends[0].Spec.NodeName
	t.Progress("the clients run on node " + node + ", so only its agent is tested")
	var running []client
	for _, c := range clients {
		p, err := t.newClient(c, node)
		if err != nil {
			return err
		}
		switch started, err := t.startClient(ctx, c, p); {
		case errors.Is(err, context.Canceled):
			return err
		case err != nil:
			t.addAll(c, Failed, "failed to create the client pod: "+err.Error(), "fingerpost check")
		case started:
			running = append(running, c)
		}
	}
	if err := t.collect(ctx, running, node); err != nil {
		return err
	}
	t.rows = append(t.rows, skipped...)
	t.sort()
	if len(t.unready) > 0 {
		t.rows = append(t.rows, Row{pathUnready, NotTried, strings.Join(t.unready, ", "), "fingerpost status"})
	}
	return nil
}

// startServers starts the servers and waits until they are ready. If any does not become ready, failed explains why.
func (t *test) startServers(ctx context.Context) (ready []*corev1.Pod, failed *Row, err error) {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	if err := t.API.Send(ctx, http.MethodPost, "/api/v1/namespaces/"+t.Namespace+"/services", nil, newService(t.Namespace), nil); err != nil {
		return nil, nil, fmt.Errorf("failed to create Service %s/server: %w", t.Namespace, err)
	}
	for i := range servers {
		if _, err := t.createPod(ctx, t.newServer(i+1)); err != nil {
			return nil, nil, fmt.Errorf("failed to create pod %s/server-%d: %w", t.Namespace, i+1, err)
		}
	}
	list, err := t.waitFor(ctx, serverRole, "servers are ready", podstatus.IsReady)
	if err != nil {
		return nil, nil, err
	}
	for _, p := range list {
		if podstatus.IsReady(p) {
			ready = append(ready, p)
		} else if failed == nil {
			cause, next := t.explainPod(ctx, p)
			failed = &Row{pathServers, Failed, cause, next}
		}
	}
	return ready, failed, nil
}

// startClient creates a client's pod. If the pod should have been injected but was not, it deletes the pod, marks the
// client's paths as skipped and returns false.
func (t *test) startClient(ctx context.Context, c client, p *corev1.Pod) (started bool, err error) {
	made, err := t.createPod(ctx, p)
	if err != nil {
		return false, err
	}
	if c.mode == "" || isInjected(made) {
		return true, nil
	}
	t.addAll(c, NotTried, "automatic injection is not installed", "see fingerpost check for the requirements of injection")
	return false, t.API.Delete(ctx, podPath(made))
}

// collect waits for the clients to exit and records their results.
func (t *test) collect(ctx context.Context, clients []client, node string) error {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	list, err := t.waitFor(ctx, clientRole, "clients have finished", hasEnded)
	if err != nil {
		return err
	}
	pods := map[string]*corev1.Pod{}
	for _, p := range list {
		pods[p.Namespace+"/"+p.Name] = p
	}
	for _, c := range clients {
		p := pods[c.namespace+"/"+c.name]
		if p == nil {
			t.addAll(c, Failed, "the client pod was deleted unexpectedly", "")
			continue
		}
		results, cause, next := t.resultsOf(ctx, p)
		if cause != "" {
			t.addAll(c, Failed, cause, next)
			continue
		}
		for _, r := range results {
			t.rows = append(t.rows, t.rowOf(c, r, node))
		}
	}
	return nil
}

// resultsOf returns the results that a client reported. If there are none, it returns the cause and a next step.
func (t *test) resultsOf(ctx context.Context, p *corev1.Pod) (results []Result, cause, next string) {
	if !hasEnded(p) {
		cause, next = t.explainPod(ctx, p)
		return nil, cause, next
	}
	for _, s := range p.Status.ContainerStatuses {
		if s.Name != "test" || s.State.Terminated == nil {
			continue
		}
		if err := json.Unmarshal([]byte(s.State.Terminated.Message), &results); err == nil && len(results) > 0 {
			return results, "", ""
		}
		return nil, fmt.Sprintf("the client exited with code %d (%s) without results: %s",
				s.State.Terminated.ExitCode, s.State.Terminated.Reason, s.State.Terminated.Message),
			keep(shell.Command("kubectl -n %s logs %s -c test", p.Namespace, p.Name))
	}
	return nil, "the client pod terminated: " + cmp.Or(p.Status.Message, p.Status.Reason, string(p.Status.Phase)),
		keep(shell.Command("kubectl -n %s describe pod %s", p.Namespace, p.Name))
}

// rowOf converts a call's result to a row, with a next step if the call failed.
func (t *test) rowOf(c client, r Result, node string) Row {
	if r.Error == "" {
		return Row{Path: r.Path, State: OK, Detail: fmt.Sprintf("%s responded in %d ms", r.By, r.Millis)}
	}
	row := Row{Path: r.Path, State: Failed, Detail: r.Error}
	agent := shell.Command("kubectl -n %s exec %s -c agent -- /fingerpost ",
		t.Agents, cmp.Or(t.agentPods[node], "daemonset/fingerpost"))
	switch {
	case r.PastSidecar:
		row.Next = agent + "status  # see the redirect component"
	case c.mode == "":
		row.Next = "the cluster network or DNS fails even without Fingerpost; check kubectl -n kube-system get pods"
	default:
		row.Next = keep(agent + shell.Command("explain call --from %s/%s --authority %s /%s/Say",
			c.namespace, c.name, t.service(), Service))
	}
	return row
}

// keep prefixes a command that needs the test pods with a rerun that keeps them.
func keep(command string) string { return "fingerpost test --keep; then " + command }

// addAll adds the same row for each call of a client.
func (t *test) addAll(c client, state State, detail, next string) {
	for _, call := range c.calls {
		t.rows = append(t.rows, Row{call.Path, state, detail, next})
	}
}

// HasFailed reports whether any path failed.
func HasFailed(rows []Row) bool {
	return slices.ContainsFunc(rows, func(r Row) bool { return r.State == Failed })
}
