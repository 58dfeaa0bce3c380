package controller

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/ca"
	"github.com/fingerpost/fingerpost/cmd/fingerpost/internal/controller/tokens"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// Values of the "reason" label for denied pod certificate requests.
const (
	reasonToken     = "token"
	reasonOtherPod  = "other_pod"
	reasonOtherNode = "other_node"
	reasonPodGone   = "pod_gone"
	reasonCSR       = "csr"
)

// signPodCertificate issues a certificate for a pod on the requesting agent's node.
func (c *Controller) signPodCertificate(ctx context.Context, agent protocol.PodIdentity, request *protocol.PodCertificateRequest) (*protocol.Certificate, error) {
	pod, err := c.authenticatePod(ctx, agent, request)
	if err != nil {
		return nil, err
	}
	identity := identityOf(pod)
	certificate, err := c.authorities.SignPod(request.CSR, identity)
	var bad *ca.RequestError
	if errors.As(err, &bad) {
		return nil, c.refusePod(agent, reasonCSR, err)
	}
	if err == nil {
		c.log.Debug("issued pod certificate", "node", agent.Node, "pod", pod.Namespace+"/"+pod.Name, "workload", identity.Workload)
	}
	return certificate, err
}

// authenticatePod returns the pod that a request is for. It reads the pod from the API server, because a token stays
// valid for a few seconds after its pod is deleted.
func (c *Controller) authenticatePod(ctx context.Context, agent protocol.PodIdentity, request *protocol.PodCertificateRequest) (*corev1.Pod, error) {
	bound, err := c.tokens.Identify(ctx, agent.UID, request.Token)
	name := bound.Namespace + "/" + bound.Pod
	switch {
	case tokens.IsRefused(err):
		return nil, c.refusePod(agent, reasonToken, err)
	case err != nil:
		return nil, err
	case bound.UID != request.UID:
		return nil, c.refusePod(agent, reasonOtherPod, fmt.Errorf("pod %s with UID %s requested the certificate of another pod (UID %.64q)", name, bound.UID, request.UID))
	}
	pod := &corev1.Pod{}
	err = c.api.Get(ctx, "/api/v1/namespaces/"+bound.Namespace+"/pods/"+url.PathEscape(bound.Pod), pod)
	switch {
	case kubeclient.Code(err) == http.StatusNotFound, err == nil && string(pod.UID) != bound.UID:
		return nil, c.refusePod(agent, reasonPodGone, fmt.Errorf("pod %s with UID %s no longer exists", name, bound.UID))
	case err != nil:
		return nil, fmt.Errorf("failed to get pod %s: %w", name, err)
	case pod.Status.Phase == corev1.PodSucceeded, pod.Status.Phase == corev1.PodFailed:
		return nil, c.refusePod(agent, reasonPodGone, fmt.Errorf("pod %s has terminated", name))
	case agent.Node == "" || pod.Spec.NodeName != agent.Node:
		return nil, c.refusePod(agent, reasonOtherNode, fmt.Errorf("pod %s runs on node %q, but the requesting agent runs on node %q", name, pod.Spec.NodeName, agent.Node))
	}
	return pod, nil
}

// refusePod counts and logs a denied request, and returns the error for the agent.
func (c *Controller) refusePod(agent protocol.PodIdentity, reason string, cause error) error {
	c.metrics.refusals.WithLabelValues(reason).Inc()
	if c.refusalLog.Allow() {
		c.log.Warn("denied pod certificate request", "node", agent.Node, "reason", reason, "error", cause)
	}
	return &statusError{http.StatusUnprocessableEntity, cause}
}

func identityOf(pod *corev1.Pod) mtls.Identity {
	return authz.IdentityOf(&kube.Convert(pod).Pod, pod.Spec.ServiceAccountName)
}

// exchangeTrust records the CAs that an agent's sidecars trust, and returns the current bundle.
func (c *Controller) exchangeTrust(_ context.Context, agent protocol.PodIdentity, request *protocol.TrustRequest) (protocol.Trust, error) {
	if c.authorities.Confirm(agent.UID, request.Bundle) {
		c.notifyCAChanged()
	}
	return c.authorities.Trust(), nil
}
