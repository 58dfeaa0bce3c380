package publish

import (
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
)

// PublishHeadless publishes changes to the members of headless Services; see [resources.Compiler.SetHeadless].
func (p *Publisher) PublishHeadless(changed map[nodecache.Name]*redirection.Headless) {
	if len(changed) == 0 {
		return
	}
	p.update(func() xds.Update { return p.compiler.SetHeadless(p.o.Directory, changed) })
	p.mu.Lock()
	defer p.unlock()
	for r := range p.requests {
		if !r.callsHeadless { // it may have called a pod before that became a member
			r.updateScopesLocked(r.allNamesLocked())
		}
	}
}

// UnnamedHeadless returns the result of [resources.Compiler.UnnamedHeadless] for each client, by node ID.
func (p *Publisher) UnnamedHeadless() map[string][]nodecache.Name {
	p.mu.Lock()
	defer p.unlock()
	all := map[string][]nodecache.Name{}
	for r := range p.requests {
		if r.callsHeadless {
			all[r.client.Namespace+"/"+r.client.Pod] = p.compiler.UnnamedHeadless(r.client.Namespace, r.allNamesLocked())
		}
	}
	return all
}
