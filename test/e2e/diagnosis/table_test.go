//go:build integration

package diagnosis_test

import "github.com/fingerpost/fingerpost/internal/diagnosis"

// The usual views of a problem, by what has it.
var (
	ofAgentWarning = []*view{status, check}
	ofAgentFailure = []*view{status, check, top, callMap}
	ofWorkload     = []*view{status, check, top, explain, callMap}
	ofClient       = []*view{status, check, top, proxies, explain, callMap}
	ofCalls        = []*view{check, top, explain, callMap}
)

const (
	needsPeers      = "it needs several agents and a network fault between them"
	needsKernelRace = "it lasts only while the kernel fails to reset a connection"
	needsMTLS       = "it would occupy a node with mTLS for more than a minute"
	isTransient     = "it ends by itself, at a time that a test cannot choose"
)

var table = []row{
	// The installation
	{kind: diagnosis.StartFailed, views: []*view{status, check}, start: crashingAgent},
	// Lists print a plain warning for an agent that does not respond.
	{kind: diagnosis.AgentUnreachable, views: []*view{status, check, callMap}, start: stoppedAgent},
	{kind: diagnosis.SidecarMissing, views: []*view{check}, start: podThatAdmissionMissed},
	{kind: diagnosis.PodDenied, views: []*view{check}, start: policyThatRequiresLimits},
	{kind: diagnosis.SidecarStartFailed, views: []*view{check}, start: sidecarWithoutImage},
	{kind: diagnosis.RouteIgnored, views: []*view{check}, start: routeTo("canary", "cart")},
	{kind: diagnosis.RouteUnresolved, views: []*view{check}, start: routeTo("cart", "canary")},
	{kind: diagnosis.RestartNeeded, views: []*view{check}, start: podOlderThanItsNamespaceLabel},

	// Agents and nodes
	{kind: diagnosis.SourceNotSynced, views: ofAgentFailure, start: unreachableAPIServer},
	{kind: diagnosis.AgentNotReady, views: ofAgentFailure, start: fedStatus(closedGate), fedBecause: isTransient},
	{kind: diagnosis.SocketsUnavailable, views: ofAgentFailure, start: replacedSocket},
	{kind: diagnosis.RedirectionFailed, views: allViews, start: missingBPFFileSystem, runsAlone: true},
	{
		kind: diagnosis.IdentityFailed, start: podWithoutHostRoute, runsAlone: true,
		views: []*view{status, check, top, explain, callMap, events}, // proxies has no row for a rejected sidecar
	},
	{kind: diagnosis.StrictModeFailed, views: allViews, start: strictPodWithoutRedirection, runsAlone: true},
	{kind: diagnosis.StrictPodHeld, views: allViews, start: newStrictPodWithoutRedirection, runsAlone: true},
	{kind: diagnosis.TunnelNotClosed, views: ofAgentFailure, start: fedStatus(openTunnel), fedBecause: needsKernelRace},
	{kind: diagnosis.SourceStale, views: ofAgentFailure, start: invalidSourceFile, isCommon: true},
	{kind: diagnosis.RelaysUnavailable, views: ofAgentFailure, start: fedStatus(noRelays), fedBecause: needsPeers},
	{kind: diagnosis.NodeUnreachable, views: ofAgentWarning, start: fedStatus(lostNode), fedBecause: needsPeers},
	{kind: diagnosis.NodeNotReady, views: ofAgentWarning, start: fedStatus(notReadyNode), fedBecause: needsPeers},
	{
		kind: diagnosis.ComponentOff, views: ofAgentWarning, start: fedStatus(failedComponent),
		fedBecause: "it stands for unforeseen errors",
	},
	{
		kind: diagnosis.ComponentDegraded, views: ofAgentWarning, start: fedStatus(degradedComponent),
		fedBecause: "it needs a cluster with 50,000 pods",
	},
	{
		kind: diagnosis.SidecarUndersized, views: ofAgentWarning, start: fedStatus(undersizedSidecar),
		fedBecause: "it needs minutes of load",
	},
	{kind: diagnosis.ZoneUnknown, views: ofAgentWarning, start: localityWithoutZone},
	{kind: diagnosis.SourceSuspect, views: ofAgentWarning, start: sourceWithoutPods},
	{kind: diagnosis.LimitIgnored, views: ofAgentWarning, start: invalidLimit},
	{
		kind: diagnosis.ComponentStarting, views: ofAgentWarning, start: fedStatus(startingComponent),
		fedBecause: isTransient,
	},

	// Workloads
	{kind: diagnosis.ConfigRejected, views: ofClient, start: rejectingClient, isCommon: true},
	{kind: diagnosis.ConfigRejected, variant: "in a cluster", views: allViews, start: rejectingPod, runsAlone: true},
	{kind: diagnosis.PlaintextRejected, views: allViews, start: plaintextCallerOfAStrictPod, runsAlone: true},
	{kind: diagnosis.TargetUnknown, views: ofClient, start: misspelledTarget},
	{kind: diagnosis.ClientSlow, views: ofClient, start: frozenSidecar, isCommon: true},
	{kind: diagnosis.ClientLimited, views: ofClient, start: untestedEnvoy},
	{kind: diagnosis.ModuleMissing, views: ofClient, start: sidecarWithoutProc, isCommon: true},
	{kind: diagnosis.SidecarUnsupported, views: allViews, start: unsupportedBootstrap, runsAlone: true},
	{kind: diagnosis.SidecarStarved, views: allViews, start: throttledSidecar, runsAlone: true},
	{kind: diagnosis.SidecarBypassed, views: ofClient, start: fedBypass("cannot-reset"), fedBecause: needsKernelRace},
	{kind: diagnosis.PortUnmarked, views: ofClient, start: unmarkedPort(2), runsAlone: true},
	{kind: diagnosis.LimitExceeded, views: ofWorkload, start: workloadThatExportsTooMuch},
	{kind: diagnosis.DiscoveryFailed, views: ofWorkload, start: podThatDoesNotListen},
	{kind: diagnosis.WireIncompatible, views: ofWorkload, start: incompatibleRevision, runsAlone: true},
	{kind: diagnosis.HeadlessService, views: ofClient, start: headlessServices, runsAlone: true, isCommon: true},
	{kind: diagnosis.HeadlessService, variant: "with mTLS", views: ofClient, start: headlessWithMTLS, runsAlone: true},
	{kind: diagnosis.SingleEndpoint, views: ofClient, start: unmarkedPort(1), runsAlone: true},
	{kind: diagnosis.SidecarUnused, views: ofClient, start: clientWithoutCalls, runsAlone: true},
	{kind: diagnosis.ResetPending, views: ofClient, start: fedBypass("pending"), fedBecause: isTransient},

	// Calls
	{kind: diagnosis.CallsFailing, variant: "in part", views: ofCalls, start: failingServers, isPartial: true, agesOut: true},
	{
		kind: diagnosis.CallsFailing, views: []*view{check, top, callMap}, start: fedCalls(onlyFailedCalls),
		fedBecause: "the other row causes failing calls", isCommon: true,
	},
	{
		kind: diagnosis.ConnectionsFailing, views: []*view{check, top, callMap}, start: fedCalls(refusedConnections),
		fedBecause: needsMTLS,
	},
	{
		kind: diagnosis.ConnectionsFailing, variant: "without a ready pod", views: allViews, start: serviceWithWrongSelector,
		runsAlone: true,
	},
	{
		kind: diagnosis.CallsRejected, views: ofCalls, start: fedCalls(rateLimitedCalls),
		fedBecause: needsMTLS,
	},
	{kind: diagnosis.RevisionFailing, views: ofCalls, start: failingRevision, agesOut: true},
	{
		kind: diagnosis.PlaintextFallback, views: ofCalls, start: fedCalls(plaintextCalls),
		fedBecause: needsMTLS,
	},
	{kind: diagnosis.ClusterIPFallback, views: ofCalls, start: unreachablePods, agesOut: true},
	{kind: diagnosis.CallsNotOK, views: ofCalls, start: unauthenticatedCalls},
	{kind: diagnosis.PodDemoted, views: ofCalls, start: slowPod},
	{
		kind: diagnosis.PodImpaired, views: []*view{explain}, start: fedImpairedPod,
		fedBecause: "a real pod passes through this state on its way to demotion",
	},
}
