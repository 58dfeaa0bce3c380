// Package bootstrap generates bootstrap configurations for Envoy sidecars and proxyless gRPC clients.
package bootstrap

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"path"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/controller/protocol"
	"github.com/fingerpost/fingerpost/internal/dataplane/bootstrapversion"
	"github.com/fingerpost/fingerpost/xds/internal/agenttls"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// DefaultADSSocket is the default path of the agent's ADS socket.
const DefaultADSSocket = "/run/fingerpost/ads.sock"

// DefaultTokenDir is the default directory of the service account token, for an mTLS sidecar that uses the agent's
// socket.
const DefaultTokenDir = "/run/fingerpost-token"

// UnknownSocket is the file name of the socket that receives calls without a cluster. It is in the same directory as
// the ADS socket.
const UnknownSocket = "unknown.sock"

// maxSocketPath is the longest path that fits sockaddr_un on Linux (unix(7)).
const maxSocketPath = 107

// ErrSotWOnDemand is returned if on-demand clusters are combined with SotW. Envoy supports them only on delta streams.
var ErrSotWOnDemand = errors.New("--clusters on-demand requires --api delta: Envoy does not support on-demand clusters over sotw")

// Options configures a bootstrap. Proxyless gRPC clients use only NodeID, ADSSocket and AgentAddress.
type Options struct {
	// NodeID is <namespace>/<pod name>, or [PodNodeID]. It is required.
	NodeID string
	// ADSSocket is the absolute path of the agent's socket, at most 107 bytes long. The default is [DefaultADSSocket].
	ADSSocket string
	// AgentAddress enables xDS over TLS, for a pod that cannot mount the agent's socket. It is the node's IP address or
	// [NodeAddress], and the client connects to port [protocol.AgentPort]. The directory of ADSSocket must then contain
	// [CAFile], [SDSFile] and [TokenFile] instead of the socket.
	AgentAddress string
	// Clusters is "all" or "on-demand". The default is "on-demand" for delta and "all" for sotw.
	Clusters string
	// API is "delta" (the default) or "sotw".
	API string
	// AdminSocket is the absolute path of the Unix socket for Envoy's admin interface. A name that starts with @ is an
	// abstract socket, which every container in the pod can reach. Empty disables the admin interface.
	AdminSocket string
	// ReadyAddress is the IP address of the readiness listener, or [PodAddress]. Envoy starts listening on ReadyPort
	// once it has received its initial clusters and listeners, and responds to every request with 200. Empty disables
	// the listener.
	ReadyAddress string
	// ReadyPort is the TCP port of the readiness listener. It is required if ReadyAddress is set.
	ReadyPort uint16
	// Redirect makes Envoy listen for redirected connections if redirection is enabled on its node. It requires
	// on-demand clusters. Unless PodUID is set, Envoy then falls back to a connection's original destination while the
	// agent is down, and starts after a minute without an agent.
	Redirect bool
	// Stats selects Envoy's statistics: "calls" (the default) for call metrics and error counters, or "all", which
	// costs 120 kB per called cluster.
	Stats string
	// PodUID enables mTLS. It is the pod's UID, or [PodUID]. Envoy sends the pod's token to the agent to obtain a
	// certificate. It requires on-demand clusters and Envoy 1.40.
	PodUID string
	// TokenDir is the directory that contains [TokenFile] if PodUID is set and AgentAddress is not. The default is
	// [DefaultTokenDir].
	TokenDir string
	// MemoryLimit is the sidecar's memory limit as a decimal number of bytes, or [MemoryLimit]. If PodUID is set, Envoy
	// sheds inbound load before it reaches this limit or 2 GiB. Empty means 2 GiB.
	MemoryLimit string
}

// Environment variables that let a bootstrap embedded in a pod spec refer to values known only at run time. The kubelet
// expands $(NAME) in container arguments and in the values of later variables (Kubernetes, "Define Dependent
// Environment Variables").
const (
	EnvPodNamespace = "FINGERPOST_POD_NAMESPACE"
	EnvPodName      = "FINGERPOST_POD_NAME"
	EnvPodAddress   = "FINGERPOST_POD_IP"
	EnvPodUID       = "FINGERPOST_POD_UID"
	EnvNodeAddress  = "FINGERPOST_NODE_IP"
	EnvMemoryLimit  = "FINGERPOST_MEMORY_LIMIT"
)

// Files required for xDS over TLS.
const (
	CAFile    = protocol.CAKey     // the CA that signs the agents' certificates
	SDSFile   = protocol.SDSKey    // the same CA, as an SDS resource for Envoy
	TokenFile = agenttls.TokenFile // the pod's service account token
)

const (
	podNamespace = "$(" + EnvPodNamespace + ")"

	// PodNodeID expands to the pod's node id when the bootstrap is embedded in a pod spec.
	PodNodeID = podNamespace + "/$(" + EnvPodName + ")"
	// PodAddress expands to the pod's primary IP address.
	PodAddress = "$(" + EnvPodAddress + ")"
	// PodUID expands to the pod's UID.
	PodUID = "$(" + EnvPodUID + ")"
	// NodeAddress expands to the node's primary IP address.
	NodeAddress = "$(" + EnvNodeAddress + ")"
	// MemoryLimit expands to the sidecar's memory limit.
	MemoryLimit = "$(" + EnvMemoryLimit + ")"
)

