package resources

import (
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/routes/transcode"
)

// UnlinkedDescriptors returns the ports whose descriptors need linking, each only once. Linking is CPU-intensive, so
// the caller does it and passes the result to [Compiler.ApplyDescriptors].
func (c *Compiler) UnlinkedDescriptors() []*nodecache.PortInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.routes.UnlinkedDescriptors()
}

// ApplyDescriptors applies the result of [transcode.Link] for a port and returns the resulting update. The update is
// empty if linking failed.
func (c *Compiler) ApplyDescriptors(dir Services, p *nodecache.PortInfo, set *transcode.Set, err error) xds.Update {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.resolver(dir)
	c.followRoutes(r, c.routes.ApplyDescriptors(r, dir, p, set, err))
	c.dependents.compileStale(r) // the rules may have outgrown preloading
	return c.takeUpdate()
}
