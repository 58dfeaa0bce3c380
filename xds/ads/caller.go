package ads

import (
	"context"
	"net"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/backoff"
	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads/internal/limit"
)

// DefaultIdentityWait is how long a client waits for the agent to learn about its pod. The kubelet reports a pod's IP
// address about a second after it is assigned.
const DefaultIdentityWait = 5 * time.Second

// identityRetryInterval is how often the server retries authentication for a client that was served before its pod was
// known.
const identityRetryInterval = time.Second

var errPodKnown = status.Error(codes.Unavailable, "the agent has identified this client's pod; reconnect")

// Authenticator identifies the pod at the other end of a connection. It must be safe for concurrent use and must not
// block.
type Authenticator interface {
	Prove(net.Conn) Caller
}

// Caller is the client at the other end of a connection.
type Caller struct {
	// Identity is the caller's pod, or the reason why authentication failed.
	Identity
	// Network is the cookie of the caller's network namespace (SO_NETNS_COOKIE, Linux 5.14). User is the caller's UID
	// in the agent's user namespace (SO_PEERCRED, unix(7)). If Network is 0, both are unknown.
	Network uint64
	User    uint32
	// Pending is set if authentication failed only because the agent has not seen the pod yet.
	Pending bool
	// ProcessOf is the pod that a pending caller's process is known to run in, although the pod's address is missing or
	// outdated. That can last as long as an API server outage, so the caller may name this pod.
	ProcessOf string
	// Operator is set for an administrator's command, which has no pod and acts for the pod that it names.
	Operator bool
}

// Identity is a client's pod and the method that authenticated it.
type Identity struct {
	Pod    string `json:"pod"`
	Method string `json:"method"` // cgroup, netns, pidfd, token or none
	// Reason explains why authentication failed, or notes that node.id names a different pod.
	Reason string `json:"reason"`
}

// MethodToken is the [Identity.Method] of a client that authenticated with its service account token.
const MethodToken = "token"

type callerKey struct{}

// WithCaller returns a context for a call that carries its own credentials. The caller overrides the identity of the
// connection, which several pods may share. The client's node.id must match the caller's pod.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller of a gRPC call. It does not block.
func CallerOf(ctx context.Context) Caller {
	if c, ok := ctx.Value(callerKey{}).(Caller); ok {
		return c
	}
	if c := connectionOf(ctx); c != nil {
		return c.authenticate()
	}
	return Caller{Identity: Identity{Method: "none", Reason: "client authentication is disabled"}}
}

// Caller returns the calling pod as "namespace/name", or "" if the caller is not authenticated. It returns an error if
// the server would reject a stream from this caller.
func (s *Server) Caller(ctx context.Context) (pod string, err error) {
	caller := CallerOf(ctx)
	if caller.Pod != "" || caller.Operator || !s.opts.RequireIdentity {
		return caller.Pod, nil
	}
	if caller.ProcessOf == "" {
		return "", s.refuseUnauthenticated(&caller)
	}
	return caller.ProcessOf, nil
}

func (s *Server) refuseUnauthenticated(caller *Caller) error {
	s.metrics.unauthenticated.Inc()
	code := codes.Unauthenticated
	if caller.Pending {
		code = codes.Unavailable
	}
	return status.Errorf(code, "failed to authenticate the client's pod: %s; "+
		"use xDS over TLS, or start the agent with --require-identity=false", caller.Reason)
}

// authenticate returns the stream's caller. If the pod is not known yet, it waits for IdentityWait and until the server
// is ready, because no client gets a response before then anyway.
func (st *stream) authenticate(node *corev3.Node) (Caller, error) {
	o := &st.server.opts
	begin := time.Now()
	retry := backoff.Doubling(10*time.Millisecond, 200*time.Millisecond)
	for {
		caller := CallerOf(st.ctx)
		waited, ready := time.Since(begin), st.server.isReady()
		namesOwnPod := caller.ProcessOf != "" && caller.ProcessOf == node.GetId()
		switch {
		case caller.Pod != "", caller.Operator, !caller.Pending && !o.RequireIdentity:
			return caller, nil
		case !caller.Pending, waited >= o.IdentityWait && ready && o.RequireIdentity && !namesOwnPod:
			st.server.noteUnauthenticated(node, &caller)
			return caller, st.server.refuseUnauthenticated(&caller)
		case waited >= o.HoldLimit && !ready:
			return caller, st.server.heldError()
		case waited >= o.IdentityWait && ready:
			return caller, nil
		}
		intake.Yield(st.ctx)
		select {
		case <-time.After(retry.Step()):
		case <-st.ctx.Done():
			return caller, status.FromContextError(st.ctx.Err()).Err()
		}
	}
}

// isPodPending reports whether the client was served before its pod was known.
func (st *stream) isPodPending() bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.caller.Pending
}

