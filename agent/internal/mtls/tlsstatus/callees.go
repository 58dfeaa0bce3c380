package tlsstatus

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/bpf/strict"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
)

func needsPlaintext(r *kube.Record) bool {
	return r.TLS == nodecache.TLSDisabled && isRunning(r) && !r.IsTerminating()
}

// addCallees adds the destinations that the pod's workload has called in plaintext and that still have a pod without
// mTLS, or no pods at all.
func (s Sources) addCallees(row *mtls.PodStatus, pod *nodecache.Pod, rows []callstats.Row) {
	for i := range rows {
		r := &rows[i]
		switch {
		case r.Encrypted || !isWorkloadOf(r.Caller, pod):
		case r.Callee.Workload == "" && r.Service != "":
			row.PlaintextTo = append(row.PlaintextTo, "Service "+r.Service)
			s.addServiceSteps(row, pod, r.Service)
		default:
			pods := s.Store.InNamespace(r.Callee.Namespace)
			i := slices.IndexFunc(pods, func(p *kube.Record) bool { return isWorkloadOf(r.Callee, &p.Pod) && needsPlaintext(p) })
			if i >= 0 {
				row.PlaintextTo = append(row.PlaintextTo, workloads.NewLookup(s.Store).Display(r.Callee).String())
				s.addCalleeStep(row, pod, &pods[i].Pod)
			}
		}
	}
	slices.Sort(row.PlaintextTo)
	row.PlaintextTo = slices.Compact(row.PlaintextTo)
}

// addConnections adds the workloads with which the kernel has seen the pod exchange plaintext. Call metrics lack the
// connections that bypass the sidecar. It must run after [Sources.addCallees].
func (s Sources) addConnections(row *mtls.PodStatus, pod *nodecache.Pod, callees []strict.Callee) {
	var found []mtls.PlaintextConnection
	for _, c := range callees {
		targets := s.targetsOf(c)
		if len(targets) == 0 {
			if o := cmp.Or(s.hostPortObstacle(c), s.addressObstacle(pod, c)); o.Cause != "" {
				found = append(found, mtls.PlaintextConnection{
					Callee: c.To.Addr().String(), Port: c.To.Port(), Last: c.Last, Cause: o.Cause, Fix: o.Fix,
				})
			}
		}
		if s.predatesMTLS(pod, c) {
			addStep(row, reconnectStep(pod))
		}
		for _, to := range targets {
			o := s.calleeObstacle(pod, to, c.Last)
			if o.Cause == "" {
				continue
			}
			name := callstats.Party{Namespace: to.pod.Namespace, Workload: format.Manager(to.pod.Common).String()}.String()
			if to.isDialed && to.pod.TLS == nodecache.TLSDisabled && s.isProxied(to.pod, to.port) {
				row.PlaintextTo = append(row.PlaintextTo, name) // strict mode rejects these gRPC calls
				s.addCalleeStep(row, pod, to.pod.Pod)
				continue
			}
			found = append(found, mtls.PlaintextConnection{Callee: name, Port: to.port, Last: c.Last, Cause: o.Cause, Fix: o.Fix})
		}
	}
	found = slices.DeleteFunc(found, func(c mtls.PlaintextConnection) bool { return slices.Contains(row.PlaintextTo, c.Callee) })
	slices.SortStableFunc(found, func(a, b mtls.PlaintextConnection) int {
		return cmp.Or(cmp.Compare(a.Callee, b.Callee), cmp.Compare(a.Port, b.Port), b.Last.Compare(a.Last))
	})
	row.PlaintextConnections = slices.CompactFunc(found, func(a, b mtls.PlaintextConnection) bool {
		return a.Callee == b.Callee && a.Port == b.Port
	})
	for _, c := range row.PlaintextConnections {
		row.PlaintextTo = append(row.PlaintextTo, c.Callee)
	}
	slices.Sort(row.PlaintextTo)
	row.PlaintextTo = slices.Compact(row.PlaintextTo)
}

// target is a port of a pod that a connection has reached, or that its next one may reach.
type target struct {
	pod           nodecache.PodView
	port          uint16
	isDialed      bool // by its own address, not through a ClusterIP
	isReplacement bool // the connection reached another pod
}

