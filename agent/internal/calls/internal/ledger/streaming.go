package ledger

import "github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"

// The duration of a stream is its lifetime, not the server's latency. A method's descriptor says whether it streams.
// Without reflection, a method counts as streaming if its calls usually stay open after the response has begun.

// maxLearnedStreams limits the methods per sidecar that are known to stream from their open calls.
const maxLearnedStreams = 1 << 10

// callsPerSample is the number of finished calls that outweigh one sample of a call that is open and responding.
const callsPerSample = 10

// learnStreams updates which methods look like streams, from the open calls in a flush.
func (sc *sidecar) learnStreams(u *Update) {
	balance := map[uint64]float64{}
	for i := range u.Counters {
		switch c := &u.Counters[i]; {
		case !c.IsOpen:
		case c.Code == "200":
			balance[c.MethodID()] += float64(c.Total)
		default:
			balance[c.MethodID()] -= float64(c.Total)
		}
	}
	// One slow reader does not make a unary method a stream. Logged counters omit the methods without new samples.
	if u.logged == nil && len(balance)+len(sc.streams) > 0 {
		for i := range u.Counters {
			if c := &u.Counters[i]; !c.IsOpen && c.Total > 0 {
				balance[c.MethodID()] -= float64(c.Total) / callsPerSample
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
func (sc *sidecar) isStream(u *Update, c *decode.Counter) bool {
	if isStream, ok := u.Described[c.ID]; ok {
		return isStream
	}
	return len(sc.streams) > 0 && sc.streams[c.MethodID()]
}
