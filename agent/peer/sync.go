package peer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/agent/peer/internal/transport"
	"github.com/fingerpost/fingerpost/internal/notify"
)

var (
	// errStreamEnded indicates a peer that closes streams prematurely.
	errStreamEnded = errors.New("peer closed the stream")
	// errSyncTimeout indicates a peer that does not send its records.
	errSyncTimeout = errors.New("timed out waiting for the peer's records")
)

// syncClient is a stream on which this agent receives a peer's records.
type syncClient struct {
	cancel context.CancelFunc // read-only
	wake   chan struct{}      // capacity 1; signals additions to wantedFiles; read-only

	// Exchange.mu protects the fields below.
	complete       bool                   // the initial sync is complete
	wantedFiles    []fileHash             // not requested yet
	requestedFiles map[fileHash]time.Time // when they were requested
}

// requestFilesLocked requests files, skipping any requested recently, since many records share files. Exchange.mu must
// be held.
func (s *syncClient) requestFilesLocked(files []fileHash) {
	now := time.Now()
	for _, h := range files {
		if at, ok := s.requestedFiles[h]; !ok || now.Sub(at) >= filesTimeout {
			s.requestedFiles[h] = now
			s.wantedFiles = append(s.wantedFiles, h)
		}
	}
	if len(s.wantedFiles) > 0 {
		notify.Wake(s.wake)
	}
}

// nextFileRequest returns the next request for files; nil if none are wanted.
func (x *Exchange) nextFileRequest(s *syncClient) *peerv1.SyncRequest {
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(s.wantedFiles) == 0 {
		s.wantedFiles = nil
		return nil
	}
	req := &peerv1.SyncRequest{}
	for _, h := range s.wantedFiles[:min(len(s.wantedFiles), maxFileRequest)] {
		req.Files = append(req.Files, h[:])
	}
	s.wantedFiles = s.wantedFiles[len(req.GetFiles()):]
	return req
}

