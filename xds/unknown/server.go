// Package unknown implements the server behind unknown.sock, where a sidecar sends calls for which it has no cluster.
// The server looks up the target and returns a status that explains the problem:
//
//	neither path nor authority names a destination    UNIMPLEMENTED
//	the authority does not resolve                    UNAVAILABLE, with the reason
//	the target requires on-demand clusters            UNAVAILABLE
//	the agent has not synced yet                      UNAVAILABLE
//	the service is known, but not yet to the sidecar  UNAVAILABLE
//	the caller's namespace has no room for its name   RESOURCE_EXHAUSTED, with the limit
//	discovery of a possible provider is in progress   waits up to a second, then UNAVAILABLE
//	discovery of a possible provider failed           UNAVAILABLE, with the reason and next attempt
//	its pods are not ready or do not list services    UNAVAILABLE, with the reason
//	otherwise                                         UNIMPLEMENTED
//
// gRPC clients treat UNIMPLEMENTED as permanent, so it is returned only after every workload has been discovered.
// Reflection calls are served from the descriptors of the services in the caller's namespace.
//
// Calls to a cluster without endpoints also arrive here, through its placeholder. They fail with the reason or wait for
// a ready pod; see waiting.go.
//
// The socket must serve nothing else, because an application can make its sidecar send any path here.
package unknown

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// NodeHeader is the request header in which a sidecar sends its node id, overwriting any value from the application. An
// authenticated pod ([Options.Caller]) takes precedence over the header.
const NodeHeader = resources.NodeHeader

// recheckInterval is the minimum interval between decisions for a waiting call.
const recheckInterval = 20 * time.Millisecond

// Knowledge is the server's data source. All methods must be safe for concurrent use and must not block.
type Knowledge interface {
	// Lookup returns the current state of a service in a namespace. The server does not call it, because Resolve
	// returns the same information.
	Lookup(namespace, service string) resources.Answer
	// Names returns the services of a namespace, sorted.
	Names(namespace string) []string
	// Providers returns the owners that provide a service.
	Providers(namespace, service string) []*nodecache.Owner
	// Resolve resolves a call from the namespace to a gRPC service at the authority.
	Resolve(namespace, authority, service string) resources.Resolution
}

// Options configures a [Server]. The zero value is valid.
type Options struct {
	// Synced reports whether the agent has completed its initial sync. If nil, it is assumed to have.
	Synced func() bool
	// Refresh, if set, applies the changes that the agent has received but [Knowledge] does not reflect yet. It is
	// called before a synced agent returns UNIMPLEMENTED.
	Refresh func()
	// Form returns the cluster mode of the sidecar with the given node id. pod is the authenticated caller, if any. If
	// Form is nil, all sidecars use [resources.AllClusters].
	Form func(node, pod string) resources.ClusterMode
	// Domain is the cluster's DNS domain. Empty means [resources.DefaultClusterDomain].
	Domain string
	// Hurry, if set, prioritizes the discovery of owners that a call is waiting for. It must not block.
	Hurry func([]nodecache.OwnerKey)
	// Credentials, if set, let Caller authenticate the peer.
	Credentials credentials.TransportCredentials
	// Server holds additional gRPC server options. With [grpc.Creds] in place of Credentials, calls with an unknown
	// grpc-encoding fail with UNIMPLEMENTED.
	Server []grpc.ServerOption
	// Caller, if set, returns the authenticated calling pod as "namespace/name", or "". It takes precedence over
	// [NodeHeader]. An error fails the call.
	Caller func(context.Context) (pod string, err error)
	// Deliver, if set, pushes a cluster to a sidecar that will not request it. It must not block.
	Deliver func(node, cluster string)
	// Called, if set, receives the cluster of each call, which was a placeholder or missing.
	Called func(namespace string, clusters ...string)
	// Refusal, if set, returns a gRPC status error if a limit keeps a cluster from a namespace's sidecars.
	Refusal func(namespace, cluster string) error
	// Describe, if set, queries one of an owner's pods for descriptors that are not cached. It returns a response with
	// files, or an error.
	Describe func(context.Context, *nodecache.Owner, uint16, *reflectionv1.ServerReflectionRequest) (*reflectionv1.ServerReflectionResponse, error)
	// Patience is how long a call waits for discovery that is in progress. Zero means 1 second.
	Patience time.Duration
	// MaxWaiting is the maximum number of a namespace's calls waiting for discovery, and a quarter of the total.
	// Further calls fail without waiting. Zero means 256.
	MaxWaiting int
	// Readiness reports whether a requested cluster has endpoints. It must not block. If nil, all clusters are assumed
	// to have endpoints.
	Readiness func(namespace, cluster string) resources.Readiness
	// Waits limits the calls that wait for a ready pod. If nil, the server uses its own with the default limits.
	Waits *Waits
	// MaxReflection is the maximum number of a namespace's concurrent reflection streams, and a quarter of the total.
	// Further streams fail with RESOURCE_EXHAUSTED. Zero means 64.
	MaxReflection int
}

