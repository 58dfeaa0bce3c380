// Package peer shares discovery results between a cluster's agents, so that each owner is collected by only one agent.
// A record is a discovery result signed by the agent that produced it.
//
//	            which pods may I query?          CollectableNodes, CollectResult
//	agent/collect ─────────────────▶ Exchange ◀──────────────── nodecache
//	      ▲                           │  ▲  │  CommitFromPeer        ▲
//	      └───────── Consider ────────┘  │  └────────────────────────┘
//	                                     │ signed records
//	                                     ▼
//	               a few Sync streams, and Fetch, to other agents
//
// # Record lifecycle
//
//  1. Every agent computes the responsible agent for an owner, by rendezvous hashing over the
//     nodes that have an eligible pod of the owner (placement.go).
//  2. The responsible agent collects the owner, and signs a record of the result or failure
//     with the key of its TLS certificate.
//  3. The record propagates over Sync streams. Each agent receives a stream from four others:
//     its two neighbors on a ring of all agents, and two chosen by rendezvous hashing. A stream
//     starts with the records that differ, found by comparing checksums over 1,024 buckets of
//     owners. New records follow after 200 ms. A record reaches thousands of agents in a few hops.
//  4. An agent that has no record after a few seconds, or has a waiting caller, sends a Fetch
//     to the responsible agent. If that agent does not respond within a second, the next agent
//     in hash order temporarily takes over.
//  5. A record is accepted only if the receiver's own directory shows a pod of the owner on the
//     signer's node, so it does not matter who forwarded the record. The most recently collected
//     record wins, and an agent's own result is only replaced by a newer one.
//  6. Records reference descriptor files by hash, and files are sent only to agents that lack
//     them. A record takes effect once its files have arrived.
//  7. If the signer is removed or has a new key, the responsible agent re-signs the record.
//
// A starting agent first receives the records of its peers. No agent collects while nodes are joining or leaving,
// because agents would disagree on who is responsible. If none of an owner's nodes has an agent, its pods are queried
// from another node, but only if [Options.Remote] allows it and a caller is waiting.
//
// # Call history
//
// An agent also uses Fetch to sync the call history ([Options.History]) from the agents that stream to it: from all of
// them at startup, then from one per minute. If the histories match, this costs one request of a few bytes.
//
// # Detected ports
//
// Sync streams also carry [Options.Detected]. The ports are not signed, because a client on any node can detect one.
//
// # Heartbeats
//
// Observe streams carry heartbeats and liveness reports. Package agent/internal/cluster/liveness runs them over the connections
// of [Transport].
//
// # Pods
//
// WatchPods streams relay pods between agents in large clusters. Package agent/internal/podrelay runs them over the
// same connections.
//
// # Findings
//
// Share requests carry findings about slow and failing pods. Package agent/internal/findings sends them over the same
// connections.
//
// # Trust
//
// Each agent publishes its key fingerprint in an annotation on its pod, and the API server attests to the pod's node.
// Both ends of a connection present such a key, or a certificate from a CA that [Trust] accepts. Every message, record,
// file and stream has a size limit. Invalid data is discarded and counted by reason. An agent that sends malformed
// protobuf, bad signatures or too much data is avoided for at least a minute. A record whose pod or key has not yet
// appeared in this agent's watch is held for a minute.
//
// # Version skew
//
// During a rollout, agents of different releases exchange records and forward them unchanged. An agent ignores any
// field, service name, port state or record that it does not understand, and keeps the rest. Every protocol change must
// follow these rules:
//
//   - Put new information in a new protobuf field. The record must remain correct without that
//     field, because the previous release ignores it.
//   - A statement that is not about an owner's services must have no Owner. A statement with an
//     owner and no ports means that the owner serves nothing.
//   - An agent treats a port with an unknown state, or with a name that it does not accept, as a
//     port without reflection.
//   - Each request carries the sender's protocol version (limits.go). Increment the version if
//     the response must differ.
package peer

//go:generate go -C ../../tools/proto run . ../../agent/peer fingerpost/peer/v1/peer.proto
