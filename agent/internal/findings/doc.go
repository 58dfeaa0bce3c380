// Package findings shares slow and failing pods between agents, so that a bad pod is found once per cluster instead of
// once per node.
//
//	balancer ──own findings──▶ Gossip ◀──signed findings──▶ agents on the nodes of the callers' namespace
//	         ◀──findings of at least two other nodes──┘
//
// # Propagation
//
// An agent signs each of its findings, and sends it to four of the nodes that run a pod of the callers' namespace
// (gossip.go). An agent that accepts a finding forwards it in the same way. No other node is involved, and without
// findings there is no message, connection or timer.
//
// An agent holds the findings of only four nodes per pod and pool, and neither signs nor forwards more. Its traffic
// therefore does not depend on how many nodes find the same pod. Agents may hold different findings, but all hold enough.
//
// The signer renews a finding until it withdraws it, which also repairs lost messages. Otherwise the finding expires.
//
// # Trust
//
// A finding counts only if its signer runs a pod of the callers' namespace, whoever forwarded it. Each namespace has
// its own share of the table and its own rate limit. The balancer limits what accepted findings can do.
package findings

//go:generate go -C ../../../tools/proto run . ../../agent/internal/findings fingerpost/findings/v1/findings.proto
