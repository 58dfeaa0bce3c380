package preflight

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
)

const (
	apiServiceName = "v1alpha1.view.fingerpost.dev"
	// openPort is the kubelet's port, which the firewalls of managed control planes allow.
	openPort = 10250
)

// readWebhook returns the injection webhook's configuration, or nil if it is missing or unreadable.
func (c *cluster) readWebhook(ctx context.Context) *admissionv1.MutatingWebhookConfiguration {
	var w admissionv1.MutatingWebhookConfiguration
	path := "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/" + injection.WebhookName
	if c.Get(ctx, path, &w) != nil || len(w.Webhooks) == 0 {
		return nil
	}
	return &w
}

// addBrokenWebhook reports a webhook that did not inject the dry-run pod. err is the API server's response.
func (c *cluster) addBrokenWebhook(w *admissionv1.MutatingWebhookConfiguration, err error) {
	found, effect := "the controller's webhook did not inject a dry-run pod", "labeled pods start without a sidecar"
	if err != nil {
		found, effect = found+": "+err.Error(), "labeled pods are denied"
	}
	f := c.add("injection", Missing, found, effect)
	c.explainUnreachable(f, w.Webhooks[0].ClientConfig.CABundle, deleteWebhook.with(w.Name))
}

// checkAPIService checks the condition that the API server sets after calling the controller's read-only API.
func (c *cluster) checkAPIService(ctx context.Context) {
	const about = "APIService"
	var s struct {
		Spec   struct{ CABundle []byte }
		Status struct{ Conditions []metav1.Condition }
	}
	err := c.Get(ctx, "/apis/apiregistration.k8s.io/v1/apiservices/"+apiServiceName, &s)
	i := slices.IndexFunc(s.Status.Conditions, func(c metav1.Condition) bool { return c.Type == "Available" })
	switch {
	case kubeclient.Code(err) == http.StatusNotFound:
		if c.controller != nil {
			c.add(about, Good, "off", "")
		}
	case err != nil:
		c.add(about, Unknown, reason(err), "")
	case i < 0:
		c.add(about, Unknown, "the API server has not checked "+apiServiceName+" yet", "")
	case s.Status.Conditions[i].Status == metav1.ConditionTrue:
		c.add(about, Good, apiServiceName+" is available", "")
	default:
		condition := s.Status.Conditions[i]
		f := c.add(about, Missing, fmt.Sprintf("%s is unavailable (%s): %s", apiServiceName, condition.Reason, condition.Message),
			"no namespace in the cluster can be deleted, and users without access to the agents cannot use the CLI")
		c.explainUnreachable(f, s.Spec.CABundle, deleteAPIService.with(apiServiceName))
		if !c.lacksController() {
			f.Means += "; to remove the APIService instead, set " + string(valueNoAPIService)
			if f.Command == "" && f.Inspect == "" {
				f.Command = c.upgrade(valueNoAPIService)
			}
		}
	}
}

// explainUnreachable adds to a finding the likely reason that the API server cannot call the controller. bundle is the
// CA bundle of the object that points to the controller, and remove deletes that object.
func (c *cluster) explainUnreachable(f *Finding, bundle []byte, remove template) {
	switch {
	case c.lacksController():
		f.Means += ": the controller was removed, so delete this object too"
		f.Command = c.Shell.command(remove)
	case c.controller != nil && c.controller.Status.ReadyReplicas == 0:
		f.Means += ": no controller replica is ready"
		f.Inspect = c.Shell.command(describeController.with(c.agents))
	case len(bundle) == 0:
		f.Means += ": the controller has not published its CA bundle"
		f.Inspect = c.Shell.command(showControllerLog.with(c.agents))
	case c.controller == nil:
		f.Means += ": allow the port in controller.port from the control plane to the controller's pods"
	default:
		pod := &c.controller.Spec.Template.Spec
		port := httpsPort(pod)
		f.Means += fmt.Sprintf(": allow TCP port %d from the control plane to the controller's pods in firewalls and "+
			"NetworkPolicies, or set controller.port to an open port", port)
		if pod.HostNetwork {
			return
		}
		f.Means += "; if the control plane has no route to pods, set controller.hostNetwork=true with a controller.port " +
			"that is free on the nodes"
		if port != openPort {
			f.Command = c.upgrade(valueOpenPort)
		}
	}
}

// httpsPort returns the port on which the controller serves the webhook and the read-only API, or 0.
func httpsPort(pod *corev1.PodSpec) int32 {
	for _, container := range pod.Containers {
		for _, p := range container.Ports {
			if p.Name == "https" {
				return p.ContainerPort
			}
		}
	}
	return 0
}
