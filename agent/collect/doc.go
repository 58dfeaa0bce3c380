// Package collect uses gRPC server reflection to discover which services the pods of an owner (a revision of a
// workload) serve.
//
//	directory ──change──▶ is a collect needed? ──yes──▶ scheduler ──▶ job of the owner
//	    ▲                   ▲     │ later                               │
//	    │                   └─────┘ timer                               │ query a few pods,
//	    └──────────── services, or a failure with its reason ◀──────────┘ all gRPC ports of each
//
// # Collection
//
// A new owner is collected as soon as one of its pods is eligible, meaning that the pod is Serving and has a port
// marked as gRPC. Each owner has at most one job, which all callers share. The job queries up to three pods, preferring
// this node, and stops at the first pod that responds on all ports. "No reflection", "TLS" and "not gRPC" count as
// responses. If no pod responds on all ports, a partial result is used. This is safe because a result only excludes a
// pod from calls that it cannot serve, and a port without a response is treated as unknown.
//
// Otherwise the collection fails. It is retried after 1 s, 5 s, 30 s and then every 5 minutes, or every minute if it could
// not connect. A new pod, or a successful call ([Collector.ReportServed]), causes an immediate retry.
// A timeout or an exceeded budget suggests an overloaded server, so the backoff then starts at 10
// minutes and doubles up to 160, even if the owner is deleted and recreated. Each port of an owner gets at most five
// connections per hour. These limits survive an agent restart through [Collector.Past], which is saved in the
// checkpoint.
//
// # Follow-ups
//
// Tentative ports ([nodecache.PodView.TentativePorts]) may be anything, so they must not delay or fail a collection.
// They are queried once the marked ports have a result, or if there are none. So are the ports that were silent in a
// partial result. A port without a response is queried again after 10 s and 2 minutes, and then hourly. A tentative port
// that responds as gRPC is verified like a marked port. One that responds otherwise is not queried again.
//
// # Verification
//
// About once an hour, another pod of the owner is queried. Pods that run images not seen before are queried
// immediately, for up to eight images. If an owner's pods serve different services, its info holds a variant for each
// image.
//
// A new service takes effect immediately. A missing service is removed only if a second pod with the same images also
// lacks it, or if there is no second pod. Otherwise it is recorded as missing from that one pod. A failed verification
// changes nothing.
//
// An owner is verified early if one of its pods returns UNIMPLEMENTED for a service that the pod is known to serve; see
// [Collector.ReportUnimplemented].
package collect
