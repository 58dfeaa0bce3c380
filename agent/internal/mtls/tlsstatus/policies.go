package tlsstatus

import (
	"context"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/nodecache"
)

// AddPlaintext adds the ports of this node's permissive pods that have plaintext callers, which an enforced policy would
// reject.
func (s Sources) AddPlaintext(ctx context.Context, report *authz.Report) {
	for _, row := range slices.Concat(s.Pods(ctx), s.Predecessors(ctx)) {
		namespace, name, _ := strings.Cut(row.Pod, "/")
		pod := s.Store.Pod(namespace, name)
		if namespace != report.Namespace || pod == nil || pod.TLS != nodecache.TLSPermissive {
			continue
		}
		for _, caller := range row.PlaintextFrom {
			w := authz.Workload{Name: authz.WorkloadOf(&pod.Pod), CalledInPlaintext: []uint16{caller.Port}}
			report.Workloads = append(report.Workloads, w)
		}
	}
	report.Compact()
}
