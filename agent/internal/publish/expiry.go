package publish

import (
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

const (
	// keepNamespace is how long the resources that a namespace's clients share outlive them. It covers reconnects.
	keepNamespace = 10 * time.Second
	// sweepInterval is how often the ADS server frees unused names and scopes.
	sweepInterval = 5 * time.Minute
)

// namespaceUse lists the shared resources that one stream has needed. Publisher.mu guards it.
type namespaceUse struct {
	namespace       string
	isAuthenticated bool
	holding         *intake.Holding // may be nil
	names           int             // that the client has requested
	peakNames       int             // maps do not shrink
	nameBytes       int
	part            int // of the namespace's requested bytes; see shares.go
	sets            []*nameSet
	refusalBytes    int // of the sets
	modes           []resources.ClusterMode
	callers         []resources.TLSCaller
}

// addNamespace publishes the resources shared by a namespace's clients in the given mode. They stay until
// [Publisher.releaseNamespace]. It returns an error if the namespace name is invalid.
func (p *Publisher) addNamespace(namespace string, mode resources.ClusterMode, in ads.ClientInfo) (*namespaceUse, error) {
	p.mu.Lock()
	defer p.unlock()
	use := &namespaceUse{namespace: namespace, isAuthenticated: in.Proved, holding: intake.NewHolding(in.Context)}
	if err := p.admitClaimLocked(use); err != nil {
		return nil, err
	}
	if err := p.addModeLocked(use, mode); err != nil {
		p.released[namespace] = time.Now()
		return nil, err
	}
	p.uses[use] = struct{}{}
	return use, nil
}

func (p *Publisher) addModeLocked(use *namespaceUse, mode resources.ClusterMode) error {
	if slices.Contains(use.modes, mode) {
		return nil
	}
	u, err := p.compiler.AddNamespace(use.namespace, mode)
	if err != nil {
		return err
	}
	use.modes = append(use.modes, mode)
	p.publishLocked(u)
	bytes := sizeOf(u)
	if mode == resources.AllClusters {
		u = p.compiler.AuthorityClusters(p.o.Directory, use.namespace)
		p.publishLocked(u)
		bytes += sizeOf(u)
	}
	if before, ok := p.claimed[use.namespace]; ok {
		p.claimed[use.namespace] = max(before, bytes)
	}
	return nil
}

func (p *Publisher) releaseNamespace(use *namespaceUse) {
	p.mu.Lock()
	defer p.unlock()
	delete(p.uses, use)
	p.released[use.namespace] = time.Now()
}

// pruneNamespaces removes the resources of clients that have left.
func (p *Publisher) pruneNamespaces(now time.Time) {
	p.mu.Lock()
	defer p.unlock()
	for namespace, at := range p.released {
		if now.Sub(at) < keepNamespace {
			continue
		}
		delete(p.released, namespace)
		var all namespaceUse
		for use := range p.uses {
			if use.namespace == namespace {
				all.modes, all.callers = append(all.modes, use.modes...), append(all.callers, use.callers...)
			}
		}
		if len(all.modes) == 0 {
			delete(p.claimed, namespace)
		}
		p.publishLocked(p.compiler.PruneNamespace(namespace, all.modes, all.callers))
	}
}

// expireClusters removes the placeholders that are no longer called, which can let their clients request clusters again.
func (p *Publisher) expireClusters(now time.Time) {
	p.mu.Lock()
	defer p.unlock()
	p.publishLocked(p.compiler.ExpireClusters(now))
	for r := range p.requests {
		r.updateScopesLocked(nil)
	}
}

// KeepClusters records that calls from a namespace found a placeholder or no cluster under one of the names.
func (p *Publisher) KeepClusters(namespace string, names ...string) {
	p.mu.Lock()
	defer p.unlock()
	p.publishLocked(p.compiler.KeepClusters(namespace, names))
	for r := range p.requests {
		if r.client.Namespace == namespace {
			r.set.markCalledLocked(names)
		}
	}
}

// WakeClusters records that calls from a namespace to some gRPC services are waiting for their clusters.
func (p *Publisher) WakeClusters(namespace string, services []string) {
	p.mu.Lock()
	defer p.unlock()
	p.publishLocked(p.compiler.WakeClusters(namespace, services))
	for r := range p.requests {
		if r.client.Namespace == namespace {
			r.set.markWaitingLocked(services)
		}
	}
}