// Server handles calls that have no cluster. All methods are safe for concurrent use.
type Server struct {
	knowledge  Knowledge
	options    Options // with defaults
	grpc       *grpc.Server
	waiting    *Waits        // calls that wait for discovery
	reflecting *Waits        // reflection streams
	describing *Waits        // queries through Options.Describe
	described  notify.Signal // one of those has ended
	drain      func()        // closes draining, once
	draining   chan struct{} // closed when another agent takes over
}

// New returns a server that is not serving yet.
func New(k Knowledge, o Options) *Server {
	if o.Synced == nil {
		o.Synced = func() bool { return true }
	}
	if o.Form == nil {
		o.Form = func(string, string) resources.ClusterMode { return resources.AllClusters }
	}
	if o.Deliver == nil {
		o.Deliver = func(string, string) {}
	}
	if o.Hurry == nil {
		o.Hurry = func([]nodecache.OwnerKey) {}
	}
	if o.Caller == nil {
		o.Caller = func(context.Context) (string, error) { return "", nil }
	}
	if o.Patience <= 0 {
		o.Patience = time.Second
	}
	if o.MaxWaiting <= 0 {
		o.MaxWaiting = 256
	}
	if o.MaxReflection <= 0 {
		o.MaxReflection = 64
	}
	if o.Readiness == nil {
		o.Readiness = func(string, string) resources.Readiness { return resources.Readiness{} }
	}
	if o.Waits == nil {
		o.Waits = NewWaits(WaitLimits{})
	}
	s := &Server{
		knowledge: k, options: o,
		waiting:    newShares(o.MaxWaiting),
		reflecting: newShares(o.MaxReflection),
		describing: newShares(maxNamespaceQueries),
		draining:   make(chan struct{}),
	}
	s.drain = sync.OnceFunc(func() { close(s.draining) })
	grpcOptions := append(serverOptions(o.Credentials), grpc.UnknownServiceHandler(s.handle))
	s.grpc = grpc.NewServer(append(grpcOptions, o.Server...)...)
	return s
}

// Serve accepts calls on the listener until [Server.Stop] is called, then closes the listener and returns nil.
func (s *Server) Serve(l net.Listener) error { return s.grpc.Serve(l) }

// Stop fails all calls with UNAVAILABLE and makes every Serve return.
func (s *Server) Stop() { s.grpc.Stop() }

// Drain stops accepting calls, tells clients to reconnect and lets active calls finish. Calls waiting for a ready pod
// are retried at the successor agent. Drain returns when all connections are closed or Stop is called.
func (s *Server) Drain() {
	s.drain()
	s.grpc.GracefulStop()
}

