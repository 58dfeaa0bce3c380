package ledger

import (
	"math"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/internal/callstats"
)

// minStreamLife is the mean duration from which a method's calls count as streams, although they have no response yet.
const minStreamLife = 30 * time.Second

// OpenStreams returns the average number of open streams by cluster. added has the increase of each counter of the
// flush, within the span.
func (sc *sidecar) openStreams(u *Update, added []uint64, span time.Duration) map[string]uint32 {
	interval := callstats.OpenCallInterval
	if u.logged != nil {
		interval = callstats.FlushInterval
	}
	type method struct{ cluster, path string }
	type calls struct{ streaming, waiting, ended float64 } // the first two in seconds
	methods := map[method]calls{}
	for i := range u.Counters {
		if c := &u.Counters[i]; c.IsOpen && added[i] > 0 {
			key := method{c.Cluster, decode.WithoutQuery(c.Path)}
			m, seconds := methods[key], float64(added[i])*interval.Seconds()
			if c.Code == "200" {
				m.streaming += seconds
			} else {
				m.waiting += seconds
			}
			methods[key] = m
		}
	}
	for i := range u.Counters {
		c := &u.Counters[i]
		key := method{c.Cluster, decode.WithoutQuery(c.Path)}
		if m, ok := methods[key]; ok && !c.IsOpen && !sc.isStream(u, c) && callstats.RejectionIn(c.Path) != callstats.Shed {
			m.ended += float64(added[i])
			methods[key] = m
		}
	}
	// Flushes arrive less regularly than the sidecar makes them.
	span = max(span.Round(callstats.FlushInterval), callstats.FlushInterval)
	streams := map[string]uint32{}
	for key, m := range methods {
		if m.waiting > m.ended*minStreamLife.Seconds() {
			m.streaming += m.waiting
		}
		if n := math.Round(m.streaming / span.Seconds()); n > 0 {
			streams[key.cluster] = uint32(min(float64(streams[key.cluster])+n, math.MaxUint32))
		}
	}
	return streams
}
