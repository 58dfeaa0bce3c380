package tlsstatus

import (
	"fmt"
	"slices"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// maxIdentityPorts limits the ports that are reported per pod.
const maxIdentityPorts = 100

// enforcement is what a node knows about the protection of a pod.
type enforcement struct {
	blocksPlaintext bool
	isConfigured    bool // the sidecar is connected, and has rejected nothing
	hasStuckTunnels bool
	servicePorts    []uint16 // see [Sources.serviceOnlyPorts]
}

// addIdentityPorts adds whether the pod can trust the identity header on each of its identity ports.
func addIdentityPorts(row *mtls.PodStatus, pod *nodecache.Pod, e enforcement) {
	if pod.InvalidIdentityPorts {
		row.Problems = append(row.Problems, "it accepts no tunnels, because the annotation "+annotations.IdentityPorts+
			" is invalid; "+correctPorts)
	}
	for _, port := range pod.IdentityPorts[:min(len(pod.IdentityPorts), maxIdentityPorts)] {
		reason, message := whyNotGuaranteed(pod, port, e)
		row.IdentityPorts = append(row.IdentityPorts, mtls.IdentityPort{Port: port, Guaranteed: reason == "", Reason: reason})
		if reason != "" {
			row.Problems = append(row.Problems,
				fmt.Sprintf("the caller's identity is NOT guaranteed on port %d: %s", port, message))
		}
	}
}

// whyNotGuaranteed returns a [mtls.IdentityPort.Reason] with its message, or empty strings.
func whyNotGuaranteed(pod *nodecache.Pod, port uint16, e enforcement) (reason, message string) {
	alsoIn := func(annotation string) string { return "the port is also in " + annotation + "; remove it there" }
	switch {
	case pod.TLS == nodecache.TLSDisabled:
		return "no-mtls", "the pod has no sidecar with mTLS; " + enableTLS + "=" + mtls.Strict
	case !pod.RequiresTLS():
		return "not-strict", "the pod accepts plaintext; set the label " + mtls.Label + "=" + mtls.Strict
	case slices.Contains(pod.PlaintextPorts, port):
		return "plaintext-port", alsoIn(annotations.PlaintextPorts)
	case pod.Excludes(port):
		return "excluded-port", alsoIn(annotations.ExcludePorts)
	case slices.Contains(e.servicePorts, port):
		return "service-port", "it is a port of the pod's Service, but not of the pod; list the targetPort instead"
	case !e.blocksPlaintext:
		return "not-enforced", "the node does not enforce strict mode for the pod; see fingerpost status"
	case !e.isConfigured:
		return "not-configured", "the sidecar may have an earlier configuration; see fingerpost proxies"
	case e.hasStuckTunnels:
		return "tunnel-not-closed", "earlier tunnels could not be closed; restart the pod"
	}
	return "", ""
}

// serviceOnlyPorts returns the ports of a pod's Services that the pod does not declare, and that no Service targets.
func (s Sources) serviceOnlyPorts(uid string) (ports []uint16) {
	pod, _ := s.Directory.AnyPodView(uid)
	for _, e := range pod.Endpoints {
		for _, p := range e.Service.KubeService.Ports {
			isTarget := func(e nodecache.PodEndpoint) bool { return e.Service.HasPort(p.Port) }
			if !slices.Contains(pod.Ports, p.Port) && !slices.ContainsFunc(pod.Endpoints, isTarget) {
				ports = append(ports, p.Port)
			}
		}
	}
	return ports
}
