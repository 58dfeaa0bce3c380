package attribution

import "github.com/fingerpost/fingerpost/nodecache"

// lookups caches the results that the counters of one report share. Each takes time in proportion to the callee's pods and
// routes, and a report can have thousands of counters.
type lookups struct {
	resolver *Resolver
	owners   map[nodecache.OwnerKey]*nodecache.Owner
	services map[string]string // by cluster
}

func (r *Resolver) newLookups() *lookups {
	return &lookups{resolver: r, owners: map[nodecache.OwnerKey]*nodecache.Owner{}, services: map[string]string{}}
}

// owner returns an owner's view, or nil.
func (l *lookups) owner(key nodecache.OwnerKey) *nodecache.Owner {
	o, ok := l.owners[key]
	if !ok {
		o = l.resolver.Directory.Owner(key)
		l.owners[key] = o
	}
	return o
}

// calledService is [Resolver.CalledService]. The namespace must always be the same.
func (l *lookups) calledService(namespace, cluster string) string {
	service, ok := l.services[cluster]
	if !ok {
		service = l.resolver.CalledService(namespace, cluster)
		l.services[cluster] = service
	}
	return service
}
