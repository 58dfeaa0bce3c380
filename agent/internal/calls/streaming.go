package calls

import (
	"strings"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// The duration of a stream is its lifetime, not the server's latency. A method's descriptor says whether it streams.
// Without reflection, a method counts as streaming if its calls usually stay open after the response has begun.

// maxLearnedStreams limits the methods per sidecar that are known to stream from their open calls.
const maxLearnedStreams = 1 << 10

// callsPerSample is the number of finished calls that outweigh one sample of a call that is open and responding.
const callsPerSample = 10

// describedStreams returns whether each timed counter of a flush is for a streaming method, by id. It omits the methods
// without a descriptor. r.mu must not be held.
func (r *Receiver) describedStreams(f *flush) map[uint64]bool {
	timed, described := f.countTimed(), map[uint64]bool{}
	for i := range f.counters {
		c := &f.counters[i]
		if timed[c.id] == 0 {
			continue
		}
		owner := r.owners.find(c.ownerName())
		if owner == nil {
			continue
		}
		path := withoutQuery(c.path)
		if r.o.Directory.IsStreaming(owner.Key, path) {
			described[c.id] = true
		} else if service, method := resources.ParseCallPath(path); hasMethod(r.o.Directory.Owner(owner.Key), service, method) {
			described[c.id] = false
		}
	}
	return described
}

// learnStreams updates which methods look like streams, from the open calls in a flush.
func (sc *sidecar) learnStreams(f *flush) {
	balance := map[uint64]float64{}
	for i := range f.counters {
		switch c := &f.counters[i]; {
		case !c.isOpen:
		case c.code == "200":
			balance[c.methodID()] += float64(c.total)
		default:
			balance[c.methodID()] -= float64(c.total)
		}
	}
	// One slow reader does not make a unary method a stream. Logged counters omit the methods without new samples.
	if f.logged == nil && len(balance)+len(sc.streams) > 0 {
		for i := range f.counters {
			if c := &f.counters[i]; !c.isOpen && c.total > 0 {
				balance[c.methodID()] -= float64(c.total) / callsPerSample
			}
		}
	}
	for method, n := range balance {
		if n <= 0 {
			delete(sc.streams, method)
		} else if len(sc.streams) < maxLearnedStreams {
			sc.streams[method] = true
		}
	}
}

// isStream reports whether a counter of a flush is for streams.
func (sc *sidecar) isStream(f *flush, c *reported) bool {
	if isStream, ok := f.described[c.id]; ok {
		return isStream
	}
	return len(sc.streams) > 0 && sc.streams[c.methodID()]
}

// methodID identifies a method of a revision.
func (t *tags) methodID() uint64 { return hash(t.ownerName(), withoutQuery(t.path)) }

// ownerName returns the NAMESPACE/NAME of the callee's owner, or "" if the calls were not sent to a pod's address.
func (t *tags) ownerName() string { return strings.TrimSuffix(t.owner, callstats.EncryptedSuffix) }