// identifyClient authenticates the client on its first request and obtains its [View].
func (st *stream) identifyClient(node *corev3.Node) error {
	st.mu.Lock()
	known := st.node != nil
	st.mu.Unlock()
	if known {
		return nil
	}
	if node == nil {
		node = &corev3.Node{}
	}
	if err := checkNode(node); err != nil {
		return err
	}
	nodeID := node.GetId()
	caller, err := st.authenticate(node)
	if err != nil {
		return err
	}
	if caller.Method == MethodToken && caller.Pod != nodeID {
		st.server.metrics.mismatches.Inc()
		return status.Errorf(codes.PermissionDenied, "node.id %.300q does not match the token's pod %s; fix node.id in the bootstrap", nodeID, caller.Pod)
	}
	// Limits and rejections are tracked per pod. The key prefix prevents an unauthenticated client from using up a
	// pod's quota by claiming its name.
	client := limit.Client{Key: nodeID, Name: nodeID, Network: caller.Network}
	if caller.Pod != "" {
		st.server.noteAuthenticated(caller.Pod)
		client = limit.Client{Key: "\x00" + caller.Pod, Name: caller.Pod, Namespace: namespaceOf(caller.Pod)}
		if caller.Pod != nodeID {
			extensions := node.GetExtensions()
			node = trimNode(node)
			node.Id, node.Extensions = caller.Pod, extensions
		}
	}
	if err := st.usage.SetClient(client); err != nil {
		return err
	}
	if err := intake.Identify(st.ctx, intake.TenantOf(caller.Pod, nodeID)); err != nil {
		return err
	}
	if h := intake.NewHolding(st.ctx); h != nil {
		if err := h.Set(intake.SizeOf(trimNode(node))); err != nil {
			return err
		}
	}
	view, err := st.server.opts.View(ClientInfo{
		Node:    node,
		Delta:   st.delta,
		Proved:  caller.Pod != "",
		Token:   BearerToken(st.ctx),
		Network: caller.Network,
		Context: st.ctx,
	})
	if status.Code(err) == codes.ResourceExhausted {
		return err
	}
	if status.Code(err) == codes.Unavailable {
		if caller.Pod != "" && caller.Pod != nodeID {
			// The client may have reused the IP address of a deleted pod. Force a new connection, which is
			// authenticated again.
			st.server.reportCaller(&caller, nodeID)
			st.closeConnection()
		}
		return err
	}
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	if st.server.opts.Joined != nil {
		intake.Yield(st.ctx)
		st.server.opts.Joined(node, caller)
	}
	if view.Demand == nil {
		view.Wanted = nil
	}
	scopes := st.scopesOf(&view)
	st.server.reportCaller(&caller, nodeID)
	st.mu.Lock()
	st.node, st.nodeID, st.caller, st.key = trimNode(node), nodeID, caller, client.Key
	st.view, st.scopes = view, scopes
	st.module = newModuleState(view.Module, st.delta)
	ended := st.ended
	st.mu.Unlock()
	if ended {
		view.close()
	}
	return nil
}

// namespaceOf returns the namespace of a pod ("namespace/name"), or "" if pod is empty.
func namespaceOf(pod string) string {
	namespace, _, _ := strings.Cut(pod, "/")
	return namespace
}

// BearerToken returns the bearer token of a gRPC call (RFC 6750, 2.1) without verifying it. It returns "" unless the
// call has exactly one authorization header and that header uses the Bearer scheme.
func BearerToken(ctx context.Context) string {
	if values := metadata.ValueFromIncomingContext(ctx, "authorization"); len(values) == 1 {
		if token, ok := strings.CutPrefix(values[0], "Bearer "); ok {
			return strings.TrimSpace(token)
		}
	}
	return ""
}

// reportCaller counts a new stream, and logs a warning if node.id names a different pod.
func (s *Server) reportCaller(caller *Caller, nodeID string) {
	s.metrics.callers.WithLabelValues(caller.Method).Inc()
	if caller.Pod != "" && caller.Pod != nodeID {
		s.metrics.mismatches.Inc()
		s.logOnce("identity\x00"+caller.Pod+"\x00"+nodeID, func() {
			s.log.Warn("client node.id does not match its authenticated pod; serving the authenticated pod's resources", "client", nodeID, "pod", caller.Pod)
		})
	}
}

const (
	// maxNode is the maximum size in bytes of the node in a first request. Envoy includes about 100 kB of extensions,
	// which the server discards.
	maxNode = 1 << 20
	// maxNodeID is the maximum length of node.id. A Kubernetes "namespace/pod" name is at most 317 bytes.
	maxNodeID = 1 << 10
)

func checkNode(node *corev3.Node) error {
	if n := len(node.GetId()); n > maxNodeID {
		return status.Errorf(codes.InvalidArgument, "node.id is too long: %d bytes, maximum is %d", n, maxNodeID)
	}
	if n := proto.Size(node); n > maxNode {
		return status.Errorf(codes.InvalidArgument, "node is too large: %d bytes, maximum is %d", n, maxNode)
	}
	return nil
}

// trimNode returns only the node fields that the server retains for the lifetime of the stream.
func trimNode(node *corev3.Node) *corev3.Node {
	return &corev3.Node{
		Id: node.GetId(), Cluster: node.GetCluster(), Metadata: node.GetMetadata(), Locality: node.GetLocality(),
		UserAgentName: node.GetUserAgentName(), UserAgentVersionType: node.GetUserAgentVersionType(),
	}
}

// identifyRequest returns the resource type of a request, and identifies the client on the first request. It returns
// false for an unsupported type, in which case the request is ignored.
func (st *stream) identifyRequest(url string, node *corev3.Node) (xds.Type, bool, error) {
	t, ok := xds.TypeOf(url)
	switch {
	case st.only != aggregated && url != "" && url != st.only.URL():
		return 0, false, status.Errorf(codes.InvalidArgument, "invalid type_url %q: this stream only serves %s", url, st.only.URL())
	case st.only != aggregated:
		t, ok = st.only, true
	case url == "":
		return 0, false, status.Error(codes.InvalidArgument, "type_url is required on an aggregated stream")
	}
	return t, ok, st.identifyClient(node)
}
