package diagnosis

import "github.com/fingerpost/fingerpost/internal/budget"

const (
	troubleshooting = "operations/troubleshooting.md"
	agentStatus     = "state of the agents"
	applyFix        = "apply the fix in the message"
	readAgentLog    = "read the agent's log"
)

// The problems of the installation.
var (
	StartFailed = define(Kind{
		Code: "start-failed", Severity: Failure, Scope: OfInstallation,
		Headline: "An agent or controller pod fails to start",
		Remedy:   "fix the cause in the message; if an upgrade introduced it, you can also roll back",
		Docs:     troubleshooting + "#pods-that-do-not-start",
		Check:    "pods that do not start",
	})
	AgentUnreachable = define(Kind{
		Code: "agent-unreachable", Severity: Failure, Scope: OfInstallation,
		Headline: "An agent does not respond",
		Remedy:   "run fingerpost nodes, and check the agent's pod and its log",
		Docs:     "concepts/failure-modes.md#agent-failure",
	})
	SidecarMissing = define(Kind{
		Code: "sidecar-missing", Severity: Failure, Scope: OfInstallation,
		Headline: "A labeled pod or workload was not injected",
		Remedy: "restart or relabel the workloads, and recreate the pods; " +
			"with the webhook, injection.failurePolicy=Fail prevents this",
		Docs: "guides/sidecar-injection.md",
	})
	PodDenied = define(Kind{
		Code: "pod-denied", Severity: Failure, Scope: OfInstallation,
		Headline: "Admission denies pods once they are injected",
		Remedy:   "exempt the sidecar from the policy that the message names, or disable injection there",
		Docs:     troubleshooting + "#pods-that-do-not-start",
	})
	SidecarStartFailed = define(Kind{
		Code: "sidecar-start-failed", Severity: Failure, Scope: OfInstallation,
		Headline: "A sidecar fails to start, so its pod does not run",
		Remedy:   "fix the cause in the message, and delete the pods",
		Docs:     troubleshooting + "#pods-that-do-not-start",
	})
	RouteIgnored = define(Kind{
		Code: "route-ignored", Severity: Failure, Scope: OfInstallation,
		Headline: "A route was not accepted, so it has no effect",
		Remedy:   "correct the route as its status describes",
		Docs:     "guides/gateway-api.md",
	})
	RouteUnresolved = define(Kind{
		Code: "route-unresolved", Severity: Warning, Scope: OfInstallation,
		Headline: "A route has an invalid backend or rule",
		Remedy:   "correct the route as its status describes",
		Docs:     "guides/gateway-api.md",
	})
	RestartNeeded = define(Kind{
		Code: "restart-needed", Severity: Warning, Scope: OfInstallation,
		Headline: "Pods predate their injection or mTLS label",
		Remedy:   "restart the workloads, or label them fingerpost.dev/inject=false",
		Docs:     "guides/sidecar-injection.md",
	})
)

// LimitExceeded is found by the agents, and predicted from Kubernetes objects by the CLI.
var LimitExceeded = define(Kind{
	Code: budget.ProblemCode, Severity: Failure, Scope: OfWorkload,
	Headline: "An object does not fit within a limit",
	Remedy:   "shrink or remove objects of the namespace, or raise the Helm value agent.budgetFactor",
	Docs:     "reference/limits.md",
})

