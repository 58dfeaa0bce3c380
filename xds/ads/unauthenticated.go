package ads

import (
	"maps"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
)

const (
	// unauthenticatedRetention is longer than the two minutes to which gRPC's reconnection backoff grows.
	unauthenticatedRetention = 3 * time.Minute
	// unauthenticatedPods and unauthenticatedNodeBytes bound the memory that rejected clients can occupy.
	unauthenticatedPods      = 256
	unauthenticatedNodeBytes = 16 << 10
)

// Unauthenticated returns the clients that [Options.RequireIdentity] has rejected in the last minutes, one for each
// existing pod that they named, unless that pod has authenticated since. Only ID, Pod, Connected, Identity and Node are set.
func (s *Server) Unauthenticated() []Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.unauthenticated, hasExpired)
	return slices.Collect(maps.Values(s.unauthenticated))
}

func hasExpired(_ string, c Client) bool { return time.Since(c.Connected) > unauthenticatedRetention }

// noteAuthenticated forgets that a pod was rejected.
func (s *Server) noteAuthenticated(pod string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.unauthenticated, pod)
}

// noteUnauthenticated records the rejection of a stream, if it named an existing pod. Nothing else would show the client.
func (s *Server) noteUnauthenticated(node *corev3.Node, caller *Caller) {
	node = trimNode(node)
	if s.opts.Pod == nil || proto.Size(node) > unauthenticatedNodeBytes {
		return
	}
	pod := s.opts.Pod(node)
	if pod == "" {
		return
	}
	s.logOnce("unauthenticated\x00"+pod, func() {
		s.log.Warn("rejected an unauthenticated client", "client", pod, "reason", caller.Reason)
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unauthenticated == nil {
		s.unauthenticated = map[string]Client{}
	}
	maps.DeleteFunc(s.unauthenticated, hasExpired)
	if _, isKnown := s.unauthenticated[pod]; isKnown || len(s.unauthenticated) < unauthenticatedPods {
		s.unauthenticated[pod] = Client{ID: node.GetId(), Pod: pod, Connected: time.Now(), Identity: caller.Identity, Node: node}
	}
}