// handle serves one call. It reads request messages only for reflection, so the response never depends on how much the
// caller sends.
func (s *Server) handle(_ any, stream grpc.ServerStream) error {
	ctx := stream.Context()
	path, _ := grpc.Method(ctx)
	md, _ := metadata.FromIncomingContext(ctx)
	pod, err := s.options.Caller(ctx)
	if err != nil {
		return err
	}
	node, cluster, _ := strings.Cut(first(md, NodeHeader), " ")
	if err := intake.Identify(ctx, intake.TenantOf(pod, node)); err != nil {
		return err
	}
	call := Call{Node: cmp.Or(pod, node), Authority: first(md, ":authority"), Path: path, Form: s.options.Form(node, pod), Domain: s.options.Domain}
	namespace, _, _ := strings.Cut(call.Node, "/")
	route := resources.RouteByName(resources.Call{Namespace: namespace, Authority: call.Authority, Path: path, Form: resources.OnDemand})
	called := cmp.Or(cluster, route.Cluster)
	if s.options.Called != nil {
		s.options.Called(namespace, called)
	}
	if cluster != "" {
		// A redirected call is explained by the address that was dialed, whatever its authority.
		if call.Authority = s.options.Readiness(namespace, cluster).Dialed; call.Authority == "" {
			return s.handleUnready(stream, call.Node, pod, cluster)
		}
	}
	d := s.decide(call)
	if d.Reflection {
		return s.reflect(d.namespace, pod, stream)
	}
	// A call that came through a placeholder can be retried, because its cluster may have endpoints by then.
	canRetry := strings.HasSuffix(node, "/"+resources.AnyPod)
	if d, err = s.awaitChange(ctx, call, d, canRetry, pod); err != nil {
		return status.FromContextError(err).Err()
	}
	if d.Deliver != "" {
		s.options.Deliver(call.Node, d.Deliver)
	}
	if d.Known && s.options.Refusal != nil {
		if err := s.options.Refusal(namespace, called); err != nil {
			return err
		}
	}
	if d.Known && canRetry {
		return s.requestRetry(stream, applyTime, d.Status.Message())
	}
	return d.Status.Err()
}

// decide is like [Decide], but confirms UNIMPLEMENTED with current knowledge, because clients do not retry it.
func (s *Server) decide(call Call) Decision {
	synced := s.options.Synced()
	d := Decide(s.knowledge, synced, call)
	if d.Status.Code() != codes.Unimplemented || !synced || s.options.Refresh == nil {
		return d
	}
	s.options.Refresh()
	return Decide(s.knowledge, synced, call)
}

// awaitChange waits while the decision is likely to change: until discovery finishes and no awaited pod is starting.
// pod is the authenticated caller, if any.
func (s *Server) awaitChange(ctx context.Context, call Call, d Decision, canRetry bool, pod string) (Decision, error) {
	timeout := s.options.Patience
	namespace, _, _ := strings.Cut(call.Node, "/")
	switch {
	case d.Wait > 0 && canRetry:
		done, err := s.options.Waits.add(namespace, pod)
		if err != nil {
			return d, nil
		}
		defer done()
		timeout = max(timeout, d.Wait)
	case len(d.Pending) == 0:
		return d, nil
	default:
		done, err := s.waiting.add(namespace, pod)
		if err != nil {
			s.options.Hurry(d.Pending)
			return d, nil
		}
		defer done()
	}
	return s.wait(ctx, call, d, canRetry, timeout)
}

// wait reevaluates the call on each change, until nothing is pending or the timeout expires.
func (s *Server) wait(ctx context.Context, call Call, d Decision, canRetry bool, timeout time.Duration) (Decision, error) {
	end := time.NewTimer(timeout)
	defer end.Stop()
	draining := s.draining
	if !canRetry {
		draining = nil
	}
	var prioritized []nodecache.OwnerKey
	for {
		if len(d.Pending) > 0 && !slices.Equal(d.Pending, prioritized) {
			prioritized = d.Pending
			s.options.Hurry(d.Pending)
		}
		if d.changed != nil {
			select {
			case <-d.changed:
			case <-draining:
				d.Known = true // retry at the successor agent
				return d, nil
			case <-end.C:
				return s.decide(call), nil
			case <-ctx.Done():
				return d, ctx.Err()
			}
		}
		if d = s.decide(call); len(d.Pending) == 0 && d.Wait == 0 {
			return d, nil
		}
		select {
		case <-time.After(recheckInterval):
		case <-end.C:
			return d, nil
		case <-ctx.Done():
			return d, ctx.Err()
		}
	}
}

func first(md metadata.MD, key string) string {
	if v := md.Get(key); len(v) > 0 {
		return v[0]
	}
	return ""
}
