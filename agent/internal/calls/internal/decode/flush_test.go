package decode

import (
	"math"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/internal/callstats"
)

func TestLatencySumMakesUpForTruncation(t *testing.T) {
	const calls = 3
	// The sums are what Envoy reports for one sample of each value.
	for _, c := range []struct {
		unit             time.Duration
		value, sum, want float64
	}{
		{time.Millisecond, 0, 0, 0.45},
		{time.Millisecond, 1, 1.048, 1.5},
		{time.Millisecond, 2, 2.049, 2.5},
		{time.Millisecond, 9, 9.05, 9.5},
		{time.Millisecond, 10, 10.476, 10.9}, // shares a bucket with 9
		{time.Millisecond, 25, 25.49, 25.5},
		{time.Microsecond, 25, 25.49, 25.5},
	} {
		h := &dto.Histogram{SampleCount: proto.Uint64(calls), SampleSum: proto.Float64(calls * c.sum)}
		for _, seconds := range callstats.Bounds {
			b := &dto.Bucket{UpperBound: proto.Float64(seconds * float64(time.Second/c.unit))}
			if c.value <= b.GetUpperBound() {
				b.CumulativeCount = h.SampleCount
			}
			h.Bucket = append(h.Bucket, b)
		}
		l := parseLatency(h, c.unit)
		if mean := l.Seconds / calls / c.unit.Seconds(); l.Count() != calls || math.Abs(mean-c.want) > 0.05 {
			t.Errorf("%v in units of %v: got %d calls with a mean of %.2f, want %d with %v", c.value, c.unit, l.Count(), mean, calls, c.want)
		}
	}
}