// targetsOf returns the current pods behind a destination. For a pod that has left, these are its replacements.
func (s Sources) targetsOf(c strict.Callee) (targets []target) {
	dialed, _ := s.Store.FormerlyAt(c.To.Addr(), c.Last)
	add := func(r *kube.Record, port uint16, isDialed bool) {
		if r == nil || !isRunning(r) || r.IsTerminating() {
			return
		}
		pod := s.view(&r.Pod)
		if isDialed && r.HostNetwork && !declares(pod, port) {
			return
		}
		isReplacement := r.Created.After(c.Last) || dialed != nil && dialed.UID != r.UID
		targets = append(targets, target{pod, port, isDialed, isReplacement})
	}
	name, _ := s.Directory.ServiceAt(c.To.Addr())
	if service := s.Directory.Service(name); service != nil {
		i := slices.IndexFunc(service.Ports, func(p nodecache.ServicePort) bool { return p.Port == c.To.Port() })
		if i < 0 {
			return nil
		}
		for _, e := range service.Endpoints {
			if port, ok := e.Slice.Target(service.KubeService, service.Ports[i]); ok {
				add(cmp.Or(s.Store.WithUID(e.Endpoint.Pod), s.Store.At(e.Addr)), port, false)
			}
		}
		return targets
	}
	for _, r := range s.hostPodsAt(c.To.Addr()) {
		add(r, c.To.Port(), true)
	}
	if dialed != nil {
		if add(s.Store.WithUID(dialed.UID), c.To.Port(), true); targets == nil {
			for _, r := range s.Store.OfWorkload(dialed.Workload) {
				add(r, c.To.Port(), true)
			}
		}
	}
	return targets
}

// calleeObstacle returns why a pod reaches a target without mTLS, or the zero value if it no longer does.
func (s Sources) calleeObstacle(from *nodecache.Pod, to target, last time.Time) Obstacle {
	o := findObstacle(from, to.pod, to.port, to.pod.TLS != nodecache.TLSDisabled && s.isProxied(to.pod, to.port))
	if o.Cause != "" || to.isReplacement || time.Since(last) > activePeriod {
		return o
	}
	step := reconnectStep(from)
	return Obstacle{step.Cause, step.Advice()}
}

// predatesMTLS reports whether a pod still uses a plaintext connection to a destination whose pods all support mTLS.
func (s Sources) predatesMTLS(from *nodecache.Pod, c strict.Callee) bool {
	if time.Since(c.Last) > activePeriod {
		return false
	}
	isReached := false
	for _, to := range s.targetsOf(c) {
		if findObstacle(from, to.pod, to.port, to.pod.TLS != nodecache.TLSDisabled && s.isProxied(to.pod, to.port)).Cause != "" {
			return false
		}
		isReached = isReached || !to.isReplacement
	}
	return isReached
}

// OldConnection returns the step for a local pod that still uses a plaintext connection to an address, although new
// connections use mTLS. It needs only Store, Directory, Strict and Redirection.
func (s Sources) OldConnection(from *nodecache.Pod, to netip.AddrPort) (step mtls.Step, isOpen bool) {
	callees, _ := s.Strict.PlaintextCallees() // a partial list is still evidence
	isOld := func(c strict.Callee) bool { return c.To == to && s.predatesMTLS(from, c) }
	return reconnectStep(from), slices.ContainsFunc(callees[from.UID], isOld)
}

// addCompleteness records whether the pod's plaintext is known. err is the error from reading the kernel's records.
func (s Sources) addCompleteness(row *mtls.PodStatus, callees []strict.Callee, err error) {
	if err != nil {
		row.Problems = append(row.Problems, "its plaintext traffic is unknown: "+err.Error())
	}
	// The node's kernel does not see the sockets of a pod that it does not redirect, such as a sandboxed pod.
	row.PlaintextComplete = err == nil && !slices.ContainsFunc(callees, isLateStart) &&
		s.Redirection != nil && s.Redirection.RedirectsPod(row.Pod)
}
