package calls

import (
	"slices"
	"testing"
	"time"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestCallsBetweenTwoFlushes(t *testing.T) {
	began := time.Unix(1e9, 0)
	one := func(total, timed uint64) *flush {
		f := &flush{started: 2e9}
		if total > 0 {
			c := reported{tags: tags{path: "/a.B/C", code: "0"}, total: total}
			c.id = c.tags.id()
			f.counters = append(f.counters, c)
			f.latencies = append(f.latencies, latency{c.id, callstats.Latency{Buckets: []uint64{timed}}})
		}
		return f
	}
	later := func(uptime int64, f *flush) *flush { f.uptime = uptime; return f }
	eviction := int64(callstats.EvictionInterval / time.Second)
	older := func(f *flush) *flush { f.started = 5e8; return f }
	for name, row := range map[string]struct {
		flushes []*flush
		want    []uint64
	}{
		"totals grow":                             {[]*flush{one(3, 3), one(3, 0), one(10, 7)}, []uint64{3, 0, 7}},
		"one call was timed before it counted":    {[]*flush{one(1, 0), one(3, 3)}, []uint64{1, 2}},
		"unused, not forgotten":                   {[]*flush{one(100, 100), one(0, 0), one(140, 40)}, []uint64{100, 40}},
		"forgotten, fewer calls than before":      {[]*flush{one(100, 100), one(0, 0), one(40, 40)}, []uint64{100, 40}},
		"forgotten, as many calls as before":      {[]*flush{one(100, 100), one(0, 0), one(100, 100)}, []uint64{100, 100}},
		"forgotten, more calls than before":       {[]*flush{one(100, 100), one(0, 0), one(150, 150)}, []uint64{100, 150}},
		"forgotten, without latencies":            {[]*flush{one(100, 100), later(5, one(0, 0)), later(eviction+3, one(0, 0)), later(eviction+8, one(150, 0))}, []uint64{100, 150}},
		"forgotten while the agent was away":      {[]*flush{one(100, 100), later(9000, one(150, 150))}, []uint64{100, 150}},
		"not forgotten while the agent was away":  {[]*flush{one(100, 100), later(9000, one(150, 7))}, []uint64{100, 50}},
		"a sidecar that is older than the totals": {[]*flush{older(one(1000, 4)), older(one(1003, 3))}, []uint64{4, 3}},
	} {
		sc := &sidecar{counters: map[uint64]*counter{}, started: row.flushes[0].started}
		var got []uint64
		for _, f := range row.flushes {
			added := sc.added(f, began)
			got = append(got, added...)
			sc.flushes++
			sc.uptime = f.uptime
			for _, c := range f.counters {
				sc.counters[c.id] = &counter{total: c.total, flush: sc.flushes, uptime: f.uptime}
			}
		}
		if !slices.Equal(got, row.want) {
			t.Errorf("%s: %v, want %v", name, got, row.want)
		}
	}
}

func TestTimeoutOfACall(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"200m": 200 * time.Millisecond, "5S": 5 * time.Second, "99999999H": 0, "1H": time.Hour, "7u": 7 * time.Microsecond,
		"": 0, "S": 0, "5": 0, "-5S": 0, "123456789n": 0, "5x": 0,
	} {
		if got := parseTimeout(header); got != want {
			t.Errorf("%q is %v, want %v", header, got, want)
		}
	}
}

func TestEveryFlagOfEnvoyHasARow(t *testing.T) {
	fields := (&accesslog.ResponseFlags{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		name := string(fields.Get(i).Name())
		if !slices.ContainsFunc(callstats.Flags, func(f callstats.Flag) bool { return f.Field == name }) {
			t.Errorf("callstats.Flags lacks %s", name)
		}
	}
	for _, f := range callstats.Flags {
		if f.Field != "" && fields.ByName(protoreflect.Name(f.Field)) == nil {
			t.Errorf("Envoy has no field %s", f.Field)
		}
	}
	set := &accesslog.ResponseFlags{UpstreamRetryLimitExceeded: true, UpstreamConnectionFailure: true}
	if got := flagsOf(set); got != "UF,URX" || callstats.ReasonOf(got) != callstats.ReasonConnectionFailed {
		t.Errorf("%s: %s", got, callstats.ReasonOf(got))
	}
}