// check applies defaults, validates the options and returns the namespace from the node id.
func (o *Options) check() (namespace string, err error) {
	if o.NodeID == PodNodeID {
		namespace = podNamespace
	} else if namespace, _, err = resources.ParseNodeID(o.NodeID); err != nil {
		return "", err
	}
	o.ADSSocket = cmp.Or(o.ADSSocket, DefaultADSSocket)
	o.TokenDir = cmp.Or(o.TokenDir, DefaultTokenDir)
	o.API = cmp.Or(o.API, "delta")
	if o.Clusters == "" && o.API == "delta" {
		o.Clusters = "on-demand"
	}
	o.Clusters = cmp.Or(o.Clusters, "all")
	switch {
	case o.Clusters != "all" && o.Clusters != "on-demand":
		return "", fmt.Errorf("invalid clusters %q: must be all or on-demand", o.Clusters)
	case o.API != "delta" && o.API != "sotw":
		return "", fmt.Errorf("invalid api %q: must be delta or sotw", o.API)
	case o.Stats != "" && o.Stats != "calls" && o.Stats != "all":
		return "", fmt.Errorf("invalid stats %q: must be calls or all", o.Stats)
	case o.Clusters == "on-demand" && o.API == "sotw":
		return "", ErrSotWOnDemand
	case o.Redirect && o.Clusters != "on-demand":
		return "", errors.New("redirection requires on-demand clusters")
	case o.PodUID != "" && o.Clusters != "on-demand":
		return "", errors.New("mTLS requires on-demand clusters")
	case !agenttls.ValidDir(o.TokenDir):
		return "", fmt.Errorf("invalid token directory %q: must be an absolute path containing only letters, digits and ._-", o.TokenDir)
	case o.ReadyAddress != "" && o.ReadyPort == 0:
		return "", errors.New("a ready address requires a ready port")
	}
	if a := o.ReadyAddress; a != "" && a != PodAddress {
		if _, err := netip.ParseAddr(a); err != nil {
			return "", fmt.Errorf("invalid ready address %q: must be an IP address", a)
		}
	}
	if limit := o.MemoryLimit; limit != "" && limit != MemoryLimit {
		if n, err := strconv.ParseUint(limit, 10, 64); err != nil || n == 0 {
			return "", fmt.Errorf("invalid memory limit %q: must be a positive number of bytes", limit)
		}
	}
	if a := o.AgentAddress; a != "" {
		if _, err := netip.ParseAddr(a); a != NodeAddress && err != nil {
			return "", fmt.Errorf("invalid agent address %q: must be an IP address", a)
		}
		if dir := path.Dir(o.ADSSocket); !agenttls.ValidDir(dir) {
			return "", fmt.Errorf("invalid CA and token directory %q: must be an absolute path containing only letters, digits and ._-", dir)
		}
	}
	for _, socket := range []string{o.ADSSocket, o.unknownSocket(), o.AdminSocket} {
		if socket == "" {
			continue
		}
		if !path.IsAbs(socket) && (socket != o.AdminSocket || !strings.HasPrefix(socket, "@")) {
			return "", fmt.Errorf("invalid socket path %q: must be absolute", socket)
		}
		if len(socket) > maxSocketPath {
			return "", fmt.Errorf("socket path %q is too long: %d bytes, maximum is %d", socket, len(socket), maxSocketPath)
		}
	}
	return namespace, nil
}

func (o *Options) unknownSocket() string {
	return path.Join(path.Dir(o.ADSSocket), UnknownSocket)
}

// agent returns the agent's TLS endpoint, or nil if the client uses the agent's Unix sockets.
func (o *Options) agent() *agenttls.Agent {
	if o.AgentAddress == "" {
		return nil
	}
	return &agenttls.Agent{Address: o.AgentAddress, Dir: path.Dir(o.ADSSocket)}
}

func (o *Options) node(namespace string) *corev3.Node {
	meta := map[string]*structpb.Value{
		resources.MetaClusters:         structpb.NewStringValue(o.Clusters),
		resources.MetaBootstrapVersion: structpb.NewStringValue(strconv.Itoa(bootstrapversion.Latest)),
	}
	if o.Clusters == "on-demand" {
		unknown := o.unknownSocket()
		if a := o.agent(); a != nil {
			unknown = a.String()
		}
		meta[resources.MetaUnknown] = structpb.NewStringValue(unknown)
	}
	if o.Redirect {
		meta[resources.MetaRedirect] = structpb.NewStringValue("true")
	}
	return &corev3.Node{
		Id: o.NodeID,
		// Envoy requires a node cluster for ADS.
		Cluster:  namespace,
		Metadata: &structpb.Struct{Fields: meta},
	}
}
