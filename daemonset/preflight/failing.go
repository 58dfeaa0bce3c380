package preflight

import (
	"context"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/text/format"
)

// checkFailing reports agent and controller pods that fail to start. During an upgrade this can happen even though
// every node still has a ready agent.
func (c *cluster) checkFailing(ctx context.Context) {
	const shown = 3
	about := diagnosis.StartFailed.Check
	failing, err := agents.FindFailing(ctx, c.Client, c.agents)
	if err != nil {
		return // reported by the "agents" check
	}
	for i, f := range failing {
		if i == shown {
			c.add(about, Missing, format.Plural(len(failing)-shown, "more pod"), "")
			break
		}
		c.addProblem(about, f.Problem()).Inspect = c.Shell.command(describePod.with(c.agents, f.Pod))
	}
}

// Variables reports environment variables of the installed agent and controller that have no effect. withoutEffect
// receives the container's command and variable names, and returns a message for each such variable.
func Variables(ctx context.Context, r *Report, config *rest.Config, namespace string, withoutEffect func(command string, names []string) []string) error {
	client, err := kubeclient.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	c := &cluster{Report: r, Client: client, agents: namespace}
	var set appsv1.DaemonSet
	var controller appsv1.Deployment
	// Other checks report read errors.
	_ = c.Get(ctx, c.inAgentsNamespace("apps/v1", "daemonsets", "fingerpost"), &set)
	_ = c.Get(ctx, c.inAgentsNamespace("apps/v1", "deployments", protocol.ControllerName), &controller)
	for command, containers := range map[string][]corev1.Container{"agent": set.Spec.Template.Spec.Containers, "controller": controller.Spec.Template.Spec.Containers} {
		for _, container := range containers {
			if container.Name != command {
				continue
			}
			var names []string
			for _, v := range container.Env {
				names = append(names, v.Name)
			}
			if texts := withoutEffect(command, names); len(texts) > 0 {
				r.add("variables of the "+command, Note, strings.Join(texts, " "), "fix the variable name in your Helm values or manifests")
			}
		}
	}
	return nil
}