// The problems of an agent or its node.
var (
	SourceNotSynced = define(Kind{
		Code: "source-not-synced", Severity: Failure, Scope: OfAgent,
		Headline: "An agent has not synced its cache",
		Remedy:   "restore the agent's access to the API server, or correct its source file",
		Docs:     troubleshooting + "#agent",
		Check:    agentStatus,
	})
	AgentNotReady = define(Kind{
		Code: "agent-not-ready", Severity: Failure, Scope: OfAgent,
		Headline: "An agent is not ready",
		Remedy:   "wait 10 seconds after a start; otherwise " + readAgentLog,
		Docs:     troubleshooting + "#agent",
		Check:    agentStatus,
	})
	SocketsUnavailable = define(Kind{
		Code: "sockets-unavailable", Severity: Failure, Scope: OfAgent,
		Headline: "Clients cannot reach an agent's sockets",
		Remedy:   "stop any other agent on the node; if the directory was deleted, restart the agent and the injected pods",
		Docs:     troubleshooting + "#agent",
		Check:    agentStatus,
	})
	RedirectionFailed = define(Kind{
		Code: "redirection-failed", Severity: Failure, Scope: OfAgent,
		Headline: "Redirection does not work, so calls may bypass the sidecar",
		Remedy:   applyFix,
		Docs:     troubleshooting + "#failed-kernel-features",
		Check:    "redirection", Event: "NotRedirected",
	})
	IdentityFailed = define(Kind{
		Code: "identity-failed", Severity: Failure, Scope: OfAgent,
		Headline: "Caller identity does not work, so calls may bypass the sidecar",
		Remedy:   applyFix,
		Docs:     troubleshooting + "#failed-kernel-features",
		Check:    "caller identity", Event: "NotRedirected",
	})
	StrictModeFailed = define(Kind{
		Code: "strict-mode-failed", Severity: Failure, Scope: OfAgent,
		Headline: "Strict mode does not work, so strict pods may accept plaintext",
		Remedy:   applyFix,
		Docs:     troubleshooting + "#failed-kernel-features",
		Check:    "strict mode", Event: "StrictModeNotEnforced",
	})
	StrictPodHeld = define(Kind{
		Code: "strict-pod-held", Severity: Failure, Scope: OfAgent,
		Headline: "A new strict pod stays unready until its node enforces strict mode",
		Remedy:   "repair the node, or make the pods permissive",
		Docs:     troubleshooting + "#failed-kernel-features",
		Check:    "strict mode", Event: "StrictPodHeld",
	})
	TunnelNotClosed = define(Kind{
		Code: "tunnel-not-closed", Severity: Failure, Scope: OfAgent,
		Headline: "A denied caller is still connected",
		Remedy:   "restart the called pod or its caller",
		Docs:     troubleshooting + "#failed-kernel-features",
		Check:    "authorization", Event: "TunnelNotClosed",
	})
	SourceStale = define(Kind{
		Code: "source-stale", Severity: Failure, Scope: OfAgent,
		Headline: "An agent serves outdated endpoints",
		Remedy:   "restore the agent's access to the API server, or correct its source file",
		Docs:     "operations/upgrade.md#api-server-outages",
		Check:    agentStatus,
	})
	RelaysUnavailable = define(Kind{
		Code: "relays-unavailable", Severity: Failure, Scope: OfAgent,
		Headline: "The relayed pod watch has no relays",
		Remedy:   "open port 9642 between nodes",
		Docs:     "guides/network-policies.md",
		Check:    "lean watch",
	})
	NodeUnreachable = define(Kind{
		Code: "node-unreachable", Severity: Warning, Scope: OfAgent,
		Headline: "A node is unreachable",
		Remedy:   "run fingerpost nodes, and repair or remove the node",
		Docs:     "concepts/failure-modes.md",
		Check:    "nodes as agents see them",
	})
	NodeNotReady = define(Kind{
		Code: "node-not-ready", Severity: Warning, Scope: OfAgent,
		Headline: "A NotReady node is still reachable",
		Remedy:   "run fingerpost nodes, and check the node's kubelet",
		Docs:     "concepts/failure-modes.md",
		Check:    "nodes as agents see them",
	})
	ComponentOff = define(Kind{
		Code: "component-off", Severity: Warning, Scope: OfAgent,
		Headline: "A component of an agent has failed",
		Remedy:   readAgentLog,
		Docs:     troubleshooting + "#agent",
		Check:    agentStatus,
	})
	ComponentDegraded = define(Kind{
		Code: "component-degraded", Severity: Warning, Scope: OfAgent,
		Headline: "A component of an agent has a limitation",
		Remedy:   readAgentLog,
		Docs:     troubleshooting + "#agent",
		Check:    agentStatus,
	})
	ZoneUnknown = define(Kind{
		Code: "zone-unknown", Severity: Warning, Scope: OfAgent,
		Headline: "Topology-aware routing lacks a node's zone",
		Remedy:   "label the node with topology.kubernetes.io/zone, or use locality even",
		Docs:     "guides/load-balancing-options.md#topology-aware-routing",
		Check:    agentStatus,
	})
	SourceSuspect = define(Kind{
		Code: "source-suspect", Severity: Warning, Scope: OfAgent,
		Headline: "An agent's source has a likely mistake",
		Remedy:   "correct the source that the agent reads",
		Docs:     troubleshooting + "#agent",
		Check:    agentStatus,
	})
	LimitIgnored = define(Kind{
		Code: "limit-ignored", Severity: Warning, Scope: OfAgent,
		Headline: "A concurrency limit is invalid",
		Remedy:   "correct the agent's environment",
		Docs:     "reference/limits.md",
		Check:    agentStatus,
	})
	ComponentStarting = define(Kind{
		Code: "component-starting", Severity: Note, Scope: OfAgent,
		Headline: "A component of an agent is starting",
		Remedy:   "if this lasts more than a minute, read the agent's log",
		Docs:     troubleshooting + "#agent",
		Check:    agentStatus,
	})
)

