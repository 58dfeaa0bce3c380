package tlsstatus

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// maxFailureAge is how long a failed connection is reported. A crash-looping client retries every five minutes.
const maxFailureAge = 6 * time.Minute

// ConnectObstacle returns why the latest connection to a pod's mTLS port failed. Its cause completes the sentence
// "connections to the port ...".
func ConnectObstacle(s observe.Stat) Obstacle {
	switch {
	case s.End == observe.Refused:
		return Obstacle{"are refused", "check that the pod's fingerpost-envoy container is running, and read its log"}
	// Envoy abandons a TLS connection with shutdown(2), which the observer cannot tell from an ICMP error.
	case s.End == observe.TimedOut, s.End == observe.Unreachable, s.End == observe.GivenUp && s.OK == 0:
		return Obstacle{"are dropped", fmt.Sprintf("allow TCP port %d in the client's egress and the server's ingress "+
			"NetworkPolicies, and in firewalls; fingerpost check prints the patches", mtls.Port)}
	}
	return Obstacle{}
}

// unreachablePod is a ready pod to whose mTLS port this node fails to connect.
type unreachablePod struct {
	pod      nodecache.PodView
	obstacle Obstacle
}

// unreachablePods returns the unreachable pods of all nodes, sorted by name.
func (s Sources) unreachablePods() (pods []unreachablePod) {
	_ = s.Paths.Observer().Read() // on error, use the previous snapshot
	s.Paths.Observer().All(func(stat observe.Stat) {
		if stat.Destination.Port() != mtls.Port || time.Since(stat.Opened) > maxFailureAge {
			return
		}
		pod, ok := s.Directory.PodViewAt(stat.Destination.Addr())
		if o := ConnectObstacle(stat); ok && o.Cause != "" && pod.State == nodecache.Serving && pod.Created.Before(stat.Opened) {
			pods = append(pods, unreachablePod{pod, o})
		}
	})
	slices.SortFunc(pods, func(a, b unreachablePod) int { return strings.Compare(a.pod.String(), b.pod.String()) })
	return pods
}

// addUnreachable adds a problem for each workload that the pod's workload calls, and that has an unreachable pod. The
// kernel counts failures only by destination, so the call metrics supply the callers.
func addUnreachable(row *mtls.PodStatus, pod *nodecache.Pod, unreachable []unreachablePod, report *callstats.Report) {
	reported := map[string]bool{}
	for _, u := range unreachable {
		key := fmt.Sprintln(u.pod.Namespace, u.pod.Workload, u.obstacle.Cause)
		if !reported[key] && hasCalled(pod, u.pod, report) {
			reported[key] = true
			row.Problems = append(row.Problems, fmt.Sprintf("connections from its node to port %d of pod %s %s: %s",
				mtls.Port, u.pod.Pod, u.obstacle.Cause, u.obstacle.Fix))
		}
	}
}

// hasCalled reports whether a pod's workload has tried to reach another pod's workload, or one of its Services.
func hasCalled(from *nodecache.Pod, to nodecache.PodView, report *callstats.Report) bool {
	matches := func(caller, callee callstats.Party, service string) bool {
		isService := func(e nodecache.PodEndpoint) bool { return service == to.Namespace+"/"+e.Service.Name }
		return isWorkloadOf(caller, from) && (isWorkloadOf(callee, to.Pod) || slices.ContainsFunc(to.Endpoints, isService))
	}
	return slices.ContainsFunc(report.Rows, func(r callstats.Row) bool { return matches(r.Caller, r.Callee, r.Service) }) ||
		slices.ContainsFunc(report.Connections, func(r callstats.ConnectionRow) bool { return matches(r.Caller, r.Callee, r.Service) })
}

func isWorkloadOf(party callstats.Party, p *nodecache.Pod) bool {
	return party.Namespace == p.Namespace && strings.HasSuffix(party.Workload, "/"+p.Workload.Name)
}
