//go:build linux

package agent

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/agent/internal/kernel"
	"github.com/fingerpost/fingerpost/agent/internal/problems/outages"
	"github.com/fingerpost/fingerpost/agent/report"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// failureInterval is how often the agent checks which pods are affected by a failure.
	failureInterval = 5 * time.Second
	// maxProblems is the number of problems that the agent lists for the workloads of one namespace.
	maxProblems = 64
)

// problems returns [Status.Problems]. clients are the rows of the explainer's Proxies.
func (a *Agent) problems(clients []ProxyView) []Problem {
	failures := a.features.Failures(a.server.Clients())
	s := a.ownStatus(failures)
	return a.collectProblems(&s, clients, failures)
}

// collectProblems collects what the agent's components have raised. s must have the fields of [Agent.ownStatus].
func (a *Agent) collectProblems(s *Status, clients []ProxyView, failures []kernel.Failure) []Problem {
	ofAgent := s.Health().AgentProblems()
	held := a.publisher.HeldPods()
	for _, f := range failures {
		for _, pod := range f.Pods {
			ofAgent = append(ofAgent, problemOfPod(f.Failure, pod.Pod, held[pod.UID]))
		}
	}
	ofWorkloads := slices.Concat(a.features.Bypasses.Problems(), a.explainer.ProblemsOf(clients),
		a.tlsStatus().Problems(), a.outages.Problems(), a.sizing.Problems(), a.limits.Problems(), a.watcher.Problems(), a.headlessProblems())
	ofWorkloads = append(ofWorkloads, a.explainer.UnusedSidecars(clients, slices.Concat(ofAgent, ofWorkloads))...)
	if a.priority != nil {
		ofWorkloads = append(ofWorkloads, a.priority.Problems()...)
	}
	if s.Owners[nodecache.Failed.String()] > 0 {
		ofWorkloads = append(ofWorkloads, a.discoveryProblems()...)
	}
	return diagnosis.Merge(slices.Concat(ofAgent, limitPerNamespace(ofWorkloads)))
}

// headlessProblems returns a note for each pod whose calls to a headless Service that has opted in do not name it.
func (a *Agent) headlessProblems() (problems []Problem) {
	for id, services := range a.publisher.UnnamedHeadless() {
		namespace, name, _ := strings.Cut(id, "/")
		r := a.store.Pod(namespace, name)
		if r == nil {
			continue
		}
		for _, service := range services {
			p := diagnosis.HeadlessService.Raise("calls to the pods of headless Service %s do not name it in their authority, "+
				"so they stay with the dialed pod", service)
			p = p.Advising("nothing, if the client chooses its pods on purpose; otherwise dial the Service by its name")
			problems = append(problems, p.To(service.String()).For(workloads.SubjectOf(&r.Pod)))
		}
	}
	return problems
}

// limitPerNamespace keeps the most serious problems of each namespace. The subjects of a problem must share a
// namespace.
func limitPerNamespace(problems []Problem) (kept []Problem) {
	byNamespace := map[string][]Problem{}
	for _, p := range problems {
		namespace := p.Subjects[0].Namespace
		byNamespace[namespace] = append(byNamespace[namespace], p)
	}
	for _, own := range byNamespace {
		merged := diagnosis.Merge(own)
		kept = append(kept, merged[:min(len(merged), maxProblems)]...)
	}
	return kept
}

// problemOfPod returns what a failure means for a pod. isHeld is set if the pod's sidecar is kept from becoming ready.
func problemOfPod(f Failure, pod *nodecache.Pod, isHeld bool) Problem {
	p := f.Problem()
	if isHeld {
		p = diagnosis.StrictPodHeld.Raise("a new strict pod stays unready").Quoting(p.Cause()).Advising(f.Fix)
	}
	return p.For(workloads.SubjectOf(pod))
}

// reportFailures writes an Event for each pod that a failure affects, until ctx is canceled. A pod must be affected in
// two consecutive checks, so that a sidecar that is still connecting causes no Event.
func (a *Agent) reportFailures(ctx context.Context) {
	type key struct{ code, uid string }
	var before map[key]bool
	for tick := time.Tick(failureInterval); ; {
		now, held := map[key]bool{}, a.publisher.HeldPods()
		for _, f := range a.features.Failures(a.server.Clients()) {
			for _, pod := range f.Pods {
				failure := f.Failure
				if pod.Detail != "" && f.Feature == health.Identity {
					failure.Message = pod.Detail
				}
				p := problemOfPod(failure, pod.Pod, held[pod.UID])
				k := key{p.Code, pod.UID}
				now[k] = true
				if before[k] {
					a.warnPod(pod.Pod, p, p.Quote)
				}
			}
		}
		before = now
		a.reportRejections()
		a.reportUnsupportedSidecars()
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}

// reportRejections writes an Event for both ends of the connections that strict mode drops. It omits the quote, which
// names another namespace.
func (a *Agent) reportRejections() {
	for _, p := range limitPerNamespace(a.tlsStatus().Problems()) {
		for _, subject := range p.Subjects {
			if r := a.store.Pod(subject.Namespace, subject.Pod); r != nil {
				a.warnPod(&r.Pod, p, p.Detail)
			}
		}
	}
}

// reportUnsupportedSidecars writes an Event for each pod whose sidecar has a bootstrap that is too old.
func (a *Agent) reportUnsupportedSidecars() {
	for pod, p := range a.explainer.UnsupportedSidecars() {
		a.warnPod(pod, p, p.Detail)
	}
}

// warnPod records a problem and its cause as an Event of a pod.
func (a *Agent) warnPod(pod *nodecache.Pod, p Problem, cause string) {
	a.writer.Say(report.PodWarning(pod, p.Kind().Event, p.Headline+": "+cause+". Fix: "+p.Advice()))
}

// discoveryProblems returns a problem for each revision whose last discovery failed. The next attempt can be hours away,
// so the remedy has the command that starts one.
func (a *Agent) discoveryProblems() (problems []Problem) {
	for _, o := range a.directory.Owners() {
		if o.Knowledge != nodecache.Failed {
			continue
		}
		workload := format.ManagerOf(o.Workload, o.Key, o.Name)
		p := diagnosis.DiscoveryFailed.Raise("discovery failed at its last attempt").Quoting(o.Reason).
			Advising("make sure that the pods listen on their gRPC ports; then wait for the next attempt, or run " +
				shell.Command("fingerpost diagnostics rediscover %s", workload.Namespace+"/"+workload.Name))
		problems = append(problems, p.For(diagnosis.Subject{Namespace: workload.Namespace, Workload: workload.String()}))
	}
	return problems
}

// newOutages wires up the monitor of the failures that no sidecar reports. The explainer must already exist.
func (a *Agent) newOutages() *outages.Monitor {
	m := outages.New(outages.Options{
		Explainer:   a.explainer,
		Calls:       a.calls,
		Redirection: a.redirection,
		Clients:     a.server.Clients,
		Warn: func(pod *nodecache.Pod, p Problem) {
			if a.writer != nil {
				a.writer.Say(report.PodWarning(pod, p.Kind().Event, p.Headline+": "+p.Cause()+". Fix: "+p.Advice()))
			}
		},
	})
	a.registry.MustRegister(m)
	return m
}
