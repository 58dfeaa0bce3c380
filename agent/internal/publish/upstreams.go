package publish

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// declaredUpstreams returns the clusters for redirected and routed calls to the upstreams that a client's pod declares.
func (p *Publisher) declaredUpstreams(client resources.Client) []string {
	pod := p.o.Store.Pod(client.Namespace, client.Pod)
	if pod == nil || len(pod.Upstreams) == 0 {
		return nil
	}
	return append(p.compiler.RedirectedDependencyClusters(p.o.Directory, client, pod.Upstreams),
		p.compiler.RouteClusters(p.o.Directory, client.Namespace, pod.Upstreams)...)
}

// markUpstreamsLocked marks the sidecars whose declared upstreams may be among the changed Services.
func (p *Publisher) markUpstreamsLocked(services []nodecache.Name) {
	for r := range p.requests {
		pod := p.o.Store.Pod(r.client.Namespace, r.client.Pod)
		if pod == nil {
			continue
		}
		for _, d := range pod.Upstreams {
			r.needsUpstreams = r.needsUpstreams || slices.ContainsFunc(services, func(s nodecache.Name) bool {
				return d.Authority == "" && s.Namespace == r.client.Namespace || strings.HasPrefix(d.Authority, s.Name)
			})
		}
	}
}

// preloadUpstreams sends sidecars the clusters that their upstreams have come to need since they connected.
func (p *Publisher) preloadUpstreams() {
	var due []*clusterRequests
	p.mu.Lock()
	for r := range p.requests {
		if r.needsUpstreams || p.needsUpstreams {
			due, r.needsUpstreams = append(due, r), false
		}
	}
	p.needsUpstreams = false
	p.unlock()
	for _, r := range due {
		if names := p.declaredUpstreams(r.client); len(names) > 0 {
			p.o.Server.SubscribeClusters(r.client.Namespace+"/"+r.client.Pod, names...)
		}
	}
}

// preloadSuccessors returns the destinations that need several clusters. If they differ from previous, it sends sidecars
// the clusters that their next calls need, so that these calls also succeed if the agent is down by then.
func (p *Publisher) preloadSuccessors(previous []netip.AddrPort) []netip.AddrPort {
	current := p.compiler.SplitDestinations()
	if slices.Equal(current, previous) {
		return current
	}
	successors := map[string][]string{}
	p.mu.Lock()
	for r := range p.requests {
		names := p.compiler.SuccessorClusters(p.o.Directory, r.client, slices.Collect(maps.Keys(r.names)))
		if len(names) > 0 {
			successors[r.client.Namespace+"/"+r.client.Pod] = names
		}
	}
	p.unlock()
	for client, names := range successors {
		p.o.Server.SubscribeClusters(client, names...)
	}
	return current
}
