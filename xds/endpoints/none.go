package endpoints

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
)

// maxNamedPods is the maximum number of pods listed in a reason.
const maxNamedPods = 3

// RefusesCallers reports whether the target is a ClusterIP without ready endpoints, for which calls do not wait.
// kube-proxy refuses connections to it, which makes clients fail over to another address or wait.
func (r *Resolver) RefusesCallers(t *Target) bool {
	return t.ClusterIP.IsValid() && !t.Candidates.anyReady() && !r.waitsForReady(t)
}

func (r *Resolver) waitsForReady(t *Target) bool {
	p := r.Policy(t, nil)
	return p != nil && p.WaitForReady > 0 && !t.isBackend
}

func (cs Candidates) anyReady() bool {
	return slices.ContainsFunc(cs, func(c Candidate) bool { return c.isReady() })
}

// WhyNone explains why a target has no endpoints.
func (r *Resolver) WhyNone(t *Target) string {
	if t.Reason != "" {
		return t.Reason
	}
	what := "port " + fmt.Sprint(t.Port) + " of Service " + t.Service.String()
	if t.Service == (nodecache.Name{}) {
		what = "the address"
	}
	var pods []string
	for i := range t.Candidates {
		c := &t.Candidates[i]
		name := cmp.Or(c.Pod.Name, c.Addr.Addr().String())
		switch reason := c.Pod.Reason; {
		case c.NotCalled == PodNotServing && reason != "":
			pods = append(pods, name+" "+reason)
		case c.NotCalled == EndpointNotReady, c.NotCalled == PodNotServing:
			pods = append(pods, name+" "+nodecache.ReasonNotReady)
		case c.NotCalled != "":
			pods = append(pods, name+": "+c.NotCalled)
		}
	}
	if v := r.Service(t.Service); len(pods) == 0 && v != nil && !v.Selects {
		return what + " has no endpoint: its EndpointSlices are empty"
	}
	return noReadyPod(what, pods)
}

// WhyNoneOfProvider explains why the provider of a gRPC service has no endpoints.
func WhyNoneOfProvider(provider []*nodecache.Owner) string {
	if len(provider) == 0 {
		return "no workload serves this gRPC service anymore"
	}
	var pods []string
	for _, o := range provider {
		for _, p := range o.Starting {
			pods = append(pods, p.Name+" "+cmp.Or(p.Reason, nodecache.ReasonNotReady))
		}
		for _, p := range o.Pods {
			pods = append(pods, p.Name+": "+EndpointNotReady)
		}
	}
	return noReadyPod(provider[0].Workload.String(), pods)
}

func noReadyPod(what string, pods []string) string {
	if len(pods) == 0 {
		return what + " has no pod"
	}
	more := ""
	if n := len(pods) - maxNamedPods; n > 0 {
		pods, more = pods[:maxNamedPods], fmt.Sprintf(", and %d more", n)
	}
	return what + " has no ready pod: " + strings.Join(pods, ", ") + more
}
