// Package peer shares what the agents of a cluster collected, so that one agent collects
// each owner.
//
//	            which pods may I query?          Hosts, Learned
//	agent/collect ─────────────────▶ Exchange ◀──────────────── nodecache
//	      ▲                           │  ▲  │  Learn, LearnFailure   ▲
//	      └───────── Consider ────────┘  │  └────────────────────────┘
//	                                     │ signed records
//	                                     ▼
//	               a few Sync streams, and Fetch, to other agents
//
// # The life of a record
//
//  1. Every agent computes which agent is in charge of an owner: among the nodes that have
//     a pod of the owner which may be queried, the first by rendezvous hashing
//     (placement.go).
//  2. That agent collects the owner, and signs a record of the result or the failure with
//     the key of its TLS certificate.
//  3. The record travels by Sync streams. Each agent has a stream from four others: its two
//     neighbours on a ring of all agents, and two more by rendezvous hashing. A stream
//     begins with the records that differ, by sums over 1,024 buckets of owners. New
//     records follow after 200 ms. So a record reaches thousands of agents in a few hops.
//  4. An agent that has no record after some seconds, or has a caller that waits, sends a
//     Fetch to the agent in charge. If the agent in charge does not answer within a second,
//     the next agent by the hash is in charge for a while.
//  5. A received record counts if the signing agent runs on a node where this agent's own
//     directory has a pod of the owner. So it does not matter who sent the record. Of two
//     records, the one that was collected later counts. What this agent collected itself is
//     only replaced by something newer.
//  6. Descriptor files are sent by their hash, and only to agents that lack them. The record
//     counts once they are there.
//  7. If the signing agent has gone, or has a new key, the agent in charge signs the record
//     again.
//
// An agent that has just started first receives the records of others. While nodes join and
// leave, no agent collects, since each would compute another agent in charge. If no node of
// an owner has an agent, pods are queried from other nodes, but only if [Options.Remote]
// allows it and a caller waits.
//
// # Who has called what
//
// By Fetch an agent also asks the agents from which it has a stream who has called which
// method ([Options.History]): at its start all of them, later one a minute. Equal histories
// cost one request of a few bytes.
//
// # Signs of life
//
// By Observe an agent lets others know that it is alive, and passes on which nodes are silent.
// The package agent/internal/liveness does so over the connections of [Transport].
//
// # Pods
//
// By WatchPods agents of large clusters send pods to one another, over the same connections. The
// package agent/internal/podrelay does so.
//
// # Trust
//
// The fingerprint of an agent's key is an annotation of the agent's pod, and the API server
// says on which node the pod runs. Both sides of a connection present such a key, or the
// certificate of an authority that [Trust] knows. Every message, record, file and stream has
// a limit. Invalid data changes nothing and is counted by its reason. An agent that sends
// broken protobuf, bad signatures or too much is avoided for a minute or more. A record of a
// pod or key that this agent's watch has not shown yet is kept for a minute.
//
// # Other releases
//
// During a rollout agents of several releases exchange records, and forward those of other
// releases unchanged. An agent ignores what it does not understand and keeps the rest: a
// field, a service name, a port state, a whole record. These rules apply to every change of
// the protocol:
//
//   - A new fact has a new protobuf field. Without that field the record must still be true,
//     since earlier releases read it so.
//   - A statement that is not about the services of an owner has no Owner. A statement with
//     an owner and without ports says that the owner serves nothing.
//   - Earlier releases read a port with a new state, or with a name that they do not accept,
//     as a port without reflection.
//   - A request has the protocol version of its sender (limits.go). Raise the version if the
//     response must differ.
//   - Agents of the first release have version 0 and reject a whole message for one unknown
//     value. They never get such a record (first_release.go), so that other agents cannot
//     tell them of its owner. New facts in new fields reach them.
package peer

//go:generate go -C ../../tools/proto run . ../../agent/peer fingerpost/peer/v1/peer.proto
