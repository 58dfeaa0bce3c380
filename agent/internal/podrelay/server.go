package podrelay

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/record"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// heartbeatInterval is the longest time between two messages of a relay.
	heartbeatInterval = 2 * time.Second
	// stallTimeout ends a stream whose caller does not read.
	stallTimeout = 30 * time.Second
	// maxLists limits the lists that are sent at once, and so their memory.
	maxLists = 4
	// maxNodeStreams limits the streams of one node, which has two agents during a rollout.
	maxNodeStreams = 2

	// A message has at most so many bytes of pods, or so many names.
	maxMessageBytes, maxMessageNames = 1 << 20, 1024
)

var errNotCurrent = status.Error(codes.Unavailable, "it has no current watch of all pods")

// ServerStream is the relay's end of a stream.
type ServerStream interface {
	Send(*peerv1.WatchPodsResponse) error
	Recv() (*peerv1.WatchPodsRequest, error)
}

// ServerOptions configures a [Server]. All fields are required.
type ServerOptions struct {
	Release string // of this program
	// IsCurrent reports whether the agent watches all pods, and the watch is up to date.
	IsCurrent func() bool
	// List returns all pods. The pods are at least as new as the last change.
	List func(context.Context) ([]*record.Pod, error)
}

// Server sends the pods of a relay to other agents. It is safe for concurrent use.
type Server struct {
	o       ServerOptions
	lists   chan struct{} // has a value for each list that is being sent
	callers callerSet
}

// callerSet has the callers of all open streams.
type callerSet struct {
	// mu protects all, and the pending changes of each caller.
	mu  sync.Mutex
	all []*caller
}

type caller struct {
	node    string
	wake    chan struct{}                  // capacity 1
	pending map[nodecache.Name]*record.Pod // changes that are not sent yet; nil before the list
}

// NewServer returns a server without streams.
func NewServer(o ServerOptions) *Server {
	return &Server{o: o, lists: make(chan struct{}, maxLists)}
}

// Publish sends the new state of a pod to all callers. A nil pod is deleted. Publish does not
// block, and its calls must not overlap.
func (s *Server) Publish(name nodecache.Name, pod *record.Pod) {
	s.callers.mu.Lock()
	defer s.callers.mu.Unlock()
	for _, c := range s.callers.all {
		if c.pending == nil {
			continue
		}
		c.pending[name] = pod
		select {
		case c.wake <- struct{}{}:
		default:
		}
	}
}

// Streams returns the number of open streams.
func (s *Server) Streams() int {
	s.callers.mu.Lock()
	defer s.callers.mu.Unlock()
	return len(s.callers.all)
}

// Serve serves one stream to the agent of a node. The error is a gRPC status. The stream and ctx
// must end when Serve returns.
func (s *Server) Serve(ctx context.Context, node string, stream ServerStream) error {
	if !s.o.IsCurrent() {
		return errNotCurrent
	}
	c := s.callers.add(node)
	if c == nil {
		return status.Error(codes.ResourceExhausted, "too many streams of this node")
	}
	defer s.callers.remove(c)
	// Only the return of Serve ends a Send that blocks.
	out := &sender{stream, time.NewTimer(stallTimeout)}
	done := make(chan error, 1)
	go func() { done <- s.sendPods(ctx, c, out) }()
	select {
	case err := <-done:
		return err
	case <-out.stalled.C:
		return status.Error(codes.DeadlineExceeded, "the caller does not read")
	}
}

// sendPods sends the list and then the changes.
func (s *Server) sendPods(ctx context.Context, c *caller, out *sender) error {
	if err := out.send(&peerv1.WatchPodsResponse{Release: s.o.Release}); err != nil {
		return err
	}
	request, err := out.stream.Recv()
	if err != nil {
		return err
	}
	if len(request.GetDigests()) != bucketCount {
		return status.Errorf(codes.InvalidArgument, "%d digests instead of %d", len(request.GetDigests()), bucketCount)
	}
	heartbeat := time.NewTicker(heartbeatInterval)
	defer heartbeat.Stop()
	for lists := s.lists; err == nil; {
		select {
		case lists <- struct{}{}:
			s.callers.takeChanges(c) // from now on changes are kept
			err = s.sendList(ctx, request.GetDigests(), out)
			<-lists
			lists = nil
		case <-c.wake:
			err = out.sendChanges(s.callers.takeChanges(c))
		case <-heartbeat.C:
			if !s.o.IsCurrent() {
				return errNotCurrent
			}
			err = out.send(&peerv1.WatchPodsResponse{})
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}
	return err
}

func (s *Server) sendList(ctx context.Context, digests [][]byte, out *sender) error {
	pods, err := s.o.List(ctx)
	if err != nil {
		return status.FromContextError(err).Err()
	}
	equal := make([]bool, bucketCount)
	for i, bucket := range splitIntoBuckets(pods) {
		if equal[i] = len(digests[i]) > 0 && bytes.Equal(digests[i], digestOf(bucket)); equal[i] {
			continue
		}
		if err := out.sendRecords(bucket); err != nil {
			return err
		}
	}
	return out.send(&peerv1.WatchPodsResponse{EqualBuckets: equal})
}

// add returns nil if the node has too many streams.
func (s *callerSet) add(node string) *caller {
	s.mu.Lock()
	defer s.mu.Unlock()
	streams := 0
	for _, c := range s.all {
		if c.node == node {
			streams++
		}
	}
	if streams >= maxNodeStreams {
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
	c.pending = map[nodecache.Name]*record.Pod{}
	s.mu.Unlock()
	for name, pod := range pending {
		changes.add(name, pod)
	}
	return changes
}

// sender sends the messages of one stream.
type sender struct {
	stream  ServerStream
	stalled *time.Timer // fires if nothing was sent for stallTimeout
}

func (s *sender) send(m *peerv1.WatchPodsResponse) error {
	defer s.stalled.Reset(stallTimeout)
	return s.stream.Send(m)
}

func (s *sender) sendRecords(pods []*record.Pod) error {
	if len(pods) == 0 {
		return nil
	}
	if data := record.Encode(pods); len(data) <= maxMessageBytes || len(pods) == 1 {
		return s.send(&peerv1.WatchPodsResponse{Pods: data})
	}
	if err := s.sendRecords(pods[:len(pods)/2]); err != nil {
		return err
	}
	return s.sendRecords(pods[len(pods)/2:])
}

// sendChanges sends deletions last, so that an owner whose pods are replaced always has some.
func (s *sender) sendChanges(c Changes) error {
	if err := s.sendRecords(c.Pods); err != nil {
		return err
	}
	for names := range slices.Chunk(c.Deleted, maxMessageNames) {
		m := &peerv1.WatchPodsResponse{}
		for _, name := range names {
			m.Deleted = append(m.Deleted, name.String())
		}
		if err := s.send(m); err != nil {
			return err
		}
	}
	return nil
}
