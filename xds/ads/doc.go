// Package ads implements an xDS v3 server for Envoy and gRPC clients. It supports aggregated (ADS) and per-type
// streams, in both the state-of-the-world (SotW) and delta variants. It follows the xDS protocol specification;
// workarounds for specific clients cite the upstream issue.
//
// # Stream lifecycle
//
//	first request ─▶ authenticate ─▶ Options.View: which scopes the client sees
//	                                     │
//	requests ─▶ subscriptions ───────────┤
//	                                     ▼
//	Publish ─▶ Table of resources ─▶ toSend, toRemove ─▶ response in flight ─▶ ACK ─▶ held
//	                                     ▲                     │
//	                                     └──── quarantine ◀────┴─▶ NACK
//
// Publish updates the table and sets one bit in each affected stream: in toSend for a new or changed resource, or in
// toRemove for a removed one. It does not encode, send or wait for clients. Repeated changes to a resource set the same
// bit, so a slow client receives only the latest version and needs no queue.
//
// Each stream's goroutine builds its own responses. At most one response per type is unacknowledged; later changes
// accumulate until the ACK. Delta responses, and SotW responses for EDS and RDS, are limited to 1 MiB, and the
// remainder follows after the ACK. SotW responses for CDS and LDS are always complete, as the protocol requires.
// For grpc-js, each response changes only one cluster or CLA, and its version has a memo for the next agent.
//
// A resource is encoded once ([xds.NewResource]), and all responses share its bytes.
//
// # Ordering
//
// RTDS is sent first, because a starting Envoy requests nothing else until it has its runtime. Additions follow in the
// order CDS, EDS, LDS, RDS. A ClusterLoadAssignment (CLA) waits up to one second for unsent runtime values.
// It also waits for its own cluster, but not while an earlier version of that cluster is unacknowledged, because Envoy
// may be waiting for the CLA. Listeners and routes wait
// while any subscribed cluster or CLA is still unsent. They also wait for the client to request the CLAs of new
// clusters: up to one second after the clusters are accepted, and never longer than the grace period ([Options.Grace]).
//
// A cluster is removed only after the client has accepted the current listeners and routes, or after the grace period.
// Its CLA is removed afterwards. A reconnecting client's routes may be older than its clusters, so the first removals
// wait up to one second for it to request clusters, listeners and routes. A gRPC client's CLAs wait for its
// first cluster request, up to the grace period.
//
// Every cluster update is followed by the cluster's CLA, even if unchanged, because Envoy keeps a cluster warming until
// a CLA arrives. Envoy skips unchanged clusters in a SotW response, so for SotW this applies only to changed clusters.
// Envoy receives the CLA of a replaced cluster twice: first with an additional draining endpoint in priorities 1 to 9,
// because it crashes if a pending retry selects a priority that the new cluster never had.
//
// # Rejected resources
//
// A NACK affects only the client that sent it, and only the resources that were new in the response. If the error names
// a resource, or the response had only one, that resource is withheld from the client until it changes. The others are
// suspects: they are resent in groups, which are bisected while the client keeps rejecting them. A delta client keeps
// its previous versions. In a SotW response, the last accepted version replaces the withheld one. Rejections are
// remembered across the client's streams.
//
// A route table has the rules of all namespaces, so it is not withheld for one of them. The stream finds the rules that
// its client rejects, and sends a table in which they fail their calls; see the package containment. It does so again
// for each new version and each new stream.
//
// # Names and scopes
//
// If several of a client's scopes contain a name, the first scope takes precedence. The wildcard "*" works for every
// type; a first request without names is a wildcard only for CDS and LDS. Wildcards exclude [xds.Scope.NamedOnly]
// scopes.
//
// A client with a [Demand] requests clusters by name, and its wildcard excludes [xds.Scope.OnDemand] scopes. The Demand
// publishes the clusters before the request is applied. The client's last scope holds fallbacks for nonexistent
// clusters.
//
// # Nonexistent resources
//
// No responses are sent before [Server.SetReady]. After that, a delta client that subscribes to a nonexistent name
// receives a removal and stays subscribed; a SotW client receives no response.
//
// A delta client may hold a resource from an earlier stream that is not in the table. It is removed once the client's
// scopes are complete ([xds.Completeness]), or immediately if this process removed it. A SotW client that sends a
// version likewise waits for completeness. If the wait exceeds [Options.HoldLimit], the stream ends with UNAVAILABLE,
// before the client's own timeout can treat the resource as absent.
//
// Secrets are never removed, and a request for a missing secret gets no response, so Envoy keeps its current
// certificate or waits for one.
//
// # Leases
//
// A delta client can subscribe to a runtime resource that has a TTL; see [Server.RenewLeases]. This lease is not in the
// table, and affects no version, client status or metric. Until a sidecar has accepted its route tables, its lease makes
// its startup probe fail.
//
// # The sidecar module
//
// A new sidecar's first cluster response delivers the module; see [Module]. Its other clusters and its listeners wait
// for the reply. Like the lease, the offer is not in the table, and its rejection is not reported as one.
//
// # Versions
//
// Versions depend only on content, so equal resources have equal versions in every process. A SotW version is a hash of
// the subscribed resources. A delta system version is a hash of all resources in the client's scopes.
//
// # Locks
//
// Server.mu guards the table and the set of streams. Publish takes it for writing, and readers of the table take it for
// reading. stream.mu guards one stream and is acquired after Server.mu. No lock is held while sending, receiving, or
// calling a function in Options or View.
package ads
