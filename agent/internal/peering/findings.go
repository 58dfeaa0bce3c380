package peering

import (
	"github.com/fingerpost/fingerpost/agent/internal/balance"
	"github.com/fingerpost/fingerpost/agent/internal/findings"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// EnableFindings makes the agent exchange findings about slow and failing pods, unless peering is disabled. apply is
// [findings.Options.Apply]. Call it before Run.
func (p *Peering) EnableFindings(apply func(resources.PoolID, []balance.Finding)) {
	if p.offReason != nil {
		return
	}
	p.findings = findings.New(findings.Options{
		Node:    p.o.Node,
		NodesOf: p.o.Store.NodesOf,
		Sign:    p.identity.Sign,
		Trust:   p.transport.NodeOf,
		Send:    p.transport.Share,
		Apply:   apply,
		Metrics: p.o.Metrics,
	})
	p.transport.HandleShare(p.findings.Serve)
}

// ShareFindings calls [findings.Gossip.Share] if findings are enabled.
func (p *Peering) ShareFindings(pool resources.PoolID, own []balance.Finding) {
	if p.findings != nil {
		p.findings.Share(pool, own)
	}
}
