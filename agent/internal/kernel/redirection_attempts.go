package kernel

import (
	"net/netip"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/kernel/attempts"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/nodecache"
)

// FailureRetention is how long a flow is remembered after its last failure. It exceeds gRPC's longest pause between two
// attempts, which is 120 seconds and 20% of jitter.
const FailureRetention = 150 * time.Second

// FailedFlow has the failed connections of a redirected pod to a Service or a pod.
type FailedFlow struct {
	attempts.Failure
	Pod *nodecache.Pod // nil until its sidecar has connected to this agent
	// IsEnding is set if the calling pod is terminating or has exited.
	IsEnding bool
	// IsToDeletedService is set if the dialed address was a ClusterIP, and now belongs to nothing.
	IsToDeletedService bool
}

// FailedFlows returns the recent failures, and frees the kernel's other records. ok is false unless this agent redirects.
// It must not be called concurrently.
func (r *Redirection) FailedFlows() (flows []FailedFlow, ok bool) {
	if r.DisabledReason() != "" {
		return nil, false
	}
	_, pods := r.activePods()
	records := map[uint64]*kube.Record{}
	for _, pod := range pods {
		records[pod.network] = r.o.Store.WithUID(pod.uid)
	}
	failures, err := attempts.Sweep(r.dir, func(f *attempts.Failure) bool {
		isInCluster := r.namespaceAt(f.Dialed.Addr()) != "" || r.isDeletedService(f.Dialed)
		return time.Since(f.Last) < FailureRetention && isInCluster
	})
	if err != nil {
		r.log.Debug("failed to read the failed connections", "error", err)
		return nil, false
	}
	for _, f := range failures {
		flow := FailedFlow{Failure: f, IsToDeletedService: r.isDeletedService(f.Dialed)}
		if record := records[f.Network]; record != nil {
			flow.Pod = &record.Pod
			flow.IsEnding = isTerminating(record) || hasExited(record)
		}
		flows = append(flows, flow)
	}
	return flows, true
}

func (r *Redirection) isDeletedService(to netip.AddrPort) bool {
	if r.namespaceAt(to.Addr()) != "" { // the address may be in use again, with other ports
		return false
	}
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.redirector != nil && r.redirector.IsDeletedService(to)
}
