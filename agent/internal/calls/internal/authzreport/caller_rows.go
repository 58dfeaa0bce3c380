package authzreport

import (
	"net/netip"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/attribution"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// callerRows returns [authz.Report.CallerRows], not yet evaluated. gRPC calls come from the history, and other requests
// and tunnels from this node's call metrics.
func (b *Builder) callerRows(report *authz.Report, o Observed) (rows []authz.Row) {
	first := dateOf(time.Now().UTC().AddDate(0, 0, -o.Days))
	workloads := newWorkloadIndex(b.Store, report.Rows)
	add := func(caller, callee callstats.Party, row authz.Row) {
		if callee.Namespace != report.Namespace || caller.Workload == "" || row.Last < first {
			return
		}
		if row.Workload = workloads.name(callee); report.MayUseTLS(row.Workload) {
			for _, row.Caller = range workloads.identities(caller) {
				rows = append(rows, row)
			}
		}
	}
	// All agents have the history. To keep the responses of a large cluster small, only the callee's nodes return a
	// call, and the caller's nodes, which learn of it first.
	sent, isElsewhere := o.Sent, map[string]bool{}
	for _, w := range report.Workloads {
		isElsewhere[w.Name] = w.Pods > 0 && w.Since.IsZero()
	}
	for _, u := range o.History {
		if u.Callee.Namespace == report.Namespace && (sent.Callers[u.Caller] || !isElsewhere[workloads.name(u.Callee)]) {
			add(u.Caller, u.Callee, authz.Row{Method: u.Method, Exists: true, Last: u.Last})
		}
	}
	for key, last := range sent.Requests {
		add(key.Caller, key.Callee, authz.Row{Method: callstats.MethodHTTP, Exists: true, Last: dateOf(last)})
	}
	for key, last := range sent.Tunnels {
		for target := range b.tunnelTargets(key) {
			row := authz.Row{Last: dateOf(last)}
			row.SetTunnel(target.port)
			add(key.Caller, target.callee, row)
		}
	}
	return rows
}

func dateOf(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// workloadPort is a port of a workload's pods.
type workloadPort struct {
	callee callstats.Party
	port   uint16
}

// tunnelTargets returns where tunnels to a pod IP or a Service end.
func (b *Builder) tunnelTargets(key callstats.ConnectionKey) map[workloadPort]bool {
	namespace, name, isService := strings.Cut(key.Service, "/")
	if !isService {
		return map[workloadPort]bool{{key.Callee, key.Port}: true}
	}
	service := b.Directory.Service(nodecache.Name{Namespace: namespace, Name: name})
	if service == nil || len(service.ClusterIPs) == 0 {
		return nil
	}
	targets, to := map[workloadPort]bool{}, netip.AddrPortFrom(service.ClusterIPs[0], key.Port)
	for pod, port := range resources.TunnelTargets(b.Directory, key.Caller.Namespace, to) {
		targets[workloadPort{attribution.PartyOf(pod.Workload, pod.OwnerName), port.Port}] = true
	}
	return targets
}
