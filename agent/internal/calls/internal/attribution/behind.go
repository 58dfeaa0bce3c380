package attribution

import (
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/nodecache"
)

// Backends summarizes the pods behind a Kubernetes Service.
type Backends struct {
	// workload owns the pods, or did before they were deleted. It is zero unless there is exactly one such workload.
	workload callstats.Party
	// Unready is set if the Service has no ready endpoint.
	Unready bool
	// hasPlaintext is set if a ready endpoint lacks mTLS.
	hasPlaintext bool
	at           time.Time
}

// usesTLS reports whether the Service exists and has ready endpoints, which all have mTLS.
func (s Backends) usesTLS() bool { return !s.at.IsZero() && !s.Unready && !s.hasPlaintext }

// Behind returns the summary for a Kubernetes Service (namespace/name). Results are cached for ownersAge.
func (r *Resolver) Behind(service string) Backends {
	r.mu.Lock()
	known := r.services[service]
	r.mu.Unlock()
	if time.Since(known.at) < ownersAge {
		return known
	}
	namespace, name, _ := strings.Cut(service, "/")
	key := nodecache.Name{Namespace: namespace, Name: name}
	s := r.Directory.Service(key)
	if s == nil || s.External != "" {
		return Backends{}
	}
	var workloads []callstats.Party
	add := func(p callstats.Party) {
		if !slices.Contains(workloads, p) {
			workloads = append(workloads, p)
		}
	}
	fresh := Backends{Unready: true, at: time.Now()}
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		if e.State != nodecache.Absent {
			fresh.Unready = false
			fresh.hasPlaintext = fresh.hasPlaintext || e.Pod.Pod == nil || e.Pod.TLS == nodecache.TLSDisabled
		}
		// Pods and slices have separate watches, so during a rollout an endpoint's pod can be unknown.
		if e.Pod.Pod != nil {
			add(PartyOf(e.Pod.Workload, e.Pod.OwnerName))
		} else if e.Endpoint.Pod == "" || e.Slice.Imported {
			add(callstats.Party{})
		}
	}
	if len(workloads) == 0 {
		for _, o := range r.Directory.Retained(namespace) {
			if slices.ContainsFunc(o.Behind, func(s *nodecache.ServicePorts) bool { return s.Key() == key }) {
				add(PartyOf(o.Workload, o.Name))
			}
		}
	}
	if len(workloads) == 1 {
		fresh.workload = workloads[0]
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.services == nil {
		r.services = map[string]Backends{}
	}
	r.services[service] = fresh
	return fresh
}

// ownersAge is how long lookups of Services are cached.
const ownersAge = time.Second

// ClearCache frees the cached summaries.
func (r *Resolver) ClearCache() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.services = nil
}
