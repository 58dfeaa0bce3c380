package budget

import (
	"fmt"
	"strconv"
)

// Limit is a limit that one namespace can reach. Its fields are read-only.
type Limit struct {
	// Name is the value of the label limit in the usage gauge.
	Name string
	// Subject completes "the limit for".
	Subject string
	// Size is in bytes, unless IsCount is set. It holds for [DefaultMemory] and a factor of 1.
	Size    int
	IsCount bool
	// FollowsMemory is set if the size is proportional to the agent's memory limit.
	FollowsMemory bool
	// IsBudget is set if [Scale.Factor] multiplies the size.
	IsBudget bool
	// AgentBytes is the agent's memory when the limit and any [HeadroomPercent] are used. It is 0 if another limit includes that memory.
	AgentBytes int
	// Per says what has a limit of its own. Empty means each namespace.
	Per string
	// Fits is about how many ordinary objects fit with the defaults, or 0. The tests in test/e2e/limits check it with calls.
	Fits int
	// Room says what fits with the defaults. If Fits is set, it continues "about FITS".
	Room string
	// Effect says what happens to an object that does not fit. Remedy is an imperative.
	Effect, Remedy string
}

const mib = 1 << 20

// The limits. [Limits] lists them.
var (
	Routes = &Limit{
		Name: "routes", Subject: "routes",
		Size: 256 * mib, FollowsMemory: true, IsBudget: true, AgentBytes: 80 * mib,
		Fits:   5500,
		Room:   "matches, counted for each Service port of a route, by their memory in a sidecar that loads them",
		Effect: "ignored",
		Remedy: "set port in parentRefs, or remove routes, matches, filters or regular expressions",
	}
	ServiceRoutes = &Limit{
		Name: "service-routes", Subject: "the routes of one Service",
		Size: 64 * mib, IsBudget: true, Per: "namespace and Service",
		Fits:   1400,
		Room:   "matches",
		Effect: "ignored",
		Remedy: Routes.Remedy,
	}
	RouteEndpoints = &Limit{
		Name: "route-endpoints", Subject: "the endpoints of route backends",
		Size: 64 * mib, FollowsMemory: true, IsBudget: true, AgentBytes: 64 * mib,
		Room:   "400,000 endpoints in the backends that the node's sidecars have loaded",
		Effect: "only some pods receive the calls of routes",
		Remedy: "match fewer gRPC services",
	}
	Transcoding = &Limit{
		Name: "transcoding", Subject: "JSON transcoding",
		Size: 256 * mib, FollowsMemory: true, IsBudget: true, AgentBytes: 32 * mib, Per: "namespace and route table",
		Fits:   240,
		Room:   "matches with 57 kB of descriptors each",
		Effect: "JSON requests are not transcoded",
		Remedy: "use fewer matches for the backends with HTTP annotations",
	}
	OwnHedging = &Limit{
		Name: "hedging", Subject: "hedged methods in its own route tables",
		Size:   512 << 10,
		Fits:   1000,
		Room:   "methods, counted for each Service and again for calls by gRPC service name",
		Effect: "calls are not hedged",
		Remedy: "list pkg.Service/* instead of single methods",
	}
	ForeignHedging = &Limit{
		Name: "foreign-hedging", Subject: "hedged methods in the route tables of other namespaces",
		Size:   64 << 10,
		Fits:   120,
		Room:   "methods; all other namespaces together have 512 KiB of a table",
		Effect: OwnHedging.Effect,
		Remedy: OwnHedging.Remedy,
	}
	Services = &Limit{
		Name: "grpc-services", Subject: "gRPC services",
		Size: 80 * mib, FollowsMemory: true, IsBudget: true, AgentBytes: 100 * mib,
		Fits:   18_000,
		Room:   "services; an export counts once more for each namespace, up to 31",
		Effect: "callable only through a Kubernetes Service",
		Remedy: "declare, serve or export fewer services",
	}
	ServiceEndpoints = &Limit{
		Name: "grpc-service-endpoints", Subject: "the endpoints of gRPC services",
		Size: 64 * mib, FollowsMemory: true, IsBudget: true, AgentBytes: 64 * mib,
		Room:   "500,000 endpoints, counted for each service and export",
		Effect: "only some pods receive calls by gRPC service name",
		Remedy: Services.Remedy,
	}
	Discovered = &Limit{
		Name: "discovered-names", Subject: "the names of discovered services and methods",
		Size: 32 * mib, FollowsMemory: true, IsBudget: true, AgentBytes: 32 * mib,
		Fits:   1_000_000,
		Room:   "methods",
		Effect: "treated as undiscovered",
		Remedy: "serve fewer methods",
	}
	StoredHTTPRoutes = stored("httproutes", 12_000, "routes, including the ignored ones", "ignored")
	StoredGRPCRoutes = stored("grpcroutes", 12_000, "routes, including the ignored ones", "ignored")
	StoredPolicies   = stored("authorizationpolicies", 22_000, "policies", "all calls are denied")
	Preloaded        = &Limit{
		Name: "preloaded-clusters", Subject: "preloaded clusters",
		Size: 32 * mib, FollowsMemory: true, IsBudget: true, AgentBytes: 32 * mib,
		Fits:   7000,
		Room:   "clusters, for sidecars that do not load them on demand",
		Effect: "missing from sidecars that preload all clusters",
		Remedy: "let its sidecars load clusters on demand",
	}
	SplitPorts = &Limit{
		Name: "split-ports", Subject: "Service ports whose pods serve different gRPC services",
		Size: 1024, IsCount: true, IsBudget: true,
		Effect: "only the pods that match the oldest one receive calls",
		Remedy: "give each kind of pod its own Service",
	}
	Clients = &Limit{
		Name: "clients", Subject: "the connections, streams and messages of xDS clients",
		Size: 128 * mib, FollowsMemory: true,
		Fits:   1100,
		Room:   "proxyless channels; unauthenticated clients count as one namespace",
		Effect: "refused with RESOURCE_EXHAUSTED, or disconnected",
		Remedy: "run fewer xDS clients on the node",
	}
	AllClients = &Limit{
		Name: "all-clients", Subject: "the xDS clients of all namespaces",
		Size: 2 * Clients.Size, FollowsMemory: true, AgentBytes: 2 * Clients.Size, Per: "agent",
		Effect: "the largest namespace loses its oldest connection",
		Remedy: Clients.Remedy,
	}
	Requested = &Limit{
		Name: "requested-names", Subject: "the clusters and listeners that clients request by name",
		Size: 96 * mib, FollowsMemory: true,
		Fits:   16_000,
		Room:   "names; they also count for the clients' limit",
		Effect: "calls to further names fail",
		Remedy: "call fewer names",
	}
	Claimed = &Limit{
		Name: "claimed-namespaces", Subject: "namespaces that unauthenticated clients name, and that have no pod on the node",
		Size: 16 * mib, FollowsMemory: true, AgentBytes: 16 * mib, Per: "agent",
		Room:   "at most 64 namespaces",
		Effect: "refused with RESOURCE_EXHAUSTED",
		Remedy: "fix node.id in the bootstrap",
	}
	Descriptors = &Limit{
		Name: "descriptors", Subject: "cached protobuf descriptors",
		Size: 8 * mib, FollowsMemory: true,
		Room:   "at most 4 MiB for each port; identical files count once",
		Effect: "descriptors are not cached, so JSON requests are not transcoded",
		Remedy: "serve fewer or smaller protobuf files",
	}
	AllDescriptors = &Limit{
		Name: "all-descriptors", Subject: "the cached protobuf descriptors of all namespaces",
		Size: 32 * mib, FollowsMemory: true, AgentBytes: 32 * mib, Per: "agent",
		Room:   "the last quarter is reserved for namespaces that need at most 1/32",
		Effect: Descriptors.Effect,
		Remedy: Descriptors.Remedy,
	}
)

