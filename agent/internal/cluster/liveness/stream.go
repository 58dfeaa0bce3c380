package liveness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/peer"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/internal/backoff"
	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// targetMessageSize is the size at which reports are split into another message, in bytes.
	targetMessageSize = 64 << 10
	// clientDelay is how long a stream's client waits before it sends reports. Most of them arrive from the server in
	// the meantime, and reports reach every agent even without this direction.
	clientDelay = 50 * time.Millisecond
	// stuckTime is how long a stream may be idle while its agent responds to new connections, before it is reopened.
	stuckTime = 2 * time.Second

	// Backoff for reopening a stream. It doubles from minRetry to maxRetry.
	minRetry, maxRetry = 100 * time.Millisecond, 2 * time.Second
	misbehaviourTime   = time.Minute // how long a misbehaving peer is banned

	// Rate limit per stream, counting messages plus reports. One report per second is added for each member, which is
	// the most that a peer forwards.
	receiveRate, receiveBurst = 50, 1000
	// maxStreams and maxPeerStreams limit incoming streams in total and per peer. After a network interruption, old
	// streams may still appear open.
	maxStreams, maxPeerStreams = 64, 6
	// Rate limit for each observer's reports, per second and burst. Excess reports are deferred.
	reportRate, reportBurst = 1, 10
)

// observer observes one node.
type observer struct {
	member peer.Member
	cancel context.CancelFunc
}

// isFor reports whether the node's agent is unchanged.
func (o *observer) isFor(m peer.Member) bool {
	return o.member.Address == m.Address && slices.Equal(o.member.Keys, m.Keys)
}

// stream is an open stream to or from a peer. Both ends send new reports on it.
type stream struct {
	node     string        // the peer's node; read-only
	isClient bool          // this agent opened the stream and receives heartbeats; read-only
	wake     chan struct{} // capacity 1; signals data to send
	limiter  *rate.Limiter // limits what the peer sends

	// Monitor.mu protects the fields below.
	received  time.Time           // when the last message arrived, or the stream was opened
	pending   map[string]struct{} // observers whose report has to be sent
	announced int64               // api_server_answers_ms to send, or 0
}

// add registers a stream, and queues all current reports on it.
func (m *Monitor) add(node string, isClient bool) (*stream, error) {
	now := time.Now()
	s := &stream{node: node, isClient: isClient, wake: make(chan struct{}, 1), received: now, pending: map[string]struct{}{}}
	m.mu.Lock()
	defer m.mu.Unlock()
	if until, ok := m.avoided[node]; ok && now.Before(until) {
		return nil, status.Error(codes.ResourceExhausted, "peer is temporarily banned after a protocol violation")
	}
	if !isClient {
		all, own := 0, 0
		for other := range m.streams {
			if !other.isClient {
				all++
				if other.node == node {
					own++
				}
			}
		}
		if all >= maxStreams || own >= maxPeerStreams {
			return nil, status.Error(codes.ResourceExhausted, "too many open streams")
		}
	}
	s.limiter = rate.NewLimiter(receiveRate+reportRate*rate.Limit(len(m.members)), receiveBurst+reportBurst*len(m.members))
	for _, r := range m.view.Reports() {
		s.pending[r.Observer] = struct{}{}
	}
	m.streams[s] = struct{}{}
	return s, nil
}

func (m *Monitor) remove(s *stream) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.streams, s)
}

// observe receives heartbeats from a node's agent, reconnecting as needed, until ctx is done.
func (m *Monitor) observe(ctx context.Context, of peer.Member) {
	retry := backoff.Doubling(minRetry, maxRetry)
	logged := ""
	for {
		begun := time.Now()
		err := m.receiveBeats(ctx, of)
		m.exchange.ObserveEnded(err)
		if ctx.Err() != nil {
			return
		}
		if time.Since(begun) > 2*maxRetry { // occasional disconnects are normal
			retry = backoff.Doubling(minRetry, maxRetry)
		}
		delay := backoff.Jitter(retry.Step())
		if errors.Is(err, errMisbehaves) {
			delay = misbehaviourTime
		}
		if err != nil && err.Error() != logged {
			logged = err.Error()
			m.log.Debug("heartbeat stream failed; falling back to connection probes", "node", of.Node, "error", err)
		}
		if !notify.Sleep(ctx, delay) {
			return
		}
	}
}

