package preflight

import (
	"context"
	"fmt"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/internal/agents"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// checkFailing names the pods of agents and controllers that do not start. During an upgrade all nodes may have a ready
// agent all the same.
func (c *cluster) checkFailing(ctx context.Context) {
	const about, shown = "pods that do not start", 3
	failing, err := agents.FindFailing(ctx, c.Client, c.agents)
	if err != nil {
		return // the row agents says why
	}
	for i, f := range failing {
		if i == shown {
			c.add(about, Missing, format.Plural(len(failing)-shown, "more pod"), "")
			break
		}
		c.add(about, Missing, f.String(), fmt.Sprintf("an upgrade goes no further until it starts: correct the cause and upgrade again, or go back by helm rollback; "+
			"kubectl -n %s logs %s says more", c.agents, f.Pod))
	}
}

// Variables checks the environment variables of the installed agents and controller. withoutEffect says which of the
// names set nothing, for the command that the container runs.
func Variables(ctx context.Context, r *Report, config *rest.Config, namespace string, withoutEffect func(command string, names []string) []string) error {
	client, err := kubeclient.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	c := &cluster{Report: r, Client: client, agents: namespace}
	var set appsv1.DaemonSet
	var controller appsv1.Deployment
	// Other rows say if these cannot be read.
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
				r.add("variables of the "+command, Note, strings.Join(texts, " "), "correct the name in the chart's values or in your manifests")
			}
		}
	}
	return nil
}
