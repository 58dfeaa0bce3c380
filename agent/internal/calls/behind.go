package calls

import (
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// behindService summarizes the pods behind a Kubernetes Service.
type behindService struct {
	// workload owns the pods, or did before they were deleted. It is zero unless there is exactly one such workload.
	workload callstats.Party
	// unready is set if the Service has no ready endpoint.
	unready bool
	// hasPlaintext is set if a ready endpoint lacks mTLS.
	hasPlaintext bool
	at           time.Time
}

// usesTLS reports whether the Service exists and has ready endpoints, which all have mTLS.
func (s behindService) usesTLS() bool { return !s.at.IsZero() && !s.unready && !s.hasPlaintext }

// behind returns the summary for a Kubernetes Service (namespace/name). Results are cached for ownersAge.
func (x *ownerIndex) behind(service string) behindService {
	x.mu.Lock()
	known := x.services[service]
	x.mu.Unlock()
	if time.Since(known.at) < ownersAge {
		return known
	}
	namespace, name, _ := strings.Cut(service, "/")
	key := nodecache.Name{Namespace: namespace, Name: name}
	s := x.directory.Service(key)
	if s == nil || s.External != "" {
		return behindService{}
	}
	var workloads []callstats.Party
	add := func(p callstats.Party) {
		if !slices.Contains(workloads, p) {
			workloads = append(workloads, p)
		}
	}
	fresh := behindService{unready: true, at: time.Now()}
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		if e.State != nodecache.Absent {
			fresh.unready = false
			fresh.hasPlaintext = fresh.hasPlaintext || e.Pod.Pod == nil || e.Pod.TLS == nodecache.TLSDisabled
		}
		// Pods and slices have separate watches, so during a rollout an endpoint's pod can be unknown.
		if e.Pod.Pod != nil {
			add(partyOf(e.Pod.Workload, e.Pod.OwnerName))
		} else if e.Endpoint.Pod == "" || e.Slice.Imported {
			add(callstats.Party{})
		}
	}
	if len(workloads) == 0 {
		for _, o := range x.directory.Retained(namespace) {
			if slices.ContainsFunc(o.Behind, func(s *nodecache.ServicePorts) bool { return s.Key() == key }) {
				add(partyOf(o.Workload, o.Name))
			}
		}
	}
	if len(workloads) == 1 {
		fresh.workload = workloads[0]
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.services == nil {
		x.services = map[string]behindService{}
	}
	x.services[service] = fresh
	return fresh
}
