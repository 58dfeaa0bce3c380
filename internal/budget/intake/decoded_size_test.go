package intake_test

import (
	"bytes"
	"slices"
	"testing"

	accesslog "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	lrs "github.com/envoyproxy/go-control-plane/envoy/service/load_stats/v3"
	metrics "github.com/envoyproxy/go-control-plane/envoy/service/metrics/v3"
	dto "github.com/prometheus/client_model/go"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/testing/measure"
)

func field(n protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), slices.Concat(parts...))
}

func allocatedBy(f func()) int {
	before := measure.Allocated()
	f()
	return int(measure.Allocated() - before)
}

// smallest returns the shortest encoding of a field. i makes the keys of a map distinct.
func smallest(f protoreflect.FieldDescriptor, i int, content []byte) []byte {
	switch f.Kind() {
	case protoreflect.MessageKind:
		if f.IsMap() && f.MapKey().Kind() == protoreflect.StringKind {
			content = append(field(1, []byte{byte(i & 127), byte(i >> 7 & 127)}), content...)
		}
		return field(f.Number(), content)
	case protoreflect.StringKind, protoreflect.BytesKind:
		return field(f.Number(), []byte("x"))
	case protoreflect.DoubleKind, protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind:
		return protowire.AppendFixed64(protowire.AppendTag(nil, f.Number(), protowire.Fixed64Type), 1)
	}
	return protowire.AppendVarint(protowire.AppendTag(nil, f.Number(), protowire.VarintType), 1)
}

// Every field that a client can reach is repeated, both by itself and within each list above it.
func TestEstimateCoversWhatDecodingAllocates(t *testing.T) {
	const entries = 300
	seen := map[protoreflect.FullName]bool{}
	var visit func(root proto.Message, path []protoreflect.FieldDescriptor, d protoreflect.MessageDescriptor)
	check := func(root proto.Message, path []protoreflect.FieldDescriptor, repeated int) {
		var data []byte
		for level, f := range slices.Backward(path) {
			content := data
			data = smallest(f, 0, content)
			for i := 1; level == repeated && i < entries; i++ {
				data = append(data, smallest(f, i, content)...)
			}
		}
		estimate, err := intake.DecodedSize(data, root)
		if err != nil {
			t.Fatal(err)
		}
		decode := func() { _ = proto.Unmarshal(data, root.ProtoReflect().New().Interface()) }
		decode() // initializes the types
		// The allocations include the discarded arrays of growing lists.
		if got := allocatedBy(decode); got > 3*estimate/2 {
			t.Errorf("%s, repeated at %s: %d bytes, estimated %d", path[len(path)-1].FullName(), path[repeated].Name(), got, estimate)
		}
	}
	visit = func(root proto.Message, path []protoreflect.FieldDescriptor, d protoreflect.MessageDescriptor) {
		if seen[d.FullName()] {
			return
		}
		seen[d.FullName()] = true
		for i := range d.Fields().Len() {
			f := d.Fields().Get(i)
			path := append(slices.Clip(path), f)
			for level, above := range path {
				if above.Cardinality() == protoreflect.Repeated || above == f {
					check(root, path, level)
				}
			}
			if f.Message() != nil {
				visit(root, path, f.Message())
			}
		}
	}
	for _, root := range []proto.Message{
		&structpb.ListValue{}, &discovery.DeltaDiscoveryRequest{}, &discovery.DiscoveryRequest{}, &lrs.LoadStatsRequest{},
		&accesslog.StreamAccessLogsMessage{}, &metrics.StreamMetricsMessage{}, &descriptorpb.FileDescriptorProto{},
	} {
		visit(root, nil, root.ProtoReflect().Descriptor())
	}
}

func TestMessageIsRefusedBeforeItIsDecoded(t *testing.T) {
	flood := func(entry []byte) []byte { return bytes.Repeat(entry, (intake.MaxMessage-100)/len(entry)) }
	var nested []byte
	for range 200 {
		nested = field(1, field(6, nested))
	}
	for _, tt := range []struct {
		name string
		into proto.Message
		data []byte
		want codes.Code
	}{
		{"log entries", &accesslog.StreamAccessLogsMessage{}, field(2, flood(field(1))), codes.ResourceExhausted},
		{"metrics", &metrics.StreamMetricsMessage{}, flood(field(2)), codes.ResourceExhausted},
		{"loads", &lrs.LoadStatsRequest{}, flood(field(2)), codes.ResourceExhausted},
		{"names", &discovery.DiscoveryRequest{}, flood(field(3)), codes.ResourceExhausted},
		{"extensions", &discovery.DeltaDiscoveryRequest{}, field(1, flood(field(9))), codes.ResourceExhausted},
		{"packed", &dto.Histogram{}, field(10, flood([]byte{0})), codes.ResourceExhausted},
		{"an Any", &discovery.DeltaDiscoveryRequest{}, field(7, field(3, field(2, flood(field(1))))), codes.ResourceExhausted},
		{"nested lists", &structpb.ListValue{}, nested, codes.ResourceExhausted},
		{"nested groups", &structpb.ListValue{}, flood([]byte{9<<3 | 3}), codes.Internal},
		{"cut off", &structpb.ListValue{}, field(1, []byte("abc"))[:3], codes.Internal},
	} {
		var err error
		allocated := allocatedBy(func() { _, err = intake.DecodedSize(tt.data, tt.into) })
		if status.Code(err) != tt.want || allocated > 1<<20 {
			t.Errorf("%s: %v after allocating %d bytes, want %v", tt.name, err, allocated, tt.want)
		}
	}
}

func TestReportOfASidecarAtItsLimitsIsAccepted(t *testing.T) {
	m := &metrics.StreamMetricsMessage{}
	labels := []*dto.LabelPair{{Name: new(callstats.TagCall), Value: new(string(bytes.Repeat([]byte("x"), 150)))}}
	histogram := &dto.Histogram{SampleCount: new(uint64(9)), SampleSum: new(9.0)}
	for _, bound := range callstats.Bounds {
		histogram.Bucket = append(histogram.Bucket, &dto.Bucket{CumulativeCount: new(uint64(9)), UpperBound: new(bound)})
	}
	for i := range 4 * callstats.MaxSeries {
		metric := &dto.Metric{Label: labels, TimestampMs: new(int64(1 << 41)), Counter: &dto.Counter{Value: new(1.0)}}
		if i < callstats.MaxSeries {
			metric.Counter, metric.Histogram = nil, histogram
		}
		m.EnvoyMetrics = append(m.EnvoyMetrics, &dto.MetricFamily{Name: new(callstats.StatTotal), Metric: []*dto.Metric{metric}})
	}
	if size := intake.SizeOf(m); size > intake.MaxDecodedBytes*2/3 {
		t.Errorf("%d encoded bytes count as %d", proto.Size(m), size)
	}
}