func stored(resource string, fits int, room, effect string) *Limit {
	return &Limit{
		Name: "stored-" + resource, Subject: "stored " + resource,
		Size: 16 * mib, FollowsMemory: true, IsBudget: true, AgentBytes: 20 * mib,
		Fits:   fits,
		Room:   room,
		Effect: effect,
		Remedy: "delete or shorten some of them",
	}
}

// Limits lists all limits, in the order of the reference.
var Limits = []*Limit{
	Routes, ServiceRoutes, RouteEndpoints, Transcoding, OwnHedging, ForeignHedging, Services, ServiceEndpoints,
	Discovered, StoredHTTPRoutes, StoredGRPCRoutes, StoredPolicies, Preloaded, SplitPorts, Descriptors, AllDescriptors,
	Clients, AllClients, Requested, Claimed,
}

// Stored returns the limit for the objects of a resource, such as httproutes, or nil.
func Stored(resource string) *Limit {
	for _, l := range Limits {
		if l.Name == "stored-"+resource {
			return l
		}
	}
	return nil
}

// FormatSize returns a size of the limit with its unit.
func (l *Limit) FormatSize(size int) string {
	switch {
	case l.IsCount:
		return strconv.Itoa(size)
	case size < mib:
		return strconv.Itoa(size>>10) + " KiB"
	}
	return strconv.FormatFloat(float64(size*100/mib)/100, 'f', -1, 64) + " MiB"
}

// Cause says that a namespace has no room within the limit, which has the given size.
func (l *Limit) Cause(namespace string, size int) string {
	noun := "limit"
	if l.IsBudget {
		noun = "budget"
	}
	if namespace == "" || l.Per == "agent" {
		return fmt.Sprintf("the agent has reached its %s of %s for %s", noun, l.FormatSize(size), l.Subject)
	}
	return fmt.Sprintf("namespace %s has exceeded its %s of %s for %s", namespace, noun, l.FormatSize(size), l.Subject)
}

// Advice returns the limit's remedy, followed by the setting that raises it.
func (l *Limit) Advice() string {
	switch {
	case l.IsBudget:
		return l.Remedy + ", or raise the Helm value " + HelmValue + " (--" + Flag + ")"
	case l.FollowsMemory:
		return l.Remedy + ", or raise the agent's memory limit"
	}
	return l.Remedy
}

// Exceeded returns the cause, the problem's code and the advice as one message.
func (l *Limit) Exceeded(namespace string, size int) string {
	return l.Cause(namespace, size) + " (" + ProblemCode + "); " + l.Advice()
}
