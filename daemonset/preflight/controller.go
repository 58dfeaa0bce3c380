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

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/kubeclient"
)

// expiresSoon is how long before its end a CA is reported.
const expiresSoon = 30 * 24 * time.Hour

// readController reads the controller's Deployment. Without the right to see it the cluster is checked as if
// there were no controller.
func (c *cluster) readController(ctx context.Context) {
	var d appsv1.Deployment
	switch err := c.Get(ctx, c.inAgentsNamespace("apps/v1", "deployments", protocol.ControllerName), &d); {
	case err == nil:
		c.controller = &d
	case kubeclient.Code(err) != http.StatusNotFound:
		c.add("controller", Unknown, reason(err), "")
	}
}

// inAgentsNamespace returns the path of an object in the agents' namespace. The group of core objects is "v1".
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
		if c.installed && !c.has(about) {
			c.add(about, Good, "off", "")
		}
		return
	}
	want := int32(1)
	if r := c.controller.Spec.Replicas; r != nil {
		want = *r
	}
	logs := "kubectl -n " + c.agents + " logs deployment/" + protocol.ControllerName + " says why"
	switch ready := c.controller.Status.ReadyReplicas; {
	case want == 0:
		c.add(about, Missing, "it is scaled to 0 replicas", "pods in namespaces with Pod Security get no token checked, and the webhook does not answer: kubectl -n "+c.agents+" scale deployment/"+protocol.ControllerName+" --replicas 2")
	case ready == 0:
		c.add(about, Missing, fmt.Sprintf("none of %d replicas answers", want), "new pods in namespaces with Pod Security cannot reach their agent, and the webhook injects nothing: "+logs)
	case ready < want:
		c.add(about, Note, fmt.Sprintf("%d of %d replicas answer", ready, want), logs)
	default:
		c.add(about, Good, fmt.Sprintf("%d of %d replicas answer", ready, want), "")
	}
	c.checkCA(ctx)
}

// checkCA checks the certificate that clients of the agents trust.
func (c *cluster) checkCA(ctx context.Context) {
	const about = "certificates"
	var m corev1.ConfigMap
	if err := c.Get(ctx, c.inAgentsNamespace("v1", "configmaps", protocol.CAName), &m); err != nil {
		if kubeclient.Code(err) == http.StatusNotFound {
			c.add(about, Missing, "there is no ConfigMap "+c.agents+"/"+protocol.CAName, "pods in namespaces with Pod Security do not start: the controller creates it, and its log says why it does not")
			return
		}
		c.add(about, Unknown, reason(err), "")
		return
	}
	ends, err := lastEnd([]byte(m.Data[protocol.CAKey]))
	left := time.Until(ends)
	found := "the CA is valid until " + ends.UTC().Format(time.DateOnly)
	renew := "delete the Secret " + c.agents + "/" + protocol.CAName + ", unless cert-manager or an administrator keeps it, and the controller makes a new CA"
	switch {
	case err != nil:
		c.add(about, Missing, fmt.Sprintf("%s in ConfigMap %s/%s: %v", protocol.CAKey, c.agents, protocol.CAName, err), "clients cannot verify their agent; the controller's log says more")
	case left <= 0:
		c.add(about, Missing, "the CA has expired on "+ends.UTC().Format(time.DateOnly), "clients refuse their agent, and the API server the webhook: "+renew)
	case left < expiresSoon:
		c.add(about, Note, found, renew)
	default:
		c.add(about, Good, found, "")
	}
}

// lastEnd returns the end of the certificate that is valid for the longest time.
func lastEnd(bundle []byte) (last time.Time, err error) {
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
		return last, errors.New("there is no certificate")
	}
	return last, nil
}
