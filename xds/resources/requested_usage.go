package resources

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// Clients can request one Service under any number of names, and each name gets its own copy of the endpoints or routes.
// The Service can also grow afterward. While a namespace is over [Options.MaxRequestedBytes], the compiler therefore
// leaves its requested resources as they are. The caller must release names, and then call [Compiler.CatchUpRequested].
// The caller also decides which names to request at all; see refused.go.

// requestedUsage is the memory for what clients have requested by name. Compiler.mu guards it.
type requestedUsage struct {
	bytes     map[string]int  // by namespace
	postponed map[string]bool // namespaces with outdated resources
	// isCatchingUp is set during [Compiler.CatchUpRequested], which enforces the limit itself.
	isCatchingUp bool
}

// nameBytes estimates the compiler's state for a requested name.
func nameBytes(name string) int { return 1536 + 3*len(name) }

// resourceBytes estimates the memory of a published resource, including its entries in the ADS server. r may be nil.
func resourceBytes(r *xds.Resource) int {
	const overhead = 640
	const routeGrowth = 8 // the compiler also keeps a listener's routes decoded
	switch {
	case r == nil:
		return 0
	case r.Type == xds.Listener:
		return overhead + routeGrowth*len(r.Delta)
	}
	return overhead + len(r.Delta)
}

// requestedPrefixes are the scopes of requested resources, up to the namespace.
var requestedPrefixes = [...]string{
	string(xds.DemandScope("")),
	string(xds.ProxylessScope("")),
	strings.TrimSuffix(string(xds.FallbackScope("", "")), "#"),
	strings.TrimSuffix(string(xds.UnreadyScope("", "")), "#"),
}

// requesterOf returns the namespace whose clients request the resources of a scope or its variants, or "".
func requesterOf(scope xds.Scope) string {
	for _, prefix := range requestedPrefixes {
		if namespace, ok := strings.CutPrefix(string(scope), prefix); ok {
			if end := strings.IndexAny(namespace, "#|"); end >= 0 {
				return namespace[:end]
			}
			return namespace
		}
	}
	return ""
}

func (u *requestedUsage) add(namespace string, bytes int) {
	if u.bytes == nil {
		u.bytes = map[string]int{}
	}
	u.bytes[namespace] += bytes
	if u.bytes[namespace] == 0 {
		delete(u.bytes, namespace)
		delete(u.postponed, namespace)
	}
}

// replace counts the change of a resource in a scope. Either version may be nil.
func (u *requestedUsage) replace(scope xds.Scope, old, next *xds.Resource) {
	if namespace := requesterOf(scope); namespace != "" {
		u.add(namespace, resourceBytes(next)-resourceBytes(old))
	}
}

// RequestedBytes estimates the memory for the clusters and listeners that a namespace's clients have requested by name.
func (c *Compiler) RequestedBytes(namespace string) int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.requestedUsage.bytes[namespace]
}

func (c *Compiler) hasRequestedTooMuch(namespace string) bool {
	return c.options.MaxRequestedBytes > 0 && c.requestedUsage.bytes[namespace] > c.options.MaxRequestedBytes
}

// postponeRequested reports whether a resource in the scope must not be compiled now. c.mu must be held.
func (c *Compiler) postponeRequested(scope xds.Scope) bool {
	namespace := requesterOf(scope)
	if c.requestedUsage.isCatchingUp || !c.hasRequestedTooMuch(namespace) {
		return false
	}
	if c.requestedUsage.postponed == nil {
		c.requestedUsage.postponed = map[string]bool{}
	}
	c.requestedUsage.postponed[namespace] = true
	return true
}

// RequestedSize estimates the memory that a namespace's clients free by releasing a name. id has no scope.
func (c *Compiler) RequestedSize(namespace string, id xds.ID) int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	bytes := nameBytes(id.Name)
	for socket := range c.placeholders[requestID{namespace, id.Name}] {
		bytes += c.publishedBytes(xds.Cluster, id.Name, xds.FallbackScope(namespace, socket))
	}
	for _, scope := range []xds.Scope{xds.DemandScope(namespace), xds.ProxylessScope(namespace)} {
		bytes += c.publishedBytes(id.Type, id.Name, scope)
		if id.Type == xds.Cluster {
			bytes += c.publishedBytes(xds.Endpoint, id.Name, scope)
		}
	}
	return bytes
}

// publishedBytes estimates the memory of a resource and its variants. c.mu must be held for reading or writing.
func (c *Compiler) publishedBytes(t xds.Type, name string, scope xds.Scope) int {
	bytes := resourceBytes(c.published[xds.ID{Type: t, Name: name, Scope: scope}])
	for _, v := range c.variants[scope] {
		bytes += resourceBytes(c.published[xds.ID{Type: t, Name: name, Scope: v.scope}])
	}
	return bytes
}

// CatchUpRequested compiles the requested resources of a namespace that has been over [Options.MaxRequestedBytes]. It
// removes the resources that would grow beyond maxBytes, and returns their names with the bytes that each one needs. The
// caller must release those names.
func (c *Compiler) CatchUpRequested(dir Services, namespace string, maxBytes int) (xds.Update, map[xds.ID]int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	usage := &c.requestedUsage
	if !usage.postponed[namespace] {
		return xds.Update{}, nil
	}
	delete(usage.postponed, namespace)
	usage.isCatchingUp = true
	r, names := c.resolver(dir), c.requestedBy(namespace)
	overgrown := map[xds.ID]int{}
	needed := map[string]int{} // by destination, so that its other names are not rendered in vain
	for _, id := range sortedKeys(names, compareNames) {
		d, before := names[id], usage.bytes[namespace]
		destination := destinationKey(id, d.subjects)
		size, isOvergrown := needed[destination]
		if !isOvergrown {
			d.compile(r)
			isOvergrown = destination != "" && usage.bytes[namespace] > max(before, maxBytes)
		}
		if !isOvergrown {
			continue
		}
		before = usage.bytes[namespace]
		c.removeRequested(id)
		needed[destination] = max(size, before-usage.bytes[namespace])
		overgrown[xds.ID{Type: id.Type, Name: id.Name}] = needed[destination]
	}
	usage.isCatchingUp = false
	return c.takeUpdate(), overgrown
}

func compareNames(a, b xds.ID) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name))
}

// requestedBy returns what a namespace's clients have requested. c.mu must be held for reading or writing.
func (c *Compiler) requestedBy(namespace string) map[xds.ID]*dependent {
	names := map[xds.ID]*dependent{}
	for id, q := range c.requested {
		if id.namespace == namespace {
			names[xds.ID{Type: xds.Cluster, Name: id.name, Scope: xds.DemandScope(namespace)}] = &q.dependent
		}
	}
	for id, p := range c.proxyless {
		if id.namespace == namespace {
			names[xds.ID{Type: id.t, Name: id.name, Scope: xds.ProxylessScope(namespace)}] = &p.dependent
		}
	}
	return names
}

// destinationKey returns a text that is equal for names of the same kind and destination. It is empty for a name without a
// destination, whose resources cannot grow.
func destinationKey(id xds.ID, subjects []endpoints.Subject) string {
	if len(subjects) == 0 {
		return ""
	}
	return fmt.Sprint(id.Type, clustername.Parse(id.Name).Kind, subjects)
}

// removeRequested removes a requested listener, or a cluster with its endpoints. c.mu must be held.
func (c *Compiler) removeRequested(id xds.ID) {
	if id.Type == xds.Cluster {
		c.removeCluster(id.Name, id.Scope)
	} else {
		c.remove(id.Type, id.Name, id.Scope)
	}
}
