// Package liveness detects unreachable nodes through heartbeats between agents. Kubernetes takes 40 s or more to detect
// a dead node; agents take less than two seconds.
//
//	other nodes ──heartbeats──▶ this agent observes a few of them
//	                               │ a node misses heartbeats and fails a connection probe
//	                               ▼
//	                            Report ◀──── gossiped to all agents ────▶ other agents' Reports
//	                               │
//	                               ▼
//	                            View: a node is lost if most of its observers report it as silent
//
// # Observers
//
// Each node has four observers: its successors on four rings, each of which orders all nodes by a different hash. An
// agent's steady-state work and traffic are therefore independent of cluster size, and reports reach all agents in a
// few hops along the heartbeat streams. The observers and rings follow Rapid (Suresh et al., 2018), and suspicion and
// refutation follow SWIM (Das et al., 2002).
//
// Liveness applies to the node, not to its agent. A host that refuses a connection is alive, whether or not its agent
// is running. A node is silent only if it does not respond at all.
//
// # Safeguards
//
//   - A node is lost only if a majority of its observers, and at least two, agree. Observers that
//     are silent themselves are replaced by their successors.
//   - An agent considers itself isolated by a network partition if more than a third of all nodes
//     (or half of them) are silent, or if none of the nodes that it observes responds. It then
//     marks no more nodes as lost.
//   - An agent that was stalled extends all heartbeat deadlines by the time that it missed.
//   - An agent's report applies only to the nodes that it observes, and expires after five minutes.
package liveness
