// Package mtls defines the labels, ports and certificate names for mTLS between pods. Injection, the controller, agents
// and sidecars all use them.
//
//	application ─▶ sidecar ══ mTLS, server name PORT.UID.pod.fingerpost ══▶ sidecar, port 15008 ─▶ application, PORT
//
// A pod's certificate has three names, all set by the controller; see [Identity].
package mtls

import (
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

// Label enables mTLS for a namespace, workload or pod. A pod's label overrides its namespace's label.
const Label = "fingerpost.dev/tls"

// The values of [Label].
const (
	Permissive = "permissive" // mTLS if both pods support it, otherwise plaintext
	Strict     = "strict"     // mTLS for inbound connections, and for outbound calls to gRPC ports
	Disabled   = "disabled"
)

const (
	// Port is the port on which a sidecar accepts mTLS connections.
	Port = 15008
	// PortName is the name of the sidecar's container port. The port, not the label, shows that a pod supports mTLS,
	// because labels can change while a pod runs.
	PortName = "fingerpost-tls"
	// TrustDomain is the trust domain of all SPIFFE IDs. Each cluster's CA signs certificates only for that cluster.
	TrustDomain = "cluster.local"
	// URIPrefix is the prefix of every pod's SPIFFE ID.
	URIPrefix = "spiffe://" + TrustDomain + "/ns/"
	// PortDigits is the fixed width of the port at the start of a server name. Envoy can truncate a string, but not
	// split it.
	PortDigits = 5
	// TunnelProtocol is the ALPN protocol of a raw tunnel: a TLS connection that carries one TCP connection's bytes.
	TunnelProtocol = "fingerpost-tcp"
	// MarkedTunnelProtocol is that of a raw tunnel whose data ends with a mark. Both sidecars need the module.
	MarkedTunnelProtocol = "fingerpost-tcp-2"

	podSuffix      = ".pod.fingerpost"
	workloadSuffix = ".workload.fingerpost"
)

// Identity is the identity in a pod's certificate.
type Identity struct {
	Namespace      string `json:"namespace"`
	ServiceAccount string `json:"serviceAccount"`
	// Workload is the name of the pod's Deployment, StatefulSet or other controller, or the pod's name if it has none.
	Workload string `json:"workload"`
	UID      string `json:"uid,omitempty"` // of the pod
}

// URI returns the SPIFFE ID.
func (i Identity) URI() *url.URL {
	return &url.URL{Scheme: "spiffe", Host: TrustDomain, Path: "/ns/" + i.Namespace + "/sa/" + i.ServiceAccount}
}

// PodName returns the wildcard DNS name that callers verify. It matches every [ServerName] of the pod.
func (i Identity) PodName() string { return "*." + i.UID + podSuffix }

// WorkloadName returns the DNS name that authorization rules match. It is a DNS name because SPIFFE allows only one
// URI.
func (i Identity) WorkloadName() string { return i.Workload + "." + i.Namespace + workloadSuffix }

// ParseIdentity parses the names of a certificate. It returns false if the URI is not a pod's SPIFFE ID.
func ParseIdentity(uri string, dnsNames []string) (i Identity, ok bool) {
	rest, ok := strings.CutPrefix(uri, URIPrefix)
	if !ok {
		return Identity{}, false
	}
	if i.Namespace, i.ServiceAccount, ok = strings.Cut(rest, "/sa/"); !ok {
		return Identity{}, false
	}
	for _, name := range dnsNames {
		if workload, found := strings.CutSuffix(name, "."+i.Namespace+workloadSuffix); found {
			i.Workload = workload
		} else if uid, found := strings.CutSuffix(name, podSuffix); found {
			i.UID = strings.TrimPrefix(uid, "*.")
		}
	}
	return i, true
}

// ServerName returns the TLS server name for calls to a port of the pod with the UID.
func ServerName(uid string, port uint16) string {
	return fmt.Sprintf("%0*d.%s%s", PortDigits, port, uid, podSuffix)
}

// scheduledJob matches the names of a CronJob's Jobs: the CronJob's name, then the minutes since 1970. Dates such as
// 20270131 are smaller numbers, and do not match.
var scheduledJob = regexp.MustCompile(`^(.+)-(2[5-9]|[3-9]\d)\d{6}$`)

// WorkloadOf returns [Identity.Workload] for the kind and name of a nodecache.Workload. The Jobs of a CronJob get the
// CronJob's name, so that one rule covers all runs.
func WorkloadOf(kind, name string) string {
	if kind == "Job" {
		if match := scheduledJob.FindStringSubmatch(name); match != nil {
			return match[1]
		}
	}
	return name
}
