package podrelay

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// silenceTimeout is how long a stream may go without a message.
	silenceTimeout = 5 * heartbeatInterval
	// listTimeout is how long a stream may take to deliver a complete list.
	listTimeout = 2 * time.Minute

	// A stream is reopened after delivering between one and two times streamBudget bytes of pods, which limits the
	// memory that a relay can consume. Each pod is charged recordSize bytes on top of its encoding.
	streamBudget, recordSize = 192 << 20, 256
)

var (
	errSilent  = fmt.Errorf("no response for %s", silenceTimeout)
	errNoList  = fmt.Errorf("no complete list after %s", listTimeout)
	errTooMuch = errors.New("the stream reached its size limit")
)

// ClientStream is the end of a stream that receives pods.
type ClientStream interface {
	Send(*peerv1.WatchPodsRequest) error
	Recv() (*peerv1.WatchPodsResponse, error)
}

// Dial opens a stream to a node's agent. Canceling ctx closes the stream.
type Dial func(ctx context.Context, node string) (ClientStream, error)

// receiver reads the messages of one stream.
type receiver struct {
	stream ClientStream
	silent *time.Timer // cancels the stream; runs only while waiting for the relay
	budget int         // remaining bytes
}

// receivePods passes the list of a relay to the majority, and then its changes, until the stream
// fails.
func (w *Watch) receivePods(ctx context.Context, r *relay) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer func() { cancel(err); err = context.Cause(ctx) }()
	in := receiver{silent: time.AfterFunc(silenceTimeout, func() { cancel(errSilent) }), budget: streamBudget + rand.N(streamBudget)}
	defer in.silent.Stop()
	noList := time.AfterFunc(listTimeout, func() { cancel(errNoList) })
	defer noList.Stop()
	if in.stream, err = w.o.Dial(ctx, r.node); err != nil {
		return err
	}
	first, _, err := in.receive()
	if err != nil {
		return err
	}
	if first.GetRelease() != w.o.Release {
		return fmt.Errorf("the relay runs %.100q, but this agent runs %q", first.GetRelease(), w.o.Release)
	}
	var pods []*podrecord.Pod
	w.call(ctx, func() { pods = w.majority.likelyPods() })
	if pods, err = in.receiveList(pods); err != nil {
		return err
	}
	noList.Stop()
	w.call(ctx, func() { w.addVoter(r, pods); pods = nil })
	for {
		m, changes, err := in.receive()
		if err != nil {
			return err
		}
		if !m.GetStale() {
			w.call(ctx, func() { w.vote(r, changes) })
		}
	}
}

// receiveList returns all of the relay's pods. The relay skips buckets that match likely.
func (r *receiver) receiveList(likely []*podrecord.Pod) (pods []*podrecord.Pod, err error) {
	buckets, request := splitIntoBuckets(likely), &peerv1.WatchPodsRequest{}
	for _, b := range buckets {
		request.Digests = append(request.Digests, digestOf(b))
	}
	_ = r.stream.Send(request) // Recv returns the cause of an error
	for {
		m, changes, err := r.receive()
		if err != nil {
			return nil, err
		}
		pods = append(pods, changes.Pods...)
		if len(m.GetEqualBuckets()) != bucketCount {
			continue
		}
		for i, isEqual := range m.GetEqualBuckets() {
			if isEqual {
				pods = append(pods, buckets[i]...)
			}
		}
		return pods, nil
	}
}

// receive returns the next message and its changes.
func (r *receiver) receive() (m *peerv1.WatchPodsResponse, c Changes, err error) {
	r.silent.Reset(silenceTimeout)
	m, err = r.stream.Recv()
	r.silent.Stop()
	if len(m.GetPods()) > 0 {
		c.Pods, err = podrecord.Decode(m.GetPods())
	}
	for _, text := range m.GetDeleted() {
		namespace, name, _ := strings.Cut(text, "/")
		c.Deleted = append(c.Deleted, nodecache.Name{Namespace: namespace, Name: name})
	}
	if r.budget -= len(m.GetPods()) + len(c.Pods)*recordSize; r.budget < 0 {
		err = errTooMuch
	}
	return m, c, err
}
