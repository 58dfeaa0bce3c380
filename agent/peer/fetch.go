package peer

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"
	"unique"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/agent/peer/internal/transport"
	"github.com/fingerpost/fingerpost/agent/schedule"
	"github.com/fingerpost/fingerpost/nodecache"
)

// pendingOwner is an owner with no result yet. Usually a peer's record arrives on a stream before the first fetch is
// due.
type pendingOwner struct {
	since, nextFetch time.Duration // see Exchange.uptime
	notInCharge      int32         // number of agents that have declined responsibility
	fetching         bool
	wanted           bool // a caller on this node is waiting
	exhausted        bool // no more agents are available to query
}

// areHostsStable reports whether the owner may be collected. As its pods become ready one by one, each may change the
// responsible agent. own is nil if the local pod is so new that the owner has not been reviewed yet.
func (p *pendingOwner) areHostsStable(own *hostedOwner, now time.Duration) bool {
	return p.wanted || own != nil && now-own.hostsChangedAt >= hostsStableTime || now-p.since >= maxHostsStableWait
}

// considerStableOwners notifies the collector of owners whose hosts have become stable.
func (x *Exchange) considerStableOwners() {
	var stable []nodecache.OwnerKey
	x.mu.Lock()
	if len(x.pending) == 0 {
		x.mu.Unlock()
		return
	}
	now := x.uptime()
	for key, own := range x.hosted {
		if p := x.pending[key]; p != nil && !own.considered && p.areHostsStable(own, now) {
			own.considered = true
			stable = append(stable, key.Value())
		}
	}
	x.mu.Unlock()
	x.collector.Consider(stable...)
}

// updatePendingLocked adds or removes the pending owner after a change in the directory.
func (x *Exchange) updatePendingLocked(key ownerKey, result nodecache.CollectResult, hosts []string) {
	if result.Knowledge != nodecache.Unknown {
		x.removePendingLocked(key)
		return
	}
	p, own, now := x.pending[key], x.hosted[key], x.uptime()
	if own != nil && (p == nil || !slices.Equal(own.hosts, hosts)) {
		own.hosts, own.hostsChangedAt, own.considered = hosts, now, false
		time.AfterFunc(hostsStableTime, x.wakeUp)
	}
	if p != nil {
		return
	}
	delay := fetchDelay
	if own != nil {
		ranked := slices.Clone(hosts)
		rankNodes(key.Value(), ranked)
		delay = hostFetchDelay + time.Duration(slices.Index(ranked, x.node))*hostFetchStep
	} else if x.members != nil {
		delay += rand.N(time.Duration(1+len(x.members.ring)) * fetchDelaySpread)
	}
	exhausted := x.ready && !slices.ContainsFunc(hosts, x.isReachableLocked) // otherwise updateReady sets it
	x.pending[key] = &pendingOwner{since: now, nextFetch: now + delay, exhausted: exhausted}
}

func (x *Exchange) removePendingLocked(key ownerKey) {
	if x.pending[key] == nil {
		return
	}
	x.pending = deleteAndShrink(x.pending, key)
	x.notifyLocked()
}

// Want signals that a caller is waiting for the owner's services. If another agent is responsible, the record is
// fetched immediately.
func (x *Exchange) Want(owner nodecache.OwnerKey) {
	key := unique.Make(owner)
	var err error
	defer func() { x.logSignError(key, err) }()
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.pending[key] == nil {
		err = x.reviewLocked(key) // the subscription may not have delivered the owner yet
	}
	p := x.pending[key]
	if p == nil || p.wanted {
		return
	}
	p.wanted = true
	p.nextFetch = min(p.nextFetch, x.uptime())
	x.wakeUp()
}