// updateSyncs opens the streams from the current sources, and closes the others. Only Run
// calls it.
func (x *Exchange) updateSyncs(ctx context.Context, running *sync.WaitGroup) {
	now := time.Now()
	sources, members := x.syncSources(now)
	if members == nil {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.members != members {
		x.nextSyncUpdate = time.Time{}
		return
	}
	x.syncMembers, x.nextSyncUpdate = members, now.Add(time.Hour)
	for _, p := range x.peers {
		if now.Before(p.backoffUntil) && p.backoffUntil.Before(x.nextSyncUpdate) {
			x.nextSyncUpdate = p.backoffUntil
		}
	}
	for node, s := range x.syncs {
		if !slices.ContainsFunc(sources, func(m Member) bool { return m.Node == node }) {
			s.cancel()
		}
	}
	for _, from := range sources {
		if x.syncs[from.Node] != nil {
			continue
		}
		// Complete the first stream before opening others, so that they do not send the same records.
		if len(x.syncs) > 0 && !x.synced || !x.newSyncs.Allow() {
			x.nextSyncUpdate = now.Add(tickInterval)
			break
		}
		ctx, cancel := context.WithCancel(ctx)
		s := &syncClient{cancel: cancel, wake: make(chan struct{}, 1), requestedFiles: map[fileHash]time.Time{}}
		x.syncs[from.Node] = s
		running.Go(func() { x.runSync(ctx, from, s) })
	}
}

// syncSources returns the members that this agent receives records from, cheapest first, and the member set that they
// were chosen from. The set is nil if no update is due.
func (x *Exchange) syncSources(now time.Time) ([]Member, *memberSet) {
	x.mu.Lock()
	members := x.members
	if members == nil || !x.isKeyPublishedLocked() || x.syncMembers == members && now.Before(x.nextSyncUpdate) {
		x.mu.Unlock()
		return nil, nil
	}
	sources := x.syncSourcesLocked()
	x.mu.Unlock()
	rand.Shuffle(len(sources), func(i, j int) { sources[i], sources[j] = sources[j], sources[i] })
	if x.cost != nil {
		costs := map[string]time.Duration{}
		for _, m := range sources {
			costs[m.Node] = x.cost(m)
		}
		slices.SortStableFunc(sources, func(a, b Member) int { return cmp.Compare(costs[a.Node], costs[b.Node]) })
	}
	return sources, members
}

func (x *Exchange) syncSourcesLocked() []Member {
	var sources []Member
	for _, node := range x.members.syncSources(x.node, "", x.isBackedOffLocked) {
		sources = append(sources, x.members.byNode[node].Member)
	}
	return sources
}

// runSync runs one Sync stream until it ends, and records the outcome.
func (x *Exchange) runSync(ctx context.Context, from Member, s *syncClient) {
	defer s.cancel()
	begun := time.Now()
	err := x.receiveSync(ctx, from, s)
	x.mu.Lock()
	delete(x.syncs, from.Node)
	x.nextSyncUpdate = time.Time{}
	x.mu.Unlock()
	if err == nil && time.Since(begun) < time.Minute {
		err = errStreamEnded
	}
	if ctx.Err() == nil && err != nil {
		x.recordFailure(from.Node, false, err)
	}
	x.wakeUp()
}

// receiveSync receives records until the stream ends. It returns nil if the stream ended cleanly.
func (x *Exchange) receiveSync(ctx context.Context, from Member, s *syncClient) (err error) {
	outer := ctx
	ctx, cancel := context.WithCancelCause(ctx)
	var sending sync.WaitGroup
	defer sending.Wait()
	defer cancel(nil)
	defer time.AfterFunc(syncLifetime/2+rand.N(syncLifetime), func() { cancel(io.EOF) }).Stop()
	timeout := time.AfterFunc(syncTimeout, func() { cancel(errSyncTimeout) })
	defer timeout.Stop()
	defer func() {
		if cause := context.Cause(ctx); cause != nil && outer.Err() == nil {
			err = cause
		}
		x.countRejected(err)
		err = ignoreEOF(err)
		x.metrics.countRequest("sync", err)
	}()

	stream, err := x.network.Sync(ctx, from)
	if err != nil {
		return err
	}
	x.mu.Lock()
	first := &peerv1.SyncRequest{Version: version, Sums: slices.Clone(x.sums[:])}
	budget := 16<<20 + (len(x.records)+len(x.pending))*(16<<10) // bytes that the peer may send
	x.mu.Unlock()
	if err := stream.Send(first); err != nil {
		return err
	}
	sending.Go(func() {
		for {
			select {
			case <-s.wake:
				for req := x.nextFileRequest(s); req != nil; req = x.nextFileRequest(s) {
					if stream.Send(req) != nil {
						return // Recv returns the error
					}
				}
			case <-ctx.Done():
				return
			}
		}
	})
	isComplete, cleaned := false, time.Now()
	for {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, r := range resp.GetRecords() {
			budget -= proto.Size(r)
		}
		budget -= x.receiveDetected(resp)
		if budget -= x.receiveFiles(resp.GetFiles(), s); budget < 0 {
			return transport.ErrTooMuch
		}
		if err := x.receiveRecords(from.Node, resp.GetRecords()); err != nil {
			return err
		}
		now := time.Now()
		isFirstComplete := resp.GetComplete() && !isComplete
		x.mu.Lock()
		x.peerLocked(from.Node).lastAnswer = now
		if isFirstComplete {
			s.complete, x.synced = true, true
		}
		if now.Sub(cleaned) > time.Minute {
			cleaned = now
			maps.DeleteFunc(s.requestedFiles, func(_ fileHash, at time.Time) bool { return now.Sub(at) > filesTimeout })
		}
		x.mu.Unlock()
		if isFirstComplete {
			isComplete = true
			timeout.Stop()
			x.recordSuccess(from.Node)
			x.wakeUp()
		} else if !isComplete {
			timeout.Reset(syncTimeout)
		}
	}
}

// ServeSync streams records to the agent on node from, until the stream ends. The error is a gRPC status.
func (x *Exchange) ServeSync(from string, stream ServerStream) error {
	err := x.serveSync(from, stream)
	x.metrics.countServed("sync", err)
	return err
}

func (x *Exchange) serveSync(from string, stream ServerStream) error {
	if err := x.addStream(from); err != nil {
		return err
	}
	defer x.removeStream(from)
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	fileRequests := make(chan [][]byte)
	received := make(chan error, 1)
	go func() {
		for {
			req, err := stream.Recv()
			if err != nil {
				received <- err
				return
			}
			select {
			case fileRequests <- req.GetFiles()[:min(len(req.GetFiles()), maxFileRequest)]:
			case <-ctx.Done():
				return
			}
		}
	}()

	detected := x.detected.Feed()
	if err := sendDetected(stream, detected); err != nil {
		return err
	}
	x.mu.Lock()
	records := x.differingRecordsLocked(first.GetSums())
	next := x.recentOffset + len(x.recent) // the number of the next record to send
	x.mu.Unlock()
	if err := sendRecords(stream, records, true); err != nil {
		return err
	}
	push := time.NewTimer(pushDelay)
	push.Stop()
	defer push.Stop()
	for isDue := false; ; {
		x.mu.Lock()
		changed, behind := x.changedLocked(), x.recentOffset+len(x.recent)-next
		if behind > len(x.recent) {
			x.mu.Unlock()
			return status.Error(codes.Aborted, "the stream fell too far behind")
		}
		var records []*Record
		if isDue {
			records = x.newRecordsLocked(from, next-x.recentOffset)
			next, isDue, behind = x.recentOffset+len(x.recent), false, 0
		}
		x.mu.Unlock()
		if err := sendRecords(stream, records, false); err != nil {
			return err
		}
		if behind > 0 { // batch with further records
			changed = nil
			push.Reset(pushDelay)
		}
		select {
		case <-changed:
		case <-push.C:
			isDue = true
		case <-detected.Updated():
			if err := sendDetected(stream, detected); err != nil {
				return err
			}
		case hashes := <-fileRequests:
			if err := x.sendFiles(stream, hashes); err != nil {
				return err
			}
		case err := <-received:
			return ignoreEOF(err)
		case <-ctx.Done():
			return status.FromContextError(ctx.Err()).Err()
		}
	}
}

// addStream counts a stream of a peer, unless there are too many.
func (x *Exchange) addStream(from string) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	all := 0
	for _, p := range x.peers {
		all += p.streams
	}
	p := x.peerLocked(from)
	if p.streams >= maxPeerStreams || all >= maxStreams {
		return status.Error(codes.ResourceExhausted, "too many open streams")
	}
	p.streams++
	return nil
}