// The problems of a workload.
var (
	ConfigRejected = define(Kind{
		Code: "config-rejected", Severity: Failure, Scope: OfWorkload,
		Headline: "A client rejected its configuration",
		Remedy:   "correct the route or setting that the error names, or file a bug",
		Docs:     troubleshooting + "#xds-clients",
		Check:    agentStatus, Event: "ConfigurationRejected",
	})
	PlaintextRejected = define(Kind{
		Code: "plaintext-rejected", Severity: Failure, Scope: OfWorkload, IsOfApplication: true,
		Headline: "Strict mode drops the connections of a caller without mTLS",
		Remedy:   "run fingerpost tls status --check, and enable mTLS for the caller or make the pod permissive",
		Docs:     "guides/mtls.md#troubleshooting",
		Event:    "PlaintextRejected",
	})
	TargetUnknown = define(Kind{
		Code: "target-unknown", Severity: Failure, Scope: OfWorkload, IsOfApplication: true,
		Headline: "A proxyless client's target has no endpoints",
		Remedy:   "correct the client's target, or create the Service",
		Docs:     "guides/proxyless-grpc.md",
		Event:    "TargetUnknown",
	})
	ClientSlow = define(Kind{
		Code: "client-slow", Severity: Warning, Scope: OfWorkload,
		Headline: "A client does not acknowledge updates",
		Remedy:   "check whether the client is stopped or short of CPU",
		Docs:     troubleshooting + "#xds-clients",
		Check:    agentStatus,
	})
	ClientLimited = define(Kind{
		Code: "client-limited", Severity: Warning, Scope: OfWorkload,
		Headline: "A client lacks a feature",
		Remedy:   "correct the client's bootstrap, or upgrade its Envoy or gRPC library",
		Docs:     "reference/sidecar.md#running-your-own-envoy",
		Check:    agentStatus, Fact: "warning",
	})
	SidecarStarved = define(Kind{
		Code: "sidecar-starved", Severity: Warning, Scope: OfWorkload,
		Headline: "A sidecar is short of CPU, so calls are delayed",
		Remedy:   "raise the pod's CPU requests or limits, or add replicas",
		Docs:     "guides/sidecar-injection.md#sidecar-resources",
		Check:    "sidecar resources", Event: "SidecarStarved",
	})
	// It follows SidecarStarved, whose remedy comes first if a sidecar has both.
	SidecarUndersized = define(Kind{
		Code: "sidecar-undersized", Severity: Warning, Scope: OfAgent,
		Headline: "Sidecars use more CPU or memory than they request",
		Remedy:   "set the requests that the pods' Events name, or calls can time out on a busy node",
		Docs:     "guides/sidecar-injection.md#sidecar-resources",
		Check:    "sidecar resources", Event: "SidecarUndersized",
	})
	SidecarUnsupported = define(Kind{
		Code: "sidecar-unsupported", Severity: Failure, Scope: OfWorkload,
		Headline: "A sidecar's bootstrap is too old for the agent, so calls can fail",
		Remedy: "recreate the pod; if its manifest contains the sidecar or its bootstrap, " +
			"first run fingerpost inject or fingerpost bootstrap again",
		Docs:  "reference/sidecar.md#upgrades",
		Event: "SidecarUnsupported",
	})
	ModuleMissing = define(Kind{
		Code: "module-missing", Severity: Warning, Scope: OfWorkload,
		Headline: "A sidecar lacks its module, so calls and tunnels can lose their last data or their status",
		Remedy:   "remove the cause in the message, and restart the pod",
		Docs:     "reference/sidecar.md#the-module",
	})
	SidecarBypassed = define(Kind{
		Code: "sidecar-bypassed", Severity: Warning, Scope: OfWorkload,
		Headline: "Open connections bypass a sidecar",
		Remedy:   "apply the fix in the message, or restart the pod",
		Docs:     troubleshooting + "#bypassing-connections",
		Fact:     "bypass",
	})
	PortUnmarked = define(Kind{
		Code: "port-unmarked", Severity: Warning, Scope: OfWorkload,
		Headline: "HTTP/2 requests to an unmarked port are not load-balanced",
		Remedy:   "ask the Service's owner to mark the port (strict callers then need mTLS on the server)",
		Docs:     "concepts/service-discovery.md#unmarked-ports",
		Check:    "unmarked ports",
	})
	DiscoveryFailed = define(Kind{
		Code: "discovery-failed", Severity: Warning, Scope: OfWorkload,
		Headline: "A revision's gRPC services could not be discovered",
		Remedy:   "make sure that the pods listen on their gRPC ports; see fingerpost diagnostics owners -A",
		Docs:     troubleshooting + "#service-discovery",
	})
	WireIncompatible = define(Kind{
		Code: "wire-incompatible", Severity: Failure, Scope: OfWorkload, IsOfApplication: true,
		Headline: "A revision is incompatible with its callers",
		Remedy:   "roll it back, or roll out callers that are built for it",
		Docs:     troubleshooting + "#incompatible-revisions",
	})
	HeadlessService = define(Kind{
		Code: "headless-service", Severity: Note, Scope: OfWorkload,
		Headline: "Connections to a headless Service are not load-balanced",
		Remedy: "for per-call load balancing and metrics, annotate the Service with fingerpost.dev/balance-headless=true; " +
			"docs/guides/headless-services.md says when not to",
		Docs: "guides/headless-services.md",
	})
	SingleEndpoint = define(Kind{
		Code: "single-endpoint", Severity: Note, Scope: OfWorkload,
		Headline: "An unmarked HTTP/2 port has only one endpoint",
		Remedy:   "for call metrics, ask the Service's owner to mark the port",
		Docs:     "concepts/service-discovery.md#unmarked-ports",
		Check:    "unmarked ports",
	})
	SidecarUnused = define(Kind{
		Code: "sidecar-unused", Severity: Note, Scope: OfWorkload,
		Headline: "A client has sent nothing through its sidecar",
		Remedy: "if the application makes gRPC calls, check its log and its target: " +
			"a Service in another namespace needs the name SERVICE.NAMESPACE",
		Docs: troubleshooting + "#calls-that-bypass-the-sidecar",
	})
	ResetPending = define(Kind{
		Code: "reset-pending", Severity: Note, Scope: OfWorkload,
		Headline: "Connections are about to move to a sidecar",
		Remedy:   "wait up to 20s",
		Docs:     troubleshooting + "#bypassing-connections",
		Fact:     "bypass",
	})
)

