package routes

import "time"

// While a namespace has few routes, its own route tables hold their rules, and first calls need no agent. All other rules
// are loaded on demand; see loading.go. Rules can contain header values, so a namespace gets those of another only
// by calling its Service.
const (
	// bytesPerPreloadedBackend converts [Options.MaxPreloadedBackends] to a sidecar's memory. It has room for a backend
	// and the matches that lead to it.
	bytesPerPreloadedBackend = 320 << 10
	// resumePreloading is how long routes must be few again before they are preloaded. Each switch replaces clusters in
	// all sidecars, so one namespace must not be able to cause many.
	resumePreloading = 5 * time.Minute
)

// preloading has the size of the rules of each namespace.
type preloading map[string]*rulesSize

// rulesSize is the memory that some rules and their backends would take in a sidecar.
type rulesSize struct {
	bytes      int
	isOnDemand bool
	fewSince   time.Time // when [Index.Expire] first saw that they fit again, or zero
}

// add adds bytes, which may be negative, to a namespace.
func (p preloading) add(namespace string, bytes int) {
	if p[namespace] == nil {
		p[namespace] = &rulesSize{}
	}
	p[namespace].bytes += bytes
	if *p[namespace] == (rulesSize{}) {
		delete(p, namespace)
	}
}

// preloads reports whether a namespace's tables hold its own rules.
func (x *Index) preloads(namespace string) bool {
	size := x.preloading[namespace]
	return x.options.MaxPreloadedBackends >= 0 && (size == nil || !size.isOnDemand)
}

// preloadsAll reports whether all tables hold all rules.
func (x *Index) preloadsAll() bool { return x.options.MaxPreloadedBackends == 0 }

// isPreloaded reports whether a namespace's tables hold a Service's rules even if nothing calls it.
func (x *Index) isPreloaded(namespace string, s *service) bool {
	_, isOwn := s.rules.bytes[namespace]
	return x.preloadsAll() || isOwn && x.preloads(namespace)
}

func (x *Index) fitsEverySidecar(size *rulesSize) bool {
	limit := x.options.MaxPreloadedBackends
	return limit <= 0 || size.bytes <= limit*bytesPerPreloadedBackend
}

// stopPreloading switches the rules that have outgrown preloading to loading on demand, and returns their namespaces.
func (r *update) stopPreloading() (switched []string) {
	namespaces := map[string]bool{}
	for name := range r.changed {
		for namespace := range r.x.services[name].rules.bytes {
			namespaces[namespace] = true
		}
	}
	for namespace := range namespaces {
		if size := r.x.preloading[namespace]; size != nil && !r.x.fitsEverySidecar(size) {
			size.fewSince = time.Time{}
			if !size.isOnDemand {
				r.x.setOnDemand(namespace, true)
				switched = append(switched, namespace)
			}
		}
	}
	return switched
}

// expirePreloading preloads the rules that have been few for long enough, and returns their namespaces.
func (x *Index) expirePreloading(now time.Time) (switched []string) {
	for namespace, size := range x.preloading {
		if size.isOnDemand && x.fitsEverySidecar(size) && hasElapsed(&size.fewSince, now, resumePreloading) {
			size.fewSince = time.Time{}
			x.setOnDemand(namespace, false)
			x.preloading.add(namespace, 0) // forgets a namespace without routes
			switched = append(switched, namespace)
		}
	}
	return switched
}

func (x *Index) setOnDemand(namespace string, isOnDemand bool) {
	x.preloading[namespace].isOnDemand = isOnDemand
	x.markStale(namespace, staleTables|isUrgent)
}