// Wait blocks until the owner has a result, no more agents are available to query, or this agent is responsible. It
// returns only ctx.Err().
func (x *Exchange) Wait(ctx context.Context, owner nodecache.OwnerKey) error {
	key := unique.Make(owner)
	for {
		x.mu.Lock()
		hosts, _ := x.dir.CollectableNodes(key.Value())
		knowledge, p := x.dir.CollectResult(key.Value()).Knowledge, x.pending[key]
		done := len(hosts) == 0 || knowledge != nodecache.Unknown && knowledge != nodecache.Collecting
		if x.ready && x.members != nil {
			done = done || firstNode(key.Value(), hosts, x.isReachableLocked) == x.node || p != nil && p.exhausted
		}
		changed := x.changedLocked()
		x.mu.Unlock()
		if done {
			return ctx.Err()
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// startFetches fetches the owners that are due, with one request per responsible agent, subject to the rate limits.
func (x *Exchange) startFetches() {
	type batch struct {
		to       Member
		keys     []ownerKey
		priority schedule.Priority
	}
	type dueOwners struct{ wanted, others []ownerKey } // with and without a caller
	var batches []batch
	var own []nodecache.OwnerKey   // this agent may have to collect them
	due := map[string]*dueOwners{} // by the node to query
	x.mu.Lock()
	if x.members == nil || !x.ready || !x.isKeyPublishedLocked() {
		x.mu.Unlock()
		return
	}
	now := x.uptime()
	for key, p := range x.pending {
		if p.fetching || now < p.nextFetch {
			continue
		}
		hosts, _ := x.dir.CollectableNodes(key.Value())
		switch node := x.agentToAskLocked(key, hosts, int(p.notInCharge)); node {
		case x.node:
			p.nextFetch = now + fetchRetry
			own = append(own, key.Value())
		case "":
			p.nextFetch, p.notInCharge = now+fetchDelay+rand.N(fetchDelay), 0
			if !p.exhausted {
				p.exhausted = true
				x.notifyLocked()
			}
			if p.wanted && x.remote {
				own = append(own, key.Value())
			}
		default:
			if due[node] == nil {
				due[node] = &dueOwners{}
			}
			if p.wanted {
				due[node].wanted = append(due[node].wanted, key)
			} else {
				due[node].others = append(due[node].others, key)
			}
		}
	}
	for node, owners := range due {
		limiter, priority := x.overdueFetches, schedule.Normal
		if len(owners.wanted) > 0 {
			limiter, priority = x.wantedFetches, schedule.High
		}
		for keys := range slices.Chunk(slices.Concat(owners.wanted, owners.others), maxFetch) {
			isAllowed := limiter.Allow()
			for _, key := range keys {
				switch p := x.pending[key]; {
				case isAllowed:
					p.fetching = true
				case p.wanted:
					p.nextFetch = now + time.Second
				default:
					p.nextFetch = now + fetchRetry + rand.N(fetchRetry)
				}
			}
			if isAllowed {
				batches = append(batches, batch{x.members.byNode[node].Member, keys, priority})
			}
		}
	}
	x.mu.Unlock()
	for _, b := range batches {
		x.scheduler.Submit(schedule.PeerFetch, b.priority, "", func(ctx context.Context) { x.fetch(ctx, b.to, b.keys) })
	}
	x.collector.Consider(own...)
}

// agentToAskLocked returns the node to query for the owner after notInCharge agents have declined, or "" if none is
// left.
func (x *Exchange) agentToAskLocked(key ownerKey, hosts []string, notInCharge int) string {
	if notInCharge == 0 {
		return firstNode(key.Value(), hosts, x.isReachableLocked)
	}
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(n string) bool { return !x.isReachableLocked(n) })
	rankNodes(key.Value(), hosts)
	for _, n := range hosts[min(notInCharge, len(hosts)):] {
		if n != x.node { // this agent is not responsible while the first one is reachable
			return n
		}
	}
	return ""
}

// fetch requests the records of owners from one agent.
func (x *Exchange) fetch(ctx context.Context, to Member, keys []ownerKey) {
	req := &peerv1.FetchRequest{Version: version}
	for _, key := range keys {
		req.Owners = append(req.Owners, ownerKeyToProto(key.Value()))
	}
	resp, err := x.callFetch(ctx, to, req)
	verdicts := map[ownerKey]peerv1.Verdict{}
	var records []*peerv1.Record
	for _, r := range resp.GetResults() {
		key := unique.Make(ownerKeyFromProto(r.GetOwner()))
		if !slices.Contains(keys, key) {
			x.metrics.reject(notRequested)
			continue
		}
		verdicts[key] = r.GetVerdict()
		if r.GetRecord() != nil {
			records = append(records, r.GetRecord())
		}
	}
	if err == nil {
		err = x.receiveRecords(to.Node, records)
	}
	if err == nil {
		err = x.fetchFiles(ctx, to, keys)
	}
	isBusy := status.Code(err) == codes.ResourceExhausted && !errors.Is(err, transport.ErrTooMuch)
	if err == nil {
		x.recordSuccess(to.Node)
	} else if ctx.Err() == nil && !isBusy {
		x.recordFailure(to.Node, true, err)
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	now := x.uptime()
	for _, key := range keys {
		p := x.pending[key]
		if p == nil {
			continue
		}
		p.fetching = false
		verdict, hasVerdict := verdicts[key]
		switch {
		case isBusy:
			p.nextFetch = now + fetchRetry + rand.N(fetchRetry)
		case err != nil, !hasVerdict: // try the next agent, or request the remaining owners
			p.nextFetch = now
		case verdict == peerv1.Verdict_VERDICT_PENDING && p.wanted:
			p.nextFetch = now + fetchRetry/3
		case verdict == peerv1.Verdict_VERDICT_PENDING:
			p.nextFetch = now + fetchRetry + rand.N(fetchRetry)
		case verdict == peerv1.Verdict_VERDICT_RECORD: // this agent rejected the record
			p.nextFetch, p.notInCharge = now+fetchRetry, p.notInCharge+1
		default:
			p.nextFetch, p.notInCharge = now+time.Second, p.notInCharge+1
		}
	}
	x.wakeUp()
}

func (x *Exchange) callFetch(ctx context.Context, to Member, req *peerv1.FetchRequest) (*peerv1.FetchResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	resp, err := x.network.Fetch(ctx, to, req)
	x.metrics.countRequest("fetch", err)
	x.countRejected(err)
	return resp, err
}

// fetchFiles requests the files that the records of the owners need.
func (x *Exchange) fetchFiles(ctx context.Context, to Member, keys []ownerKey) error {
	for last := -1; ; {
		var missing []fileHash
		x.mu.Lock()
		for _, key := range keys {
			if p, ok := x.withoutFiles[key]; ok {
				missing = append(missing, x.files.missing(p.record.allFiles)...)
			}
		}
		x.mu.Unlock()
		if len(missing) == 0 || len(missing) == last {
			return nil // the missing files may still arrive on a stream
		}
		last = len(missing)
		req := &peerv1.FetchRequest{Version: version}
		for _, h := range missing[:min(len(missing), maxFileRequest)] {
			req.Files = append(req.Files, h[:])
		}
		resp, err := x.callFetch(ctx, to, req)
		if err != nil {
			return err
		}
		x.receiveFiles(resp.GetFiles(), nil)
	}
}

// fetchHistory syncs the call history from peers until ctx is done. A failure does not put the peer into backoff.
func (x *Exchange) fetchHistory(ctx context.Context) {
	asked, hasAnswer, interval := map[string]bool{}, false, firstHistoryInterval
	timer := time.NewTimer(interval)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		sources := x.historySources()
		next := slices.IndexFunc(sources, func(m Member) bool { return !asked[m.Node] })
		if next < 0 && len(sources) > 0 {
			clear(asked)
			next = 0
			if hasAnswer {
				interval = historyInterval
			}
		}
		if next >= 0 {
			to := sources[next]
			asked[to.Node] = true
			err := x.history.Fetch(func(req *peerv1.HistoryRequest) (*peerv1.HistoryResponse, error) {
				ctx, cancel := context.WithTimeout(ctx, historyTimeout)
				defer cancel()
				resp, err := x.network.Fetch(ctx, to, &peerv1.FetchRequest{Version: version, History: req})
				x.metrics.countRequest("fetch", err)
				x.countRejected(err)
				return resp.GetHistory(), err
			})
			hasAnswer = hasAnswer || err == nil
			if err != nil {
				x.log.Debug("failed to fetch call history from a peer", "node", to.Node, "error", err)
			}
		}
		timer.Reset(interval)
	}
}

// historySources returns the members that stream records to this agent, since connections to them already exist.
func (x *Exchange) historySources() []Member {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.members == nil || !x.isKeyPublishedLocked() {
		return nil
	}
	return x.syncSourcesLocked()
}

// ServeFetch handles a Fetch from the agent on node from. It waits up to maxFetchWait for pending collections of the
// requested owners. The error is a gRPC status.
func (x *Exchange) ServeFetch(ctx context.Context, from string, req *peerv1.FetchRequest) (*peerv1.FetchResponse, error) {
	x.mu.Lock()
	limiter := x.peerLocked(from).limiter
	x.mu.Unlock()
	if !limiter.Allow() || !x.servedFetches.Allow() {
		err := status.Error(codes.ResourceExhausted, "too many requests")
		x.metrics.countServed("fetch", err)
		return nil, err
	}
	timeout := time.NewTimer(maxFetchWait)
	defer timeout.Stop()
	for timedOut := false; ; {
		x.mu.Lock()
		resp, isPending := x.answerLocked(req)
		changed := x.changedLocked()
		x.mu.Unlock()
		if !isPending || timedOut {
			resp.History = x.history.Answer(req.GetHistory())
			x.metrics.countServed("fetch", nil)
			return resp, nil
		}
		select {
		case <-changed:
		case <-timeout.C:
			timedOut = true
		case <-ctx.Done():
			return nil, status.FromContextError(ctx.Err()).Err()
		}
	}
}

// answerLocked builds the response, and reports whether a requested owner's collection is still pending.
func (x *Exchange) answerLocked(req *peerv1.FetchRequest) (resp *peerv1.FetchResponse, isPending bool) {
	resp = &peerv1.FetchResponse{}
	size := 0
	for _, k := range req.GetOwners()[:min(len(req.GetOwners()), maxFetch)] {
		key := unique.Make(ownerKeyFromProto(k))
		result := &peerv1.FetchResult{Owner: k, Verdict: peerv1.Verdict_VERDICT_NOT_MINE}
		hosts, _ := x.dir.CollectableNodes(key.Value())
		switch r := x.records[key]; {
		case r != nil && x.isValidLocked(r, hosts):
			if size += r.size; size > maxMessage/2 {
				return resp, false
			}
			result.Verdict, result.Record = peerv1.Verdict_VERDICT_RECORD, r.raw
		case slices.Contains(hosts, x.node):
			result.Verdict, isPending = peerv1.Verdict_VERDICT_PENDING, true
			// The caller considers this agent responsible, so the higher-ranked agents may be gone.
			if p := x.pending[key]; p != nil && !p.fetching && p.nextFetch > x.uptime() {
				p.nextFetch = x.uptime()
				x.wakeUp()
			}
		}
		resp.Results = append(resp.Results, result)
	}
	for _, h := range req.GetFiles()[:min(len(req.GetFiles()), maxFileRequest)] {
		if content, ok := x.fileLocked(h); ok {
			if size += len(content); size > maxMessage-targetMessageSize && len(resp.Files) > 0 {
				break
			}
			resp.Files = append(resp.Files, &peerv1.File{Content: []byte(content)})
		}
	}
	return resp, isPending
}

func (x *Exchange) fileLocked(hash []byte) (string, bool) {
	if len(hash) != len(fileHash{}) {
		return "", false
	}
	f := x.files.files[fileHash(hash)]
	if f == nil {
		return "", false
	}
	return f.content.Value(), true
}