// The problems in the call metrics.
var (
	CallsFailing = define(Kind{
		Code: "calls-failing", Severity: Failure, Scope: OfCalls, IsOfApplication: true,
		Headline: "Calls are failing",
		Remedy:   "run fingerpost tap --failed -A, and then fingerpost explain call for one of the calls",
		Docs:     troubleshooting + "#failed-calls",
	})
	ConnectionsFailing = define(Kind{
		Code: "connections-failing", Severity: Failure, Scope: OfCalls, IsOfApplication: true,
		Headline: "Connections are failing",
		Remedy:   "check that the server is ready and listens; with mTLS, run fingerpost authz denials and fingerpost tls status",
		Docs:     troubleshooting + "#failed-calls",
		Event:    "ConnectionsFailing",
	})
	CallsRejected = define(Kind{
		Code: "calls-rejected", Severity: Warning, Scope: OfCalls,
		Headline: "Calls are shed or rate-limited",
		Remedy:   "add replicas, reduce the load, or raise the rate limit",
		Docs:     "guides/overload.md",
	})
	RevisionFailing = define(Kind{
		Code: "revision-failing", Severity: Warning, Scope: OfCalls,
		Headline: "One revision fails more than the others",
		Remedy:   "check the logs of the failing revision, or roll it back",
		Docs:     "guides/observability.md",
		Fact:     "failures",
	})
	PlaintextFallback = define(Kind{
		Code: "plaintext-fallback", Severity: Warning, Scope: OfCalls,
		Headline: "Some calls fell back to plaintext",
		Remedy:   "if this continues, run fingerpost check to find NetworkPolicies that block port 15008",
		Docs:     "guides/mtls.md#troubleshooting",
		Fact:     "unbalanced",
	})
	ClusterIPFallback = define(Kind{
		Code: "clusterip-fallback", Severity: Warning, Scope: OfCalls,
		Headline: "Some calls fell back to the ClusterIP",
		Remedy:   "if this continues, run fingerpost explain call to see why no pod is reachable",
		Docs:     "concepts/load-balancing.md#clusterip-fallback",
		Fact:     "unbalanced",
	})
	PodDemoted = define(Kind{
		Code: "pod-demoted", Severity: Warning, Scope: OfCalls,
		Headline: "A slow or failing pod is demoted",
		Remedy:   "check the logs and resource usage of the pod; see fingerpost top --by pod",
		Docs:     troubleshooting + "#demoted-pods",
		Fact:     "demoted",
	})
	CallsNotOK = define(Kind{
		Code: "calls-not-ok", Severity: Note, Scope: OfCalls,
		Headline: "Nearly all calls end with a status that can be a normal response",
		Remedy:   "if the status is unexpected, check the logs of the client and the server",
		Docs:     troubleshooting + "#failed-calls",
	})
	PodImpaired = define(Kind{
		Code: "pod-impaired", Severity: Warning, Scope: OfCalls,
		Headline: "A slow or failing pod has a reduced weight",
		Remedy:   "check the logs and resource usage of the pod; see fingerpost top --by pod",
		Docs:     troubleshooting + "#demoted-pods",
		Fact:     "weight",
	})
)