// receiveBeats receives heartbeats on one stream until it ends.
func (m *Monitor) receiveBeats(ctx context.Context, of peer.Member) error {
	s, err := m.add(of.Node, true)
	if err != nil {
		return err
	}
	defer m.remove(s)
	var sending sync.WaitGroup
	defer sending.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	o, err := m.transport.Observe(ctx, of)
	if err != nil {
		return err
	}
	sending.Go(func() {
		for {
			for _, msg := range m.nextMessages(s) {
				if o.Send(msg) != nil {
					return // Recv returns the error
				}
			}
			select {
			case <-s.wake:
			case <-ctx.Done():
				return
			}
			if !notify.Sleep(ctx, clientDelay) {
				return
			}
		}
	})
	return m.receive(s, o)
}

// serve sends heartbeats to the agent on node from, until the stream ends. The error is a gRPC status.
func (m *Monitor) serve(ctx context.Context, from string, o peer.ObserveStream) error {
	s, err := m.add(from, false)
	if err != nil {
		return err
	}
	defer m.remove(s)
	received := make(chan error, 1)
	go func() { received <- m.receive(s, o) }()
	beat := time.NewTicker(BeatInterval)
	defer beat.Stop()
	for isBeat := true; ; {
		messages := m.nextMessages(s)
		if isBeat && len(messages) == 0 {
			messages = append(messages, &peerv1.ObserveMessage{})
		}
		for _, msg := range messages {
			if err := o.Send(msg); err != nil {
				return err
			}
		}
		isBeat = false
		select {
		case <-beat.C:
			isBeat = true
		case <-s.wake:
		case err := <-received:
			if errors.Is(err, errMisbehaves) {
				return status.Error(codes.InvalidArgument, err.Error())
			}
			return err
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}
}

// receive handles a peer's messages until the stream ends. It returns nil if the peer closed the stream.
func (m *Monitor) receive(s *stream, o peer.ObserveStream) error {
	for {
		msg, err := o.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		now := time.Now()
		reason := ""
		if !s.limiter.AllowN(now, 1+len(msg.GetReports())) {
			reason = tooMuch
			m.exchange.Reject(reason)
		}
		m.heard(now, s, msg.GetApiServerAnswersMs())
		for i := 0; i < len(msg.GetReports()) && reason == ""; i++ {
			reason = m.receiveReport(now, deferredReport{signed: msg.GetReports()[i], from: s.node, arrived: now})
		}
		if reason != "" {
			m.mu.Lock()
			m.avoided[s.node] = now.Add(misbehaviourTime)
			m.mu.Unlock()
			return fmt.Errorf("%w: %s", errMisbehaves, reason)
		}
	}
}

// heard records a heartbeat and, if ms is not 0, an announcement that the API server has recovered.
func (m *Monitor) heard(now time.Time, s *stream, ms int64) {
	m.mu.Lock()
	s.received = now
	m.view.Heard(now, s.node)
	delete(m.quiet, s.node)
	isNew := ms != 0 && m.announced.receive(now, ms)
	if isNew {
		m.passAnnouncementLocked(ms, s.node)
	}
	m.mu.Unlock()
	if isNew {
		m.apiServerAnswers(time.UnixMilli(ms))
	}
}

// passAnnouncementLocked forwards the announcement to all connected peers except from.
func (m *Monitor) passAnnouncementLocked(ms int64, from string) {
	for s := range m.streams {
		if s.node != from {
			s.announced = ms
			notify.Wake(s.wake)
		}
	}
}

// nextMessages returns the pending messages for a stream, or nil if there are none.
func (m *Monitor) nextMessages(s *stream) []*peerv1.ObserveMessage {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(s.pending) == 0 && s.announced == 0 {
		return nil
	}
	msg := &peerv1.ObserveMessage{ApiServerAnswersMs: s.announced}
	messages, size := []*peerv1.ObserveMessage{msg}, 0
	for observer := range s.pending {
		r := m.reports[observer]
		if r == nil {
			continue
		}
		if size >= targetMessageSize {
			msg, size = &peerv1.ObserveMessage{}, 0
			messages = append(messages, msg)
		}
		size += proto.Size(r.signed)
		msg.Reports = append(msg.Reports, r.signed)
	}
	clear(s.pending)
	s.announced = 0
	return messages
}
