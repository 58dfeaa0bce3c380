//go:build linux

package explain

import "github.com/fingerpost/fingerpost/internal/diagnosis"

// topic is what a fact is about.
type topic struct {
	label string // [Fact.What], which the CLIs of other releases may match on
	level level  // unless the fact overrides it; the zero value is a warning, so an omission hides nothing
	next  phrase // the next step for a warning, if the verdict has no advice
}

// Topics that are warnings by default.
var (
	aboutAbsent      = topic{label: "absent", next: "run fingerpost explain pod for an excluded pod"}
	aboutBecause     = topic{label: "because"}
	aboutConflicting = topic{
		label: "conflicting",
		next:  "if both workloads should receive the calls, put them behind one Service",
	}
	aboutDemoted    = topic{label: "demoted"}
	aboutDiscovery  = topic{label: "discovery", next: "check the REASON column of fingerpost diagnostics owners"}
	aboutEndpoints  = topic{label: "endpoints", next: "make sure that a pod is Ready"}
	aboutFault      = topic{label: "fault"}
	aboutLastFailed = topic{label: "last failed", next: "run fingerpost tap --failed to see the failed calls"}
	aboutLeftOut    = topic{label: "left out", next: "use a sidecar, or remove the unsupported parts from the route"}
	aboutLimit      = topic{label: "note", next: plain(diagnosis.LimitExceeded.Remedy)}
	aboutNode       = topic{label: "node", next: "run fingerpost nodes"}
	aboutNotServed  = topic{label: "not served"}
	aboutNote       = topic{label: "note", next: "correct or remove the settings that have no effect"}
	aboutOverload   = topic{label: "overload"}
	aboutReady      = topic{label: "ready"}
	aboutRefused    = topic{label: "refused", next: "correct the route"}
	aboutRoutes     = topic{label: "routes"}
	aboutSource     = topic{label: "source", next: plain(diagnosis.SourceStale.Remedy)}
	aboutUnmarked   = topic{label: "unmarked"}
)

// Other topics that the short form shows.
var (
	aboutAddress       = topic{label: "address", level: info}
	aboutAdvice        = topic{label: "do", level: nextStep}
	aboutAuthority     = topic{label: "authority", level: info}
	aboutAuthorization = topic{
		label: "authorization",
		level: info,
		next:  "review the policies; see fingerpost authz denials",
	}
	aboutBackend    = topic{label: "backend", level: info}
	aboutBalancer   = topic{label: "balancer", level: info}
	aboutContract   = topic{label: "contract", level: info}
	aboutDetected   = topic{label: "detected", level: info}
	aboutExcluded   = topic{label: "excluded", level: info}
	aboutFallback   = topic{label: "fallback", level: info}
	aboutHedging    = topic{label: "hedging", level: info}
	aboutHint       = topic{label: "hint", level: info}
	aboutLocality   = topic{label: "locality", level: info}
	aboutMirror     = topic{label: "mirror", level: info, next: "correct the route"}
	aboutPolicy     = topic{label: "policy", level: info}
	aboutRateLimit  = topic{label: "rate limit", level: info, next: "run fingerpost tls status"}
	aboutReported   = topic{label: "reported", level: info}
	aboutTLS        = topic{label: "tls", level: info, next: "run fingerpost tls status"}
	aboutTranscoded = topic{label: "transcoded", level: info}
	aboutVariant    = topic{label: "variant", level: info}
	aboutWaits      = topic{label: "waits", level: info}
)

// Topics that the short form omits by default.
var (
	aboutByAddress = topic{label: "by address", level: detail}
	aboutCaller    = topic{label: "caller", level: detail}
	aboutClient    = topic{label: "client", level: detail}
	aboutCluster   = topic{label: "cluster", level: detail}
	aboutCode      = topic{label: "code", level: detail}
	aboutDeclared  = topic{label: "declared", level: detail}
	aboutEndpoint  = topic{label: "endpoint", level: detail}
	aboutExport    = topic{
		label: "export",
		level: detail,
		next:  "if its services can be trusted, add the namespace to the agents' --export-from",
	}
	aboutIdentity  = topic{label: "identity", level: detail}
	aboutInherited = topic{label: "inherited", level: detail}
	aboutKnowledge = topic{label: "knowledge", level: detail}
	aboutMarked    = topic{label: "marked", level: detail}
	aboutNames     = topic{label: "names", level: detail}
	aboutNoAgent   = topic{label: "no agent", level: detail}
	aboutObserved  = topic{
		label: "observed",
		level: detail,
		next:  "check that the pod is reachable on this port; see fingerpost diagnostics paths",
	}
	aboutOnDemand   = topic{label: "on-demand", level: detail}
	aboutOrder      = topic{label: "order", level: detail}
	aboutOwner      = topic{label: "owner", level: detail}
	aboutPath       = topic{label: "path", level: detail}
	aboutPod        = topic{label: "pod", level: detail}
	aboutPrecedence = topic{label: "precedence", level: detail}
	aboutProvider   = topic{label: "provider", level: detail}
	aboutRedirect   = topic{label: "redirect", level: detail}
	aboutRevision   = topic{label: "revision", level: detail}
	aboutRoute      = topic{label: "route", level: detail, next: "correct the route"}
	aboutRule       = topic{label: "rule", level: detail}
	aboutSays       = topic{label: "says", level: detail}
	aboutService    = topic{label: "service", level: detail}
	aboutState      = topic{label: "state", level: detail}
	aboutTentative  = topic{label: "tentative", level: detail}
	aboutTunnels    = topic{label: "tunnels", level: detail}
	aboutUpstream   = topic{
		label: "upstream",
		level: detail,
		next:  "correct the declared dependency, or start its server",
	}
	aboutWeight = topic{label: "weight", level: detail, next: plain(diagnosis.PodImpaired.Remedy)}
)
