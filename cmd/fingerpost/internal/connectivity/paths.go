package connectivity

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/daemonset/injection"
)

// Path names, in display order. They appear in JSON output and must not change; pathTitles has the text for tables.
const (
	pathDirect      = "direct, without Fingerpost"
	pathRedirected  = "redirected to the sidecar"
	pathSidecarPort = "the sidecar's port 15001"
	pathSameNode    = "to a pod of the same node"
	pathOtherNode   = "to a pod of another node"
	pathGRPC        = "gRPC's xDS client, no sidecar"
	pathGRPCByTLS   = "gRPC's xDS client, agent by TLS"
	pathRestricted  = "sidecar, Pod Security restricted"
)

var paths = []string{pathDirect, pathRedirected, pathSidecarPort, pathSameNode, pathOtherNode, pathGRPC, pathGRPCByTLS, pathRestricted}

var pathTitles = map[string]string{
	pathSidecarPort: "sidecar port 15001",
	pathSameNode:    "to a pod on the same node",
	pathOtherNode:   "to a pod on another node",
	pathGRPC:        "proxyless gRPC",
	pathGRPCByTLS:   "proxyless gRPC, xDS over TLS",
	pathRestricted:  "sidecar, restricted Pod Security",
	pathServers:     "server startup",
}

// pathServers is the path of the row that reports servers that did not start.
const pathServers = "start of the servers"

// pathUnready is the path of the row that lists the nodes for which the other rows prove nothing.
const pathUnready = "nodes without a ready agent"

// Title returns the name of the row's path for display.
func (r Row) Title() string { return cmp.Or(pathTitles[r.Path], r.Path) }

const sidecarPort = "passthrough:///127.0.0.1:15001"

// service returns the name and port that applications dial.
func (t *test) service() string { return address("server." + t.Namespace) }

// clients returns one client per client type, and rows for the paths that the cluster does not support.
func (t *test) clients(backends []*corev1.Pod) (clients []client, skipped []Row) {
	skip := func(path, reason, next string) { skipped = append(skipped, Row{path, NotTried, reason, next}) }
	dialed := "dns:///" + t.service()

	sidecar := client{namespace: t.Namespace, name: "sidecar", mode: injection.Envoy}
	if t.redirects {
		sidecar.calls = append(sidecar.calls, Call{Path: pathRedirected, Target: dialed, ToSidecar: true})
	} else {
		skip(pathRedirected, "redirection is disabled", "")
	}
	sidecar.calls = append(sidecar.calls, Call{Path: pathSidecarPort, Target: sidecarPort, Authority: t.service()})
	other := false
	for i, p := range backends {
		call := Call{Path: pathSameNode, Target: sidecarPort, Authority: address(p.Status.PodIP), By: p.Name}
		if i > 0 {
			if other = p.Spec.NodeName != backends[0].Spec.NodeName; !other {
				continue
			}
			call.Path = pathOtherNode
		}
		sidecar.calls = append(sidecar.calls, call)
	}
	if !other {
		skip(pathOtherNode, "both servers run on the same node", "")
	}

	clients = []client{
		{namespace: t.Namespace, name: "direct", calls: []Call{{Path: pathDirect, Target: dialed}}},
		sidecar,
		{namespace: t.Namespace, name: "grpc", mode: injection.GRPC, calls: []Call{{Path: pathGRPC, Target: "xds:///" + t.service()}}},
	}
	if !t.controller {
		const reason, next = "requires the controller, which is not installed", "to enable it, see docs/operations/controller.md"
		skip(pathGRPCByTLS, reason, next)
		skip(pathRestricted, reason, next)
		return clients, skipped
	}
	return append(clients,
		client{namespace: t.Namespace, name: "grpc-tls", mode: injection.GRPC, byTLS: true, calls: []Call{{Path: pathGRPCByTLS, Target: "xds:///" + t.service()}}},
		client{namespace: restricted(t.Namespace), name: "sidecar", mode: injection.Envoy, byTLS: true, calls: []Call{{Path: pathRestricted, Target: sidecarPort, Authority: t.service()}}},
	), skipped
}

// sort orders the rows like paths.
func (t *test) sort() {
	slices.SortStableFunc(t.rows, func(a, b Row) int { return slices.Index(paths, a.Path) - slices.Index(paths, b.Path) })
}
