// Package podexec reaches the agents of a cluster as kubectl exec does: it runs fingerpost in their containers,
// which sends the request to the agent there.
package podexec

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/client-go/util/exec"

	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

const (
	// DefaultNamespace is where agents are installed without another choice.
	DefaultNamespace = "fingerpost"
	// RequestCommand is the hidden command of fingerpost that sends a request to the agent of its container, by
	// method and path. It prints the HTTP status on a line of its own, then the answer.
	RequestCommand = "admin-request"

	container = "agent"
	program   = "/fingerpost"
	// maxAnswer bounds the answer of an agent, in bytes.
	maxAnswer = 64 << 20
)

// ErrForbidden says that the user may not run commands in the agents' pods, or not list these pods.
var ErrForbidden = errors.New("no right to run commands in the agents' pods")

// Client reaches the agents of one namespace. It is safe for concurrent use.
type Client struct {
	config    *rest.Config
	api       *kubeclient.Client
	namespace string
}

// New returns a client with the rights of the configuration. Close ends its connections.
func New(config *rest.Config, namespace string) (*Client, error) {
	api, err := kubeclient.New(config)
	if err != nil {
		return nil, err
	}
	return &Client{config: config, api: api, namespace: namespace}, nil
}

func (c *Client) Close() { c.api.Close() }

// Namespace returns the namespace of the agents.
func (c *Client) Namespace() string { return c.namespace }

// FindNamespace returns the namespace in which agents run. It is [DefaultNamespace] if there are none, or if
// the user may not look for them in all namespaces.
func FindNamespace(ctx context.Context, api *kubeclient.Client) string {
	found := ""
	note := func(pod *corev1.Pod) {
		if isAgent(pod) {
			found = cmp.Or(found, pod.Namespace)
		}
	}
	for _, namespace := range []string{DefaultNamespace, corev1.NamespaceAll} {
		if err := api.EachAgentPod(ctx, namespace, note); found != "" || err != nil && kubeclient.Code(err) != http.StatusForbidden {
			break
		}
	}
	return cmp.Or(found, DefaultNamespace)
}

func isAgent(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool { return c.Name == container })
}

// Agents implements [agents.Client]. Of two agents of one node, as during an upgrade, it returns the ready one, and of two
// ready ones the new one.
func (c *Client) Agents(ctx context.Context) ([]agents.Agent, error) {
	byNode := map[string]agents.Agent{}
	err := c.api.EachAgentPod(ctx, c.namespace, func(pod *corev1.Pod) {
		if !isAgent(pod) || pod.Spec.NodeName == "" || pod.Status.Phase != corev1.PodRunning {
			return
		}
		a := agents.NewAgent(pod)
		if old, ok := byNode[a.Node]; !ok || a.Ready && !old.Ready || a.Ready == old.Ready && old.Ending {
			byNode[a.Node] = a
		}
	})
	if kubeclient.Code(err) == http.StatusForbidden {
		return nil, fmt.Errorf("%w: %w", ErrForbidden, err)
	}
	if err != nil {
		return nil, fmt.Errorf("find the agents in namespace %s: %w", c.namespace, err)
	}
	return slices.SortedFunc(maps.Values(byNode), func(a, b agents.Agent) int { return cmp.Compare(a.Node, b.Node) }), nil
}

// Get implements [agents.Client].
func (c *Client) Get(ctx context.Context, a agents.Agent, path string, query url.Values) ([]byte, error) {
	return c.Send(ctx, a, http.MethodGet, path, query)
}

// Send sends a request to the admin API of an agent.
func (c *Client) Send(ctx context.Context, a agents.Agent, method, path string, query url.Values) ([]byte, error) {
	u := url.URL{Path: path, RawQuery: query.Encode()}
	out, err := c.Run(ctx, a, RequestCommand, method, u.String())
	if err != nil {
		return nil, err
	}
	line, body, _ := bytes.Cut(out, []byte("\n"))
	code, err := strconv.Atoi(string(line))
	switch {
	case err != nil:
		return nil, fmt.Errorf("the answer of pod %s is not understood: it begins with %.40q", a.Pod, line)
	case code != http.StatusOK:
		return nil, &agents.RefusedError{Text: strings.TrimSpace(string(body))}
	}
	return body, nil
}

// Run runs fingerpost in the container of an agent, and returns what it prints.
func (c *Client) Run(ctx context.Context, a agents.Agent, args ...string) ([]byte, error) {
	base, _, err := rest.DefaultServerUrlFor(c.config)
	if err != nil {
		return nil, err
	}
	u := base.JoinPath("/api/v1/namespaces", c.namespace, "pods", a.Pod, "exec")
	u.RawQuery = url.Values{"container": {container}, "stdout": {"true"}, "stderr": {"true"}, "command": append([]string{program}, args...)}.Encode()
	// The API servers of all versions that Fingerpost runs on speak WebSocket here; SPDY is not needed.
	executor, err := remotecommand.NewWebSocketExecutor(c.config, http.MethodGet, u.String())
	if err != nil {
		return nil, err
	}
	var out, errs limitedBuffer
	err = executor.StreamWithContext(ctx, remotecommand.StreamOptions{Stdout: &out, Stderr: &errs})
	if err != nil {
		return nil, c.explain(ctx, err, a, strings.TrimSpace(errs.String()))
	}
	return out.Bytes(), nil
}

// explain returns an error that says what to do. said is what the program wrote to standard error.
func (c *Client) explain(ctx context.Context, err error, a agents.Agent, said string) error {
	var exit exec.CodeExitError
	hasExited := errors.As(err, &exit)
	switch {
	case apierrors.IsForbidden(errors.Unwrap(err)):
		return fmt.Errorf("%w: %w", ErrForbidden, errors.Unwrap(err))
	case a.Ending:
		return fmt.Errorf("its pod %s is being replaced", a.Pod)
	case exit.Code == ExitNoAgent, exit.Code == 1 && strings.Contains(said, "no agent at "): // v0.2.0 exits with 1
		return fmt.Errorf("its pod %s is starting, or is being replaced; kubectl -n %s get pod %[1]s tells", a.Pod, c.namespace)
	case hasExited && strings.Contains(said, "unknown command"): // older releases lack RequestCommand
		return fmt.Errorf("it is of an earlier release, which cannot be asked this way: upgrade it, or use kubectl -n %s exec %s -- %s", c.namespace, a.Pod, program)
	case !hasExited && c.isStopped(ctx, a):
		return fmt.Errorf("its container does not run; kubectl -n %s logs %s --previous says why", c.namespace, a.Pod)
	case said != "":
		return errors.New(strings.TrimPrefix(said, "fingerpost: "))
	}
	return fmt.Errorf("run %s in pod %s/%s: %w", program, c.namespace, a.Pod, err)
}

// isStopped reports whether the pod's status shows that the agent's container is not running.
func (c *Client) isStopped(ctx context.Context, a agents.Agent) bool {
	var pod corev1.Pod
	err := c.api.Get(ctx, "/api/v1/namespaces/"+c.namespace+"/pods/"+a.Pod, &pod)
	return err == nil && slices.ContainsFunc(pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
		return s.Name == container && s.State.Running == nil
	})
}

// limitedBuffer refuses more than maxAnswer bytes.
type limitedBuffer struct{ bytes.Buffer }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if b.Len()+len(p) > maxAnswer {
		return 0, fmt.Errorf("the answer is longer than %d MB", maxAnswer>>20)
	}
	return b.Buffer.Write(p)
}
