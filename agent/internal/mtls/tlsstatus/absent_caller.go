package tlsstatus

import (
	"slices"

	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// addressStep returns the step for a caller that is no known pod. An open port bypasses mTLS and authorization, so that
// fix is only for addresses that were certainly no pod's.
func (s Sources) addressStep(c kernel.PlaintextCaller, server *nodecache.Pod, isCertain bool) mtls.Step {
	const forget = "restart the server if the caller no longer needs access"
	if pods := s.hostPodsAt(c.From); len(pods) > 0 {
		return openPortStep(server, c.Port, "the address is that of node "+pods[0].Node+
			", so the caller uses the host network, a NodePort or a load balancer", forget)
	}
	if isCertain {
		return openPortStep(server, c.Port,
			"the caller is not a known pod: it is outside the cluster, or uses a NodePort or a load balancer", forget)
	}
	step := restartStep(mtls.RestartServer, server, "the server",
		"no pod has this address, so the caller may be a deleted pod")
	step.Fix = "unless that was a Job that will run again, discard the record and " + step.Fix
	return step
}

// successorStep returns what the successors of an exited pod need in order to use mTLS. A Job has no pod between runs.
func (s Sources) successorStep(former *nodecache.Pod, server nodecache.PodView, port uint16) mtls.Step {
	if former.Workload.Kind == "Job" {
		return s.nextRunStep(former, server, port)
	}
	for _, r := range s.Store.OfWorkload(former.Workload) {
		if step := s.findStep(&r.Pod, server, port); step.Cause != "" && isRunning(r) && !r.IsTerminating() {
			step.Cause = "in its replacement " + r.String() + ", " + step.Cause
			return step
		}
	}
	return mtls.Step{}
}

// nextRunStep returns what the next run of a Job or CronJob needs. Its latest pod is the best evidence of its template.
func (s Sources) nextRunStep(former *nodecache.Pod, server nodecache.PodView, port uint16) mtls.Step {
	workload := workloadOf(former)
	isRun := func(r *kube.Record) bool {
		return r.Namespace == former.Namespace && r.Workload.Kind == "Job" && workloadOf(&r.Pod) == workload
	}
	latest := former
	for _, r := range slices.Concat(s.Store.FormerPods(isRun), s.Store.InNamespace(former.Namespace)) {
		if isRun(r) && !r.Created.Before(latest.Created) && r.UID != former.UID {
			latest = &r.Pod
		}
	}
	step := s.findStep(latest, server, port)
	needsOnlyNewPod := step.Action == mtls.RestartClient || step.Action == mtls.RestartServer
	if step.Cause == "" || needsOnlyNewPod {
		return mtls.Step{}
	}
	step.Cause = "the Job has ended, but " + step.Cause
	step.Fix = "if it runs again, " + step.Fix
	step.HasEnded = step.Action == mtls.Enable
	if step.HasEnded && step.Command == "" { // the template of a Job is immutable
		step.Fix += "; otherwise delete the Job"
	}
	return step
}
