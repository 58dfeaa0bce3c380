//go:build linux

package agent

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc"
	"k8s.io/client-go/rest"

	"github.com/fingerpost/fingerpost/agent/internal/admin"
	"github.com/fingerpost/fingerpost/agent/internal/calls"
	"github.com/fingerpost/fingerpost/agent/internal/lifecycle/handover"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/certificates"
	"github.com/fingerpost/fingerpost/agent/internal/mtls/tlsclients"
	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/cluster/kubeclient"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

// lastUpdateDelay is how long a stopping agent keeps all streams open, so that they deliver its last update.
const lastUpdateDelay = 250 * time.Millisecond

// sockets returns the sockets that only one agent on the node can hold at a time.
func (c *Config) sockets() handover.Paths {
	return handover.Paths{ADS: c.ADSSocket, Unknown: UnknownSocket(c.ADSSocket), Admin: c.AdminSocket}
}

// view implements [ads.Options.View].
func (a *Agent) view(client ads.ClientInfo) (ads.View, error) {
	v, err := a.publisher.View(client)
	if err == nil {
		a.strict.TrackSidecar(client, &v)
		if c, ok := whyUnrecorded(client.Node, nil); ok && !isTool(client.Node) {
			a.calls.NoteUnrecorded(c)
		}
	}
	return v, err
}

// servers returns the factories for the servers behind the sockets.
func (a *Agent) servers(stopAgent func()) handover.Servers {
	return handover.Servers{
		Streams: a.server, Calls: a.calls, CanLease: a.canLease, BeforeRevoking: a.publisher.MergeRules,
		StopAgent: func() {
			if a.publisher.StopSteering() {
				time.Sleep(lastUpdateDelay)
			}
			stopAgent()
		},
		GRPC: func() (*grpc.Server, *unknown.Server) {
			credentials := intake.Credentials{
				TransportCredentials: a.authenticator.Credentials(),
				Budget:               a.clientBudget,
				Tenant:               tenantOf,
			}
			options := append(credentials.ServerOptions(), calls.ServerOptions()...)
			server := ads.NewGRPCServer(a.server, append(options, a.calls.TrackDiscovery())...)
			a.calls.Register(server)
			return server, a.newUnknownServer(unknown.Options{Credentials: credentials, Caller: a.server.Caller})
		},
		Admin: func() *http.Server { return admin.NewServer(a.api.Handler()) },
	}
}

// tenantOf returns the tenant of a new connection to a socket. A pod that the agent does not know yet is its own tenant.
func tenantOf(ctx context.Context) intake.Tenant {
	caller := ads.CallerOf(ctx)
	if caller.Pod == "" && caller.Network != 0 {
		return intake.Tenant{Name: fmt.Sprint("network ", caller.Network)}
	}
	return intake.TenantOf(caller.Pod, "")
}

// newUnknownServer creates a server for calls without a cluster. o specifies how it authenticates callers.
func (a *Agent) newUnknownServer(o unknown.Options) *unknown.Server {
	o.Synced, o.Hurry, o.Form = a.stages.KnowsAllNames, a.prioritizeCollects, a.clusterModeOf
	o.Deliver = func(node, cluster string) { a.server.SubscribeClusters(node, cluster) }
	o.Domain, o.Describe = a.domain, a.queryDescriptors
	o.Waits, o.Refresh = a.waits, a.publisher.PublishChanges
	o.Readiness, o.Called = a.clusterReadiness, a.publisher.KeepClusters
	o.Refusal = a.publisher.Refusal
	return unknown.New(a.resolver(), o)
}

// newController returns a client for the controller, or nil if none is configured. config is for the API server, and is
// nil with a file source.
func (a *Agent) newController(config *rest.Config) (*client.Client, error) {
	c := &a.config
	if c.ClientAddress == "" {
		return nil, nil
	}
	o := client.Options{Namespace: c.LeaseNamespace, Address: c.ControllerAddress, Dir: c.ControllerDir}
	if config != nil {
		var err error
		if o.API, err = kubeclient.New(config); err != nil {
			return nil, err
		}
	}
	return client.New(o), nil
}

// newIssuer creates the issuer of sidecar certificates. controller may be nil.
func (a *Agent) newIssuer(controller *client.Client) *certificates.Issuer {
	if controller == nil {
		return certificates.NewIssuer(nil, a.log, a.registry)
	}
	issuer := certificates.NewIssuer(controller, a.log, a.registry)
	issuer.KeepOutageIn(a.config.StateDir)
	return issuer
}

// newTLSClients returns nil without a controller.
func (a *Agent) newTLSClients(controller *client.Client) *tlsclients.Clients {
	c := &a.config
	if controller == nil {
		return nil
	}
	return tlsclients.New(tlsclients.Options{
		Address: c.ClientAddress, Controller: controller, StateDir: c.StateDir, Node: c.nodeName(), Origins: a.origins,
		Store: a.store, Budget: a.clientBudget, Health: a.health, Logger: a.log, Metrics: a.registry,
	})
}

func (a *Agent) serveTLSClients(ctx context.Context) {
	a.tlsClients.Run(ctx, a.handover.Holding(), tlsclients.Servers{ADS: a.server, Calls: a.calls, Unknown: a.newUnknownServer, Admin: a.api.Handler()})
}

func (a *Agent) resolver() publish.Resolver {
	return publish.Resolver{Compiler: a.compiler, Directory: a.directory}
}

// claimedPod returns the pod that a client claims to be, or "" if it does not exist.
func (a *Agent) claimedPod(node *corev3.Node) string {
	c, err := resources.ParseClient(node)
	if err != nil || a.store.Pod(c.Namespace, c.Pod) == nil {
		return ""
	}
	return c.Namespace + "/" + c.Pod
}

// clusterModeOf returns the cluster mode of the route table that sent a call to unknown.sock, given the node ID in the
// call's header and the authenticated pod. A sidecar with on-demand clusters sends its own ID only after it has reached
// the limit for requesting clusters.
func (a *Agent) clusterModeOf(nodeID, pod string) resources.ClusterMode {
	if strings.HasSuffix(nodeID, "/"+resources.AnyPod) {
		return resources.OnDemand
	}
	c, err := resources.ParseClient(a.server.Node(cmp.Or(pod, nodeID)))
	if err != nil {
		return resources.AllClusters // not connected
	}
	if mode := c.ClusterMode(); mode != resources.OnDemand {
		return mode
	}
	return resources.OnDemandLimited
}

// prioritizeCollects moves the owners to the front of the discovery queue, because a call is waiting for them.
func (a *Agent) prioritizeCollects(keys []nodecache.OwnerKey) {
	for _, key := range keys {
		a.collector.Want(key)
	}
}
