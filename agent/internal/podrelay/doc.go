// Package podrelay is the lean watch of large clusters. A few agents, the relays, watch all pods.
// Every other agent watches the pods of its node and those of the agents, and gets all other pods
// from three relays.
//
//	            all pods                records
//	API server ─────────▶ relay: Server ───────▶ stream ─┐
//	    │      ─────────▶ relay: Server ───────▶ stream ─┼─▶ majority ─▶ Source
//	    │      ─────────▶ relay: Server ───────▶ stream ─┘      ▲
//	    └──── pods of the node, pods of agents ─────────────────┘
//
// A pod counts when two relays have the same record of it. So one relay that dies, falls behind
// or lies changes no pod.
//
// Relays are elected among the pods of one revision of the DaemonSet, and an agent refuses a relay
// of another release. So the encoding of records can change with every release.
package podrelay
