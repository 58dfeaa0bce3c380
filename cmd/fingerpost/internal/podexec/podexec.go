// Package podexec reaches the admin API of a cluster's agents through the pods/exec API, like kubectl exec. It runs
// fingerpost in an agent's container, which forwards the request to the agent.
package podexec

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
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
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/text/shell"
)

const (
	// DefaultNamespace is the namespace that agents are installed in by default.
	DefaultNamespace = "fingerpost"
	// RequestCommand is the hidden fingerpost command that sends a request, given by method and path, to the agent in
	// its container. It prints the HTTP status code on one line, followed by the response body.
	RequestCommand = "admin-request"

	container = "agent"
	program   = "/fingerpost"
	// maxResponse is the maximum size of an agent's response, in bytes.
	maxResponse = 64 << 20
)

// ErrForbidden means that the user lacks the RBAC permissions to list the agents' pods or exec into them.
var ErrForbidden = agents.ErrNoExec

// Client reaches the agents of one namespace. It is safe for concurrent use.
type Client struct {
	config    *rest.Config
	api       *kubeclient.Client
	namespace string
}

// New returns a client that uses the credentials in config. The caller must close it.
func New(config *rest.Config, namespace string) (*Client, error) {
	api, err := kubeclient.New(config)
	if err != nil {
		return nil, err
	}
	return &Client{config: config, api: api, namespace: namespace}, nil
}

// Close closes the client's connections.
func (c *Client) Close() { c.api.Close() }

// Namespace returns the namespace of the agents.
func (c *Client) Namespace() string { return c.namespace }

// FindNamespace returns the namespace that agents run in. It returns [DefaultNamespace] if it finds none, or if the
// user cannot list pods in all namespaces.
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

// Agents implements [agents.Client].
func (c *Client) Agents(ctx context.Context) ([]agents.Agent, error) {
	var all []agents.Agent
	err := c.api.EachAgentPod(ctx, c.namespace, func(pod *corev1.Pod) {
		if isAgent(pod) {
			all = append(all, agents.NewAgent(pod))
		}
	})
	if kubeclient.Code(err) == http.StatusForbidden {
		return nil, fmt.Errorf("%w: %w", ErrForbidden, err)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to list the agents in namespace %s: %w", c.namespace, err)
	}
	return agents.OnePerNode(all), nil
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
		return nil, fmt.Errorf("unexpected response from pod %s: starts with %.40q", a.Pod, line)
	case code != http.StatusOK:
		return nil, &agents.RefusedError{Text: strings.TrimSpace(string(body))}
	}
	return body, nil
}

// Run runs fingerpost in an agent's container and returns its standard output.
func (c *Client) Run(ctx context.Context, a agents.Agent, args ...string) ([]byte, error) {
	base, _, err := rest.DefaultServerUrlFor(c.config)
	if err != nil {
		return nil, err
	}
	u := base.JoinPath("/api/v1/namespaces", c.namespace, "pods", a.Pod, "exec")
	u.RawQuery = url.Values{"container": {container}, "stdout": {"true"}, "stderr": {"true"}, "command": append([]string{program}, args...)}.Encode()
	// All supported Kubernetes versions serve exec over WebSocket, so no SPDY fallback is needed.
	executor, err := remotecommand.NewWebSocketExecutor(c.config, http.MethodGet, u.String())
	if err != nil {
		return nil, err
	}
	var out, errs limitedBuffer
	// The WebSocket handshake ignores cancellation, and lasts as long as the API server dials a dead node.
	done := make(chan error, 1)
	go func() {
		done <- executor.StreamWithContext(ctx, remotecommand.StreamOptions{Stdout: &out, Stderr: &errs})
	}()
	select {
	case err = <-done:
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		return nil, c.explain(ctx, err, a, strings.TrimSpace(errs.String()))
	}
	return out.Bytes(), nil
}

// explain converts an exec error into an error that suggests a fix. stderr is the command's standard error.
func (c *Client) explain(ctx context.Context, err error, a agents.Agent, stderr string) error {
	var exit exec.CodeExitError
	hasExited := errors.As(err, &exit)
	switch {
	case apierrors.IsForbidden(errors.Unwrap(err)):
		return fmt.Errorf("%w: %w", ErrForbidden, errors.Unwrap(err))
	case a.Ending:
		return fmt.Errorf("pod %s is being replaced", a.Pod)
	case exit.Code == ExitNoAgent:
		return fmt.Errorf("pod %s is starting or being replaced; see %s",
			a.Pod, shell.Command("kubectl -n %s get pod %s", c.namespace, a.Pod))
	case !hasExited && c.isStopped(ctx, a):
		return fmt.Errorf("the agent's container is not running; see %s",
			shell.Command("kubectl -n %s logs %s --previous", c.namespace, a.Pod))
	case stderr != "":
		return errors.New(strings.TrimPrefix(stderr, "fingerpost: "))
	}
	return fmt.Errorf("failed to run %s in pod %s/%s: %w", program, c.namespace, a.Pod, err)
}

// isStopped reports whether the pod's status shows that the agent's container is not running.
func (c *Client) isStopped(ctx context.Context, a agents.Agent) bool {
	var pod corev1.Pod
	err := c.api.Get(ctx, "/api/v1/namespaces/"+c.namespace+"/pods/"+a.Pod, &pod)
	return err == nil && slices.ContainsFunc(pod.Status.ContainerStatuses, func(s corev1.ContainerStatus) bool {
		return s.Name == container && s.State.Running == nil
	})
}

// limitedBuffer is a buffer whose writes fail beyond maxResponse bytes.
type limitedBuffer struct{ bytes.Buffer }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if b.Len()+len(p) > maxResponse {
		return 0, fmt.Errorf("response exceeds %d MB", maxResponse>>20)
	}
	return b.Buffer.Write(p)
}

// ExitNoAgent is the exit code of [RequestCommand] if no agent listens on the admin socket.
const ExitNoAgent = 3

// NoAgentError makes [RequestCommand] exit with [ExitNoAgent].
type NoAgentError struct{ Err error }

func (e *NoAgentError) Error() string { return e.Err.Error() }
