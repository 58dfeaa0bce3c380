package calls

import (
	"net/netip"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// callerRows returns [authz.Report.CallerRows], not yet evaluated. gRPC calls come from the history, and other requests
// and tunnels from this node's call metrics.
func (r *Receiver) callerRows(report *authz.Report, days int, history []callstats.Use) (rows []authz.Row) {
	first := dateOf(time.Now().UTC().AddDate(0, 0, -days))
	workloads := newWorkloadIndex(r.o.Store, report.Rows)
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
	sent, isElsewhere := r.sentTraffic(), map[string]bool{}
	for _, w := range report.Workloads {
		isElsewhere[w.Name] = w.Pods > 0 && w.Since.IsZero()
	}
	for _, u := range history {
		if u.Callee.Namespace == report.Namespace && (sent.callers[u.Caller] || !isElsewhere[workloads.name(u.Callee)]) {
			add(u.Caller, u.Callee, authz.Row{Method: u.Method, Exists: true, Last: u.Last})
		}
	}
	for key, last := range sent.requests {
		add(key.caller, key.callee, authz.Row{Method: callstats.MethodHTTP, Exists: true, Last: dateOf(last)})
	}
	for key, last := range sent.tunnels {
		for target := range r.tunnelTargets(key) {
			row := authz.Row{Last: dateOf(last)}
			row.SetTunnel(target.port)
			add(key.Caller, target.callee, row)
		}
	}
	return rows
}

func dateOf(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// sentTraffic is an extract of the node's call metrics, with the times of last use.
type sentTraffic struct {
	callers  map[callstats.Party]bool // as in the call history
	requests map[rowKey]time.Time     // other than gRPC
	tunnels  map[callstats.ConnectionKey]time.Time
}

func (r *Receiver) sentTraffic() sentTraffic {
	sent := sentTraffic{map[callstats.Party]bool{}, map[rowKey]time.Time{}, map[callstats.ConnectionKey]time.Time{}}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state == nil {
		return sent
	}
	for key, last := range r.state.past {
		if key.Port == 0 {
			sent.requests[rowKey{caller: key.Caller, callee: key.Callee}] = last
		} else {
			sent.tunnels[key] = last
		}
	}
	for key, row := range r.state.rows {
		sent.callers[key.caller.Stable()] = true
		if key.method == callstats.MethodHTTP {
			sent.requests[key] = row.counted
		}
	}
	for key, row := range r.state.connections {
		if key.Encrypted && key.Port != 0 {
			sent.tunnels[key] = row.counted
		}
	}
	return sent
}

// workloadPort is a port of a workload's pods.
type workloadPort struct {
	callee callstats.Party
	port   uint16
}

// tunnelTargets returns where tunnels to a pod IP or a Service end.
func (r *Receiver) tunnelTargets(key callstats.ConnectionKey) map[workloadPort]bool {
	namespace, name, isService := strings.Cut(key.Service, "/")
	if !isService {
		return map[workloadPort]bool{{key.Callee, key.Port}: true}
	}
	service := r.o.Directory.Service(nodecache.Name{Namespace: namespace, Name: name})
	if service == nil || len(service.ClusterIPs) == 0 {
		return nil
	}
	targets, to := map[workloadPort]bool{}, netip.AddrPortFrom(service.ClusterIPs[0], key.Port)
	for pod, port := range resources.TunnelTargets(r.o.Directory, key.Caller.Namespace, to) {
		targets[workloadPort{partyOf(pod.Workload, pod.OwnerName), port.Port}] = true
	}
	return targets
}
