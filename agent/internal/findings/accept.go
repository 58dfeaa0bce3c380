package findings

import (
	"slices"
	"time"

	"golang.org/x/time/rate"

	findingsv1 "github.com/fingerpost/fingerpost/agent/internal/findings/fingerpost/findings/v1"
	"github.com/fingerpost/fingerpost/agent/peer"
)

// result is what became of a finding. It is a metric label.
type result string

const (
	signedHere    result = "signed"
	accepted      result = "accepted"
	redundant     result = "redundant" // already known, or enough nodes report the subject
	overLimit     result = "too-much"
	notHosted     result = "not-hosted" // the signer or this node runs no pod of the namespace
	clockSkew     result = "clock-skew"
	unknownKey    result = "unknown-key"
	badSignature  result = "bad-signature"
	notUnderstood result = "not-understood" // possibly from a newer release
)

// namespace is the state of a namespace with recent findings.
type namespace struct {
	nodes    []string // sorted
	loadedAt time.Time
	limiter  *rate.Limiter
}

func (n *namespace) runsOn(node string) bool {
	_, ok := slices.BinarySearch(n.nodes, node)
	return ok
}

// namespace returns the current state of a namespace.
func (g *Gossip) namespace(name string, now time.Time) *namespace {
	n := g.namespaces[name]
	if n == nil {
		n = &namespace{limiter: rate.NewLimiter(namespaceRate, namespaceBurst)}
	}
	if now.Sub(n.loadedAt) >= nodesAge {
		n.nodes, n.loadedAt = g.o.NodesOf(name), now
	}
	if len(n.nodes) > 0 { // invented names must take no memory
		g.namespaces[name] = n
	}
	return n
}

// receive handles a peer's request.
func (g *Gossip) receive(b batch, now time.Time) {
	for _, signed := range b.findings {
		r := g.receiveFinding(b.from, signed, now)
		g.count(r)
		if r == badSignature { // agents verify what they forward, so the rest is not worth verifying
			return
		}
	}
}

func (g *Gossip) receiveFinding(from string, signed *findingsv1.SignedFinding, now time.Time) result {
	f := decode(signed)
	switch {
	case f == nil:
		return notUnderstood
	case f.node == g.o.Node:
		return redundant
	case now.Sub(time.UnixMilli(f.time)).Abs() > maxClockSkew:
		return clockSkew
	}
	// The signer may have taken the place of a finding that arrived here a little later, and is about to expire.
	g.table.expireSubject(f.subject, now.Add(propagationTime))
	if r := g.check(f, now); r != accepted {
		return r
	}
	if node, ok := g.o.Trust(peer.FingerprintOf(signed.GetPublicKey()), signed.GetCertificate()); !ok || node != f.node {
		return unknownKey
	}
	if !g.verify(signed.GetPublicKey(), signedBytes(signed.GetFinding()), signed.GetSignature()) {
		return badSignature
	}
	f.informed = []string{f.node, from}
	g.hold(f, now)
	return accepted
}

// check returns whether a finding of any node may be held. It precedes the signature, which is far more expensive.
func (g *Gossip) check(f *finding, now time.Time) result {
	// A withdrawal needs no limit of its own, since it only replaces a finding.
	if r := g.table.check(f); r != accepted || f.isWithdrawal() {
		return r
	}
	switch n := g.namespace(f.pool.Namespace, now); {
	case !n.runsOn(f.node) || !n.runsOn(g.o.Node):
		return notHosted
	case n.limiter.TokensAt(now) < 1:
		return overLimit
	}
	return accepted
}

// hold stores and forwards a checked, authentic finding.
func (g *Gossip) hold(f *finding, now time.Time) {
	if !f.isWithdrawal() {
		g.namespace(f.pool.Namespace, now).limiter.ReserveN(now, 1)
	}
	f.arrived = now
	g.table.put(f)
	g.forward(f, now)
}

func (g *Gossip) count(r result) { g.results.WithLabelValues(string(r)).Inc() }
