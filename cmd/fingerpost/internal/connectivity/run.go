package connectivity

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
	"github.com/fingerpost/fingerpost/internal/podstatus"
)

// Options are the options of [Run].
type Options struct {
	API    *kubeclient.Client
	Agents string // the namespace of the agents
	// Namespace is created for the test, and deleted. So is another one with "-restricted" appended.
	Namespace string
	// Image has this program; empty: the image of the agents.
	Image string
	// Timeout bounds the start of the servers, and then the start and the calls of the clients.
	Timeout time.Duration
	// Keep leaves the namespaces, so that one can look at the pods.
	Keep bool
	// Progress is called with what the test does.
	Progress func(string)
}

// State is the state of a path.
type State string

// The states of a path.
const (
	OK       State = "ok"
	Failed   State = "failed"
	NotTried State = "not tried"
)

// Row says whether calls work on a path.
type Row struct {
	Path   string `json:"path"`
	State  State  `json:"state"`
	Detail string `json:"detail,omitempty"` // who answered, the cause of the failure, or why it was not tried
	Next   string `json:"next,omitempty"`   // what to do
}

// test is a run of the test.
type test struct {
	Options
	image      string
	pullPolicy corev1.PullPolicy
	redirects  bool              // the agents are to redirect connections
	controller bool              // it is installed
	agentPods  map[string]string // by node
	created    []string          // namespaces
	rows       []Row
}

// Run tests the paths of the cluster, and removes what it created, also after ctx has ended. It returns an error
// if the test itself cannot run.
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
		o.Progress(strings.Join(t.created, " and ") + " stay, since --keep was given; the next run removes them")
		return t.rows, err
	}
	o.Progress("removing " + strings.Join(t.created, " and "))
	return t.rows, errors.Join(err, t.removeNamespaces(context.WithoutCancel(ctx), t.created))
}

// readInstallation reads the DaemonSet of the agents, and whether there is a controller.
func (t *test) readInstallation(ctx context.Context) error {
	inAgents := "/namespaces/" + url.PathEscape(t.Agents) + "/"
	var set appsv1.DaemonSet
	if err := t.API.Get(ctx, "/apis/apps/v1"+inAgents+"daemonsets/fingerpost", &set); err != nil {
		if kubeclient.Code(err) == http.StatusNotFound {
			return fmt.Errorf("there is no DaemonSet %s/fingerpost: install Fingerpost first, or name the namespace of its agents; fingerpost check says how", t.Agents)
		}
		return fmt.Errorf("read DaemonSet %s/fingerpost: %w", t.Agents, err)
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
		return fmt.Errorf("DaemonSet %s/fingerpost has no container agent: name the image with --image", t.Agents)
	}
	var controller appsv1.Deployment
	err := t.API.Get(ctx, "/apis/apps/v1"+inAgents+"deployments/"+protocol.ControllerName, &controller)
	t.controller = err == nil
	if err != nil && kubeclient.Code(err) != http.StatusNotFound {
		return fmt.Errorf("read Deployment %s/%s: %w", t.Agents, protocol.ControllerName, err)
	}
	return t.API.EachAgentPod(ctx, t.Agents, func(p *corev1.Pod) {
		t.agentPods[p.Spec.NodeName] = p.Name
	})
}

// callAll starts the servers and the clients, and fills the rows.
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
			t.addAll(c, Failed, "the API server refuses its pod: "+err.Error(), "fingerpost check")
		case started:
			running = append(running, c)
		}
	}
	if err := t.collect(ctx, running, node); err != nil {
		return err
	}
	t.rows = append(t.rows, skipped...)
	t.sort()
	return nil
}

// startServers starts the servers and waits until they are ready. If they do not become ready, it returns a row
// that says why.
func (t *test) startServers(ctx context.Context) (ready []*corev1.Pod, failed *Row, err error) {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	if err := t.API.Send(ctx, http.MethodPost, "/api/v1/namespaces/"+t.Namespace+"/services", nil, newService(t.Namespace), nil); err != nil {
		return nil, nil, fmt.Errorf("create Service %s/server: %w", t.Namespace, err)
	}
	for i := range servers {
		if _, err := t.createPod(ctx, t.newServer(i+1)); err != nil {
			return nil, nil, fmt.Errorf("create pod %s/server-%d: %w", t.Namespace, i+1, err)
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
			failed = &Row{"start of the servers", Failed, cause, next}
		}
	}
	return ready, failed, nil
}

// startClient creates the pod of a client. If nothing injects the pod, it adds rows that say so, and returns
// false.
func (t *test) startClient(ctx context.Context, c client, p *corev1.Pod) (started bool, err error) {
	made, err := t.createPod(ctx, p)
	if err != nil {
		return false, err
	}
	if c.mode == "" || isInjected(made) {
		return true, nil
	}
	t.addAll(c, NotTried, "nothing injects pods by the label", "fingerpost check says what injection needs")
	return false, t.API.Delete(ctx, podPath(made))
}

// collect waits until the clients have ended, and adds their results.
func (t *test) collect(ctx context.Context, clients []client, node string) error {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	list, err := t.waitFor(ctx, clientRole, "clients have made their calls", hasEnded)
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
			t.addAll(c, Failed, "its pod was deleted by somebody else", "")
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

// resultsOf returns what a client has written, else why there is nothing.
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
		return nil, fmt.Sprintf("its client ended with exit code %d (%s) and no result: %s", s.State.Terminated.ExitCode, s.State.Terminated.Reason, s.State.Terminated.Message),
			keep("kubectl -n " + p.Namespace + " logs " + p.Name + " -c test")
	}
	return nil, "its pod ended: " + cmp.Or(p.Status.Message, p.Status.Reason, string(p.Status.Phase)), keep("kubectl -n " + p.Namespace + " describe pod " + p.Name)
}

// rowOf explains the result of a call.
func (t *test) rowOf(c client, r Result, node string) Row {
	if r.Error == "" {
		return Row{Path: r.Path, State: OK, Detail: fmt.Sprintf("%s answered in %d ms", r.By, r.Millis)}
	}
	row := Row{Path: r.Path, State: Failed, Detail: r.Error}
	agent := "kubectl -n " + t.Agents + " exec " + cmp.Or(t.agentPods[node], "daemonset/fingerpost") + " -c agent -- /fingerpost "
	switch {
	case r.PastSidecar:
		row.Next = agent + "status says at redirect why"
	case c.mode == "":
		row.Next = "the cluster's own network or DNS fails, without Fingerpost: kubectl -n kube-system get pods"
	default:
		row.Next = keep(agent + "explain call --from " + c.namespace + "/" + c.name + " --authority " + t.service() + " /" + Service + "/Say")
	}
	return row
}

// keep returns a command that needs the pods of the test, which are there only with --keep.
func keep(command string) string { return "fingerpost test --keep; then " + command }

// addAll adds the same row for each call of a client.
func (t *test) addAll(c client, state State, detail, next string) {
	for _, call := range c.calls {
		t.rows = append(t.rows, Row{call.Path, state, detail, next})
	}
}

// HasFailed reports whether a path failed.
func HasFailed(rows []Row) bool {
	return slices.ContainsFunc(rows, func(r Row) bool { return r.State == Failed })
}
