package podrelay

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// heartbeatInterval is the maximum interval between a relay's messages.
	heartbeatInterval = time.Second
	// stallTimeout is how long a caller has to read a message, or the whole list.
	stallTimeout = 30 * time.Second
	// maxLists limits the lists sent concurrently, to bound memory.
	maxLists = 4
	// maxStreams limits streams in total, and maxNodeStreams per node. A node has two agents during a rollout.
	maxStreams, maxNodeStreams = 256, 2
	// A node may open streamBurst streams, and then one per streamInterval, because each stream costs a list.
	streamBurst, streamInterval = 8, 10 * time.Second

	// Per-message limits on encoded pods, in bytes, and on deleted names.
	maxMessageBytes, maxMessageNames = 1 << 20, 1024
)

var errNotCurrent = status.Error(codes.Unavailable, "the relay has no up-to-date watch of all pods")

// ServerStream is the relay's end of a stream.
type ServerStream interface {
	Send(*peerv1.WatchPodsResponse) error
	Recv() (*peerv1.WatchPodsRequest, error)
}

// ServerOptions configures a [Server]. All fields are required.
type ServerOptions struct {
	Release string // this binary's release
	// WatchesAll reports whether the agent watches all pods. IsCurrent reports whether that watch is up to date.
	WatchesAll, IsCurrent func() bool
	// List returns all pods. The pods are at least as new as the last change.
	List func(context.Context) ([]*podrecord.Pod, error)
}

// Server sends the pods of a relay to other agents. It is safe for concurrent use.
type Server struct {
	o       ServerOptions
	lists   chan struct{} // has a value for each list that is being sent
	callers callerSet
}

// callerSet holds the callers of all open streams.
type callerSet struct {
	// mu protects the fields below, and the pending changes of each caller.
	mu       sync.Mutex
	all      []*caller
	limiters map[string]*rate.Limiter // rate limits for new streams, by node
}

type caller struct {
	node    string
	wake    chan struct{}                     // capacity 1
	pending map[nodecache.Name]*podrecord.Pod // unsent changes; nil until the list starts
}

// NewServer returns a server without streams.
func NewServer(o ServerOptions) *Server {
	return &Server{o: o, lists: make(chan struct{}, maxLists), callers: callerSet{limiters: map[string]*rate.Limiter{}}}
}

// Publish sends a pod's new state to all callers. A nil pod means a deletion. Publish does not block, and must not be
// called concurrently.
func (s *Server) Publish(name nodecache.Name, pod *podrecord.Pod) {
	s.callers.mu.Lock()
	defer s.callers.mu.Unlock()
	for _, c := range s.callers.all {
		if c.pending == nil {
			continue
		}
		c.pending[name] = pod
		notify.Wake(c.wake)
	}
}

// Streams returns the number of open streams.
func (s *Server) Streams() int {
	s.callers.mu.Lock()
	defer s.callers.mu.Unlock()
	return len(s.callers.all)
}

// Serve serves one stream to a node's agent. The error is a gRPC status. The caller must close the stream and cancel
// ctx when Serve returns.
func (s *Server) Serve(ctx context.Context, node string, stream ServerStream) error {
	if !s.o.IsCurrent() {
		return errNotCurrent
	}
	c := s.callers.add(node)
	if c == nil {
		return status.Error(codes.ResourceExhausted, "too many streams")
	}
	defer s.callers.remove(c)
	// A blocked Send is only interrupted when Serve returns.
	stalled, done := time.NewTimer(stallTimeout), make(chan error, 1)
	go func() { done <- s.sendPods(ctx, c, stream, stalled) }()
	select {
	case err := <-done:
		return err
	case <-stalled.C:
		return status.Error(codes.DeadlineExceeded, "timed out waiting for the client to read")
	}
}

