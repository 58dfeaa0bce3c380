package preflight

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

// expiresSoon is how long before its expiry a CA triggers a warning.
const expiresSoon = 30 * 24 * time.Hour

// readController loads the controller Deployment.
func (c *cluster) readController(ctx context.Context) {
	var d appsv1.Deployment
	switch err := c.Get(ctx, c.inAgentsNamespace("apps/v1", "deployments", protocol.ControllerName), &d); {
	case err == nil:
		c.controller = &d
	case kubeclient.Code(err) != http.StatusNotFound:
		c.controllerErr = err
		c.add("controller", Unknown, reason(err), "")
	}
}

// lacksController reports whether the controller is known not to be installed.
func (c *cluster) lacksController() bool { return c.controller == nil && c.controllerErr == nil }

// inAgentsNamespace returns the API path of an object in the agents' namespace. Use groupVersion "v1" for core objects.
func (c *cluster) inAgentsNamespace(groupVersion, resource, name string) string {
	prefix := "/apis/"
	if groupVersion == "v1" {
		prefix = "/api/"
	}
	return prefix + groupVersion + "/namespaces/" + url.PathEscape(c.agents) + "/" + resource + "/" + name
}

// checkController checks the controller, if it is installed, and its CA.
func (c *cluster) checkController(ctx context.Context) {
	const about = "controller"
	if c.controller == nil {
		if c.installed && c.lacksController() {
			c.add(about, Good, "off", "")
		}
		return
	}
	want := int32(1)
	if r := c.controller.Spec.Replicas; r != nil {
		want = *r
	}
	describe := c.Shell.command(describeController.with(c.agents))
	switch ready := c.controller.Status.ReadyReplicas; {
	case want == 0:
		c.add(about, Missing, "scaled to 0 replicas", "pods in namespaces that enforce Pod Security cannot authenticate, and the webhook is unavailable").
			Command = c.Shell.command(scaleController.with(c.agents))
	case ready == 0:
		c.add(about, Missing, fmt.Sprintf("0 of %d replicas ready", want), "new pods in namespaces that enforce Pod Security cannot reach their agent, and the webhook cannot inject sidecars").
			Inspect = describe
	case ready < want:
		c.add(about, Note, fmt.Sprintf("%d of %d replicas ready", ready, want), "").Inspect = describe
	default:
		c.add(about, Good, fmt.Sprintf("%d of %d replicas ready", ready, want), "")
	}
	c.checkCA(ctx)
}

// checkCA checks the CA certificate that xDS clients use to verify their agent.
func (c *cluster) checkCA(ctx context.Context) {
	const about = "certificates"
	logs := c.Shell.command(showControllerLog.with(c.agents))
	var m corev1.ConfigMap
	if err := c.Get(ctx, c.inAgentsNamespace("v1", "configmaps", protocol.CAName), &m); err != nil {
		if kubeclient.Code(err) == http.StatusNotFound {
			c.add(about, Missing, "ConfigMap "+c.agents+"/"+protocol.CAName+" not found", "pods in namespaces that enforce Pod Security cannot start: check the logs of the controller, which creates the ConfigMap").
				Inspect = logs
			return
		}
		c.add(about, Unknown, reason(err), "")
		return
	}
	expiry, err := latestExpiry([]byte(m.Data[protocol.CAKey]))
	left := time.Until(expiry)
	found := "the CA is valid until " + expiry.UTC().Format(time.DateOnly)
	renew := "delete Secret " + c.agents + "/" + protocol.CAName + " so that the controller generates a new CA, unless cert-manager or an administrator manages the Secret"
	switch {
	case err != nil:
		c.add(about, Missing, fmt.Sprintf("%s in ConfigMap %s/%s: %v", protocol.CAKey, c.agents, protocol.CAName, err), "clients cannot verify their agent: check the controller logs").
			Inspect = logs
	case left <= 0:
		c.add(about, Missing, "the CA expired on "+expiry.UTC().Format(time.DateOnly), "clients cannot verify their agent, and the API server cannot verify the webhook: "+renew)
	case left < expiresSoon:
		c.add(about, Note, found, renew)
	default:
		c.add(about, Good, found, "")
	}
}

// latestExpiry returns the latest NotAfter time of the certificates in a PEM bundle.
func latestExpiry(bundle []byte) (last time.Time, err error) {
	for {
		var block *pem.Block
		if block, bundle = pem.Decode(bundle); block == nil {
			break
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return last, err
		}
		if cert.NotAfter.After(last) {
			last = cert.NotAfter
		}
	}
	if last.IsZero() {
		return last, errors.New("no certificate found")
	}
	return last, nil
}
