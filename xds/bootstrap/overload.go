package bootstrap

import (
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	overloadv3 "github.com/envoyproxy/go-control-plane/envoy/config/overload/v3"
	heapv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/resource_monitors/fixed_heap/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
)

const (
	// maxHeap applies in addition to [Options.MemoryLimit], which is the node's memory for a container without a limit.
	maxHeap = 2 << 30
	// runtimeMemoryLimit is the runtime key that holds [Options.MemoryLimit].
	runtimeMemoryLimit = "fingerpost.memory_limit"
	// heapInterval is how often Envoy measures its heap. A worker frees reset requests only after it has read from all
	// its connections, so a burst of resets adds more than 1 GiB per second until a measurement stops it.
	heapInterval = 25 * time.Millisecond
)

// The names of the resource monitors for maxHeap and runtimeMemoryLimit.
const maxHeapMonitor, limitMonitor = "max-heap", "memory-limit"

// The shares of the limit at which the inbound listener sheds load. The remainder is for memory outside the heap, and
// for growth between two measurements.
const (
	closeIdleAt = 0.4 // close connections without calls, which includes those of denied callers
	refuseAt    = 0.6 // refuse new connections
	closeBusyAt = 0.8 // close connections that send data
)

// shedLoad keeps other pods from exhausting an mTLS sidecar's memory.
func (o *Options) shedLoad(b *bootstrapv3.Bootstrap) {
	b.OverloadManager = overloadManager()
	if o.MemoryLimit != "" {
		runtime := b.GetLayeredRuntime().GetLayers()[0].GetStaticLayer().GetFields()
		runtime[runtimeMemoryLimit] = structpb.NewStringValue(o.MemoryLimit)
	}
}

// overloadManager returns the actions for a large heap. The listeners for the pod's own application bypass them.
func overloadManager() *overloadv3.OverloadManager {
	return &overloadv3.OverloadManager{
		RefreshInterval: durationpb.New(heapInterval),
		ResourceMonitors: []*overloadv3.ResourceMonitor{
			heapMonitor(maxHeapMonitor, &heapv3.FixedHeapConfig{MaxHeapSizeBytes: maxHeap}),
			heapMonitor(limitMonitor, &heapv3.FixedHeapConfig{
				MaxHeapSizeBytesRuntime: &corev3.RuntimeUInt64{RuntimeKey: runtimeMemoryLimit, DefaultValue: maxHeap},
			}),
		},
		Actions: []*overloadv3.OverloadAction{
			shrinkHeap(),
			{Name: "envoy.overload_actions.reduce_timeouts", Triggers: above(closeIdleAt), TypedConfig: pack(shortTimeouts())},
		},
		LoadshedPoints: []*overloadv3.LoadShedPoint{
			{Name: "envoy.load_shed_points.tcp_listener_accept", Triggers: above(refuseAt)},
			{Name: "envoy.load_shed_points.http1_server_abort_dispatch", Triggers: above(closeBusyAt)},
			{Name: "envoy.load_shed_points.http2_server_go_away_and_close_on_dispatch", Triggers: above(closeBusyAt)},
		},
	}
}

// above returns the triggers for a heap that exceeds a share of either limit.
func above(share float64) []*overloadv3.Trigger {
	threshold := &overloadv3.Trigger_Threshold{Threshold: &overloadv3.ThresholdTrigger{Value: share}}
	return []*overloadv3.Trigger{
		{Name: maxHeapMonitor, TriggerOneof: threshold},
		{Name: limitMonitor, TriggerOneof: threshold},
	}
}

// shortTimeouts returns the timeouts for handshakes and idle connections while memory is short.
func shortTimeouts() *overloadv3.ScaleTimersOverloadActionConfig {
	short := &overloadv3.ScaleTimersOverloadActionConfig_ScaleTimer_MinTimeout{MinTimeout: durationpb.New(2 * time.Second)}
	return &overloadv3.ScaleTimersOverloadActionConfig{
		TimerScaleFactors: []*overloadv3.ScaleTimersOverloadActionConfig_ScaleTimer{
			{Timer: overloadv3.ScaleTimersOverloadActionConfig_TRANSPORT_SOCKET_CONNECT, OverloadAdjust: short},
			{Timer: overloadv3.ScaleTimersOverloadActionConfig_HTTP_DOWNSTREAM_CONNECTION_IDLE, OverloadAdjust: short},
		},
	}
}

// returnMemory returns an overload manager that only shrinks the heap.
func returnMemory() *overloadv3.OverloadManager {
	return &overloadv3.OverloadManager{
		RefreshInterval: durationpb.New(5 * time.Second),
		ResourceMonitors: []*overloadv3.ResourceMonitor{
			heapMonitor(maxHeapMonitor, &heapv3.FixedHeapConfig{MaxHeapSizeBytes: maxHeap}),
		},
		Actions: []*overloadv3.OverloadAction{shrinkHeap()},
	}
}

// shrinkHeap returns an action that is always active. It makes Envoy return free memory to the kernel every ten seconds,
// except what tcmalloc has needed in the last five minutes. The bootstrap's memory_allocator_manager does the same, but
// delays Envoy's exit by up to a second.
func shrinkHeap() *overloadv3.OverloadAction {
	always := &overloadv3.Trigger_Threshold{Threshold: &overloadv3.ThresholdTrigger{Value: 0}}
	return &overloadv3.OverloadAction{
		Name:     "envoy.overload_actions.shrink_heap",
		Triggers: []*overloadv3.Trigger{{Name: maxHeapMonitor, TriggerOneof: always}},
	}
}

func heapMonitor(name string, config *heapv3.FixedHeapConfig) *overloadv3.ResourceMonitor {
	return &overloadv3.ResourceMonitor{
		Name:       name,
		ConfigType: &overloadv3.ResourceMonitor_TypedConfig{TypedConfig: pack(config)},
	}
}