func (x *Exchange) removeStream(from string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.peerLocked(from).streams--
}

// differingRecordsLocked returns the records in buckets whose checksums differ. A peer that uses a different bucket
// count gets every record.
func (x *Exchange) differingRecordsLocked(sums []uint64) []*Record {
	if len(sums) != bucketCount {
		sums = make([]uint64, bucketCount)
	}
	if slices.Equal(sums, x.sums[:]) {
		return nil
	}
	var records []*Record
	for key, r := range x.records {
		if sums[r.bucket] == x.sums[r.bucket] {
			continue
		}
		if hosts, _ := x.dir.CollectableNodes(key.Value()); x.isValidLocked(r, hosts) {
			records = append(records, r)
		}
	}
	return records
}

// newRecordsLocked returns the records in recent[index:], except those that the peer signed or sent.
func (x *Exchange) newRecordsLocked(to string, index int) []*Record {
	records := make([]*Record, 0, len(x.recent)-index)
	for _, e := range x.recent[index:] {
		r := e.record
		if e.from == to || r.node == to || x.records[r.key] != r {
			continue
		}
		if hosts, _ := x.dir.CollectableNodes(r.key.Value()); x.isValidLocked(r, hosts) {
			records = append(records, r)
		}
	}
	return records
}

// sendRecords sends records in messages of about targetMessageSize. If complete is set, the last message marks the end
// of the initial sync.
func sendRecords(stream ServerStream, records []*Record, complete bool) error {
	for len(records) > 0 || complete {
		n := 0
		for size := 0; n < len(records) && size < targetMessageSize; n++ {
			size += records[n].size
		}
		resp := &peerv1.SyncResponse{Records: make([]*peerv1.Record, n)}
		for i, r := range records[:n] {
			resp.Records[i] = r.raw
		}
		records = records[n:]
		if complete && len(records) == 0 {
			resp.Complete, complete = true, false
		}
		if err := stream.Send(resp); err != nil {
			return err
		}
	}
	return nil
}

// sendFiles sends the files that this agent has, in messages below maxMessage.
func (x *Exchange) sendFiles(stream ServerStream, hashes [][]byte) error {
	resp, size := &peerv1.SyncResponse{}, 0
	for _, h := range hashes {
		x.mu.Lock()
		content, ok := x.fileLocked(h)
		x.mu.Unlock()
		if !ok {
			continue
		}
		if size += len(content); size > maxMessage-targetMessageSize && len(resp.Files) > 0 {
			if err := stream.Send(resp); err != nil {
				return err
			}
			resp, size = &peerv1.SyncResponse{}, len(content)
		}
		resp.Files = append(resp.Files, &peerv1.File{Content: []byte(content)})
	}
	if len(resp.Files) == 0 {
		return nil
	}
	return stream.Send(resp)
}