// sendPods sends the list and then the changes. It resets the timer after each.
func (s *Server) sendPods(ctx context.Context, c *caller, stream ServerStream, stalled *time.Timer) error {
	if err := stream.Send(&peerv1.WatchPodsResponse{Release: s.o.Release}); err != nil {
		return err
	}
	request, err := stream.Recv()
	if err != nil {
		return err
	}
	if len(request.GetDigests()) != bucketCount {
		return status.Errorf(codes.InvalidArgument, "got %d digests, expected %d", len(request.GetDigests()), bucketCount)
	}
	heartbeat := time.NewTicker(heartbeatInterval)
	defer heartbeat.Stop()
	for lists := s.lists; err == nil; stalled.Reset(stallTimeout) {
		select {
		case lists <- struct{}{}:
			s.callers.takeChanges(c) // start buffering changes
			err = s.sendList(ctx, request.GetDigests(), stream)
			<-lists
			lists = nil
		case <-c.wake:
			err = sendChanges(stream, s.callers.takeChanges(c))
		case <-heartbeat.C:
			if !s.o.WatchesAll() {
				return errNotCurrent
			}
			// Keep the stream open during an API server outage. Otherwise all agents would relist afterward.
			err = stream.Send(&peerv1.WatchPodsResponse{Stale: !s.o.IsCurrent()})
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}
	return err
}

func (s *Server) sendList(ctx context.Context, digests [][]byte, stream ServerStream) error {
	pods, err := s.o.List(ctx)
	if err != nil {
		return status.FromContextError(err).Err()
	}
	equal := make([]bool, bucketCount)
	for i, bucket := range splitIntoBuckets(pods) {
		if equal[i] = len(digests[i]) > 0 && bytes.Equal(digests[i], digestOf(bucket)); !equal[i] {
			err = sendRecords(stream, bucket)
		} else if i%128 == 0 { // a busy relay must not seem silent
			err = stream.Send(&peerv1.WatchPodsResponse{})
		}
		if err != nil {
			return err
		}
	}
	return stream.Send(&peerv1.WatchPodsResponse{EqualBuckets: equal})
}

// add registers a caller. It returns nil if there are too many streams.
func (s *callerSet) add(node string) *caller {
	s.mu.Lock()
	defer s.mu.Unlock()
	streams := 0
	for _, c := range s.all {
		if c.node == node {
			streams++
		}
	}
	maps.DeleteFunc(s.limiters, func(_ string, l *rate.Limiter) bool { return l.Tokens() >= streamBurst })
	if s.limiters[node] == nil {
		s.limiters[node] = rate.NewLimiter(rate.Every(streamInterval), streamBurst)
	}
	if streams >= maxNodeStreams || len(s.all) >= maxStreams || !s.limiters[node].Allow() {
		return nil
	}
	c := &caller{node: node, wake: make(chan struct{}, 1)}
	s.all = append(s.all, c)
	return c
}

func (s *callerSet) remove(c *caller) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = slices.DeleteFunc(s.all, func(o *caller) bool { return o == c })
}

// takeChanges returns the changes since the last call.
func (s *callerSet) takeChanges(c *caller) (changes Changes) {
	s.mu.Lock()
	pending := c.pending
	c.pending = map[nodecache.Name]*podrecord.Pod{}
	s.mu.Unlock()
	for name, pod := range pending {
		changes.add(name, pod)
	}
	return changes
}

func sendRecords(stream ServerStream, pods []*podrecord.Pod) error {
	if len(pods) == 0 {
		return nil
	}
	if data := podrecord.Encode(pods); len(data) <= maxMessageBytes || len(pods) == 1 {
		return stream.Send(&peerv1.WatchPodsResponse{Pods: data})
	}
	if err := sendRecords(stream, pods[:len(pods)/2]); err != nil {
		return err
	}
	return sendRecords(stream, pods[len(pods)/2:])
}

// sendChanges sends deletions last, so that an owner whose pods are being replaced is never left without pods.
func sendChanges(stream ServerStream, c Changes) error {
	if err := sendRecords(stream, c.Pods); err != nil {
		return err
	}
	for names := range slices.Chunk(c.Deleted, maxMessageNames) {
		m := &peerv1.WatchPodsResponse{}
		for _, name := range names {
			m.Deleted = append(m.Deleted, name.String())
		}
		if err := stream.Send(m); err != nil {
			return err
		}
	}
	return nil
}
