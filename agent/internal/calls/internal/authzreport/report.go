// Package authzreport compares a namespace's traffic with its AuthorizationPolicies, for /calls/inbound.
package authzreport

import (
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/totals"
	"github.com/fingerpost/fingerpost/agent/internal/cluster/podrecord"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/authz"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Builder has the cluster state for reports. Its fields are as in the options of package calls.
type Builder struct {
	Node      string
	Directory *nodecache.Directory
	Store     *kube.Store
	Enforces  func(*nodecache.Pod) error
}

// Observed is what an agent knows about a namespace's traffic, in addition to the received calls.
type Observed struct {
	Days      int // the period, in addition to today
	History   []callstats.Use
	Sent      totals.SentTraffic
	Reporting map[string]bool // by name, the pods with a reporting sidecar
}

// Complete adds workloads, policies and the callers' view to a report with the received calls, and evaluates its rows.
func (b *Builder) Complete(report *authz.Report, policies authz.Rules, o Observed) {
	report.Workloads = append(b.describeWorkloads(report.Namespace, o.Reporting), report.Workloads...)
	report.Rollouts = true
	for _, p := range policies {
		report.Policies = append(report.Policies, p.View())
	}
	report.Compact()
	ports := b.workloadPorts(report.Namespace)
	report.CallerRows = b.callerRows(report, o)
	for _, rows := range [][]authz.Row{report.Rows, report.CallerRows} {
		for i := range rows {
			ports[rows[i].Workload].evaluate(&rows[i], policies)
		}
	}
	report.Compact()
}

// describeWorkloads counts each workload's callable pods.
func (b *Builder) describeWorkloads(namespace string, reporting map[string]bool) (all []authz.Workload) {
	index := map[string]int{}
	for _, pod := range b.Store.InNamespace(namespace) {
		if !pod.Addr.IsValid() || pod.Reason == podrecord.ReasonSucceeded || pod.Reason == podrecord.ReasonFailed {
			continue
		}
		name := authz.WorkloadOf(&pod.Pod)
		if _, known := index[name]; !known {
			index[name], all = len(all), append(all, authz.Workload{Name: name})
		}
		w := &all[index[name]]
		if w.Pods++; pod.TLS == nodecache.TLSDisabled {
			continue
		}
		if w.TLS++; reporting[pod.Name] {
			w.Reporting++
		}
		if pod.RequiresTLS() {
			if w.Strict++; pod.Node == b.Node && b.Enforces != nil && b.Enforces(&pod.Pod) != nil {
				w.Unenforced++
			}
		}
		w.PlaintextPorts = slices.Compact(slices.Sorted(slices.Values(append(w.PlaintextPorts, pod.PlaintextPorts...))))
	}
	return all
}
