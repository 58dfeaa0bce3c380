package resources

import "time"

// While a namespace has few routes, its own route tables hold their rules, and first calls need no agent. All other rules
// are loaded on demand; see loaded_rules.go. Rules can contain header values, so a namespace gets those of another only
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
	fewSince   time.Time // when [Compiler.ExpireClusters] first saw that they fit again, or zero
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

// preloads reports whether a namespace's tables hold its own rules. c.mu must be held for reading or writing.
func (c *Compiler) preloads(namespace string) bool {
	size := c.preloading[namespace]
	return c.options.MaxPreloadedBackends >= 0 && (size == nil || !size.isOnDemand)
}

// preloadsAll reports whether all tables hold all rules.
func (c *Compiler) preloadsAll() bool { return c.options.MaxPreloadedBackends == 0 }

// isPreloaded reports whether a namespace's tables hold a Service's rules even if nothing calls it. c.mu must be held for
// reading or writing.
func (c *Compiler) isPreloaded(namespace string, s *routedService) bool {
	_, isOwn := s.rules.bytes[namespace]
	return c.preloadsAll() || isOwn && c.preloads(namespace)
}

func (c *Compiler) fitsEverySidecar(size *rulesSize) bool {
	limit := c.options.MaxPreloadedBackends
	return limit <= 0 || size.bytes <= limit*bytesPerPreloadedBackend
}

// stopPreloading switches the rules that have outgrown preloading to loading on demand.
func (r *routeUpdate) stopPreloading() {
	namespaces := map[string]bool{}
	for name := range r.changed {
		for namespace := range r.c.routed[name].rules.bytes {
			namespaces[namespace] = true
		}
	}
	for namespace := range namespaces {
		if size := r.c.preloading[namespace]; size != nil && !r.c.fitsEverySidecar(size) {
			size.fewSince = time.Time{}
			r.c.setOnDemand(namespace, true)
		}
	}
}

// expirePreloading preloads the rules that have been few for long enough. c.mu must be held.
func (c *Compiler) expirePreloading(now time.Time) {
	for namespace, size := range c.preloading {
		if size.isOnDemand && c.fitsEverySidecar(size) && hasElapsed(&size.fewSince, now, resumePreloading) {
			size.fewSince = time.Time{}
			c.setOnDemand(namespace, false)
			c.preloading.add(namespace, 0) // forgets a namespace without routes
			c.dependents.compileStale(c.resolver(c.dir))
		}
	}
}

// setOnDemand marks the tables and requested clusters that depend on whether a namespace's rules are preloaded. c.mu must
// be held.
func (c *Compiler) setOnDemand(namespace string, isOnDemand bool) {
	if c.preloading[namespace].isOnDemand == isOnDemand {
		return
	}
	c.preloading[namespace].isOnDemand = isOnDemand
	c.markStale(namespace, staleTables|isUrgent)
	for _, q := range c.requested {
		if q.namespace == namespace {
			c.dependents.mark(&q.dependent)
		}
	}
}
