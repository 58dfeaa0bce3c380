package callhistory

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
)

const (
	// messageSize is the size in bytes after which a response is cut. It can be exceeded by one caller, which has at
	// most maxUsesOfCaller methods, or by the evicted calls of one namespace.
	messageSize = 256 << 10
	// maxMessages limits the number of pages requested from a peer for one table.
	maxMessages = 256
)

// Fetch merges a peer's history into h. If both are equal, this takes one request of a few bytes. send sends a request
// to the peer, and returns a nil response if the peer's release has no call history.
func (h *History) Fetch(send func(*peerv1.HistoryRequest) (*peerv1.HistoryResponse, error)) error {
	resp, err := send(&peerv1.HistoryRequest{Sums: []uint64{h.sum()}})
	if err != nil {
		return err
	}
	h.merge(resp)
	if resp.GetDiffers() {
		if err := h.fetchTable(send, &h.uses); err != nil {
			return err
		}
	}
	if sum := resp.GetEvictedSum(); sum != 0 && sum != h.evictedSum() {
		return h.fetchTable(send, &h.evicted)
	}
	return nil
}

// fetchTable merges the buckets in which one of h's tables differs from the peer's.
func (h *History) fetchTable(send func(*peerv1.HistoryRequest) (*peerv1.HistoryResponse, error), t *table) error {
	h.lock()
	sums := t.sums
	h.mu.Unlock()
	var after uint64
	for range maxMessages {
		resp, err := send(&peerv1.HistoryRequest{Sums: sums[:], After: after, Evicted: t == &h.evicted})
		if err != nil {
			return err
		}
		h.merge(resp)
		if resp.GetNext() <= after {
			break
		}
		after = resp.GetNext()
	}
	return nil
}

func (h *History) sum() uint64 {
	h.lock()
	defer h.mu.Unlock()
	return h.uses.sum()
}

func (h *History) evictedSum() uint64 {
	h.lock()
	defer h.mu.Unlock()
	return h.evicted.sum()
}

// merge adds a peer's entries to the history.
func (h *History) merge(resp *peerv1.HistoryResponse) {
	h.lock()
	defer h.mu.Unlock()
	h.addSinceLocked(day(resp.GetSince()))
	for _, w := range resp.GetWorkloads() {
		for _, m := range w.GetMethods() {
			h.addLocked(w.GetCaller(), call{m.GetCallee(), m.GetMethod()}, span{day(m.GetFirst()), day(m.GetLast())})
		}
	}
	for _, w := range resp.GetEvicted() {
		for _, m := range w.GetMethods() {
			h.addEvictedLocked(call{m.GetCallee(), m.GetMethod()}, span{day(m.GetFirst()), day(m.GetLast())})
		}
	}
	h.trimLocked()
}

// Answer responds to a peer's request. A nil History returns nil.
func (h *History) Answer(req *peerv1.HistoryRequest) *peerv1.HistoryResponse {
	if h == nil || req == nil {
		return nil
	}
	h.lock()
	defer h.mu.Unlock()
	resp := &peerv1.HistoryResponse{Since: int32(h.since)}
	switch sums := req.GetSums(); {
	case len(sums) == 1:
		resp.Differs, resp.EvictedSum = sums[0] != h.uses.sum(), h.evicted.sum()
	case req.GetEvicted():
		resp.Evicted, resp.Next = h.evicted.page(req)
	default:
		resp.Workloads, resp.Next = h.uses.page(req)
	}
	return resp
}

// page returns the callers in the buckets that differ from the request. If there are more, next is the last one's hash.
func (t *table) page(req *peerv1.HistoryRequest) (page []*peerv1.CallingWorkload, next uint64) {
	var callers []*caller
	for _, w := range t.callers {
		// A peer with a different number of buckets gets everything.
		isKnown := len(req.GetSums()) == bucketCount && req.GetSums()[w.bucket()] == t.sums[w.bucket()]
		if !isKnown && w.hash > req.GetAfter() {
			callers = append(callers, w)
		}
	}
	slices.SortFunc(callers, func(a, b *caller) int { return cmp.Compare(a.hash, b.hash) })
	size := 0
	for i, w := range callers {
		if size >= messageSize {
			return page, callers[i-1].hash
		}
		message := w.message()
		page = append(page, message)
		size += proto.Size(message)
	}
	return page, 0
}

func (w *caller) message() *peerv1.CallingWorkload {
	m := &peerv1.CallingWorkload{Caller: w.name}
	for c, s := range w.uses {
		m.Methods = append(m.Methods, &peerv1.CalledMethod{Callee: c.callee, Method: c.method, First: int32(s.first), Last: int32(s.last)})
	}
	return m
}
