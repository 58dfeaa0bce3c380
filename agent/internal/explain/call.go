//go:build linux

package explain

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/fingerpost/fingerpost/agent/internal/publish"
	"github.com/fingerpost/fingerpost/agent/journal"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/internal/text/suggest"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/model"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
	"github.com/fingerpost/fingerpost/xds/unknown"
)

// Call is the response of /explain/call: where a call would be routed now, and the status that the caller would get.
type Call struct {
	Explanation
	From string `json:"from"` // namespace/name of the calling pod
	// Authority is taken from the request, or else from the sidecar's most recent report of a matching call.
	Authority string `json:"authority"`
	Path      string `json:"path"`
	// Code is the predicted gRPC status, such as UNAVAILABLE, or the HTTP status, such as 404, if the sidecar itself
	// responds to a non-gRPC call. OK means that the call reaches a pod, which may still return an error. Code is empty
	// if the caller is on another agent's node.
	Code string `json:"code"`
	// Message is the status message that accompanies Code, or empty if unknown.
	Message phrase `json:"message"`
	// Cause is the reason in one line. Do is the suggested fix.
	Cause phrase `json:"cause"`
	Do    advice `json:"do"`
	// Route is the kind, namespace and name of the matching Gateway API route, and Shares are the backends of the
	// matching rule. Both are empty if the Service has no routes.
	Route  phrase        `json:"route"`
	Shares []taggedShare `json:"shares"`
	// Cluster is the cluster that the sidecar uses. With several backends, it is the one with the highest weight.
	Cluster   string                   `json:"cluster"`
	Endpoints []resources.EndpointView `json:"endpoints"`
	Absent    []taggedAbsentPod        `json:"absent"`
	Decisions []decision               `json:"decisions"`
	// Reported has the call metrics of matching calls. It is null if the caller is on another agent's node.
	Reported *ReportedCalls `json:"reported"`
	// Observed is set only on request; see [adminapi.ObservedParam].
	Observed *observedCause `json:"observed,omitempty"`

	isAuthorityReported bool
	// isTargetFailing is set if Failing describes the destination rather than the caller's own calls.
	isTargetFailing bool
}

// call holds the working state of one call explanation.
type call struct {
	*query
	*Call
	isHTTP  bool            // the call is not gRPC
	request routetable.Call // as the application sends it
	// transcoded is the gRPC method that a route transcodes a JSON call to, as package.Service/Method.
	transcoded string

	// observed is the reported call to explain, or nil. faults and settings are its possible causes, and rule is the
	// matching rule of a route.
	observed *callstats.Call
	faults   []fault
	settings []setting
	rule     phrase
	// otherProtocol is set if the pods of a target do not speak plaintext gRPC.
	otherProtocol problem

	// The caller.
	namespace string
	caller    *kube.Record // nil if there is no such pod
	clients   []ads.Client // the pod's xDS clients
	proxyless bool         // the client is a proxyless gRPC client
	isDirect  bool         // no xDS client parses the call; it may be tunneled
	mode      resources.ClusterMode
	tls       resources.TLSCaller // empty unless the call goes through a sidecar with mTLS

	// The destination.
	name           resources.NameRoute // from authority and path only, ignoring Gateway API routes
	redirectNumber netip.Addr          // see resources.RedirectedCluster; invalid if not redirected
	service        nodecache.Name      // zero unless the authority names a Service
	// headlessAuthority selects the rules of a redirected call that names a headless Service. It is empty for other calls.
	headlessAuthority string
	// backends has the Services (NAMESPACE/NAME) between which the matching rule divides the calls.
	backends []string
	// dialed is the authority that the application connects to, including the port. It is empty if the application
	// calls the sidecar's own address.
	dialed    string
	paths     map[netip.AddrPort]redirection.Path // of connections to the addresses of dialed
	workloads []nodecache.Workload

	// condition is set if only some of the pod's calls go through the sidecar, and describes which.
	condition problem
	// previousVersion names a resource of which the client still uses a previous version.
	previousVersion phrase
	failures        *recentFailures              // loaded lazily
	report          *callstats.Report            // loaded lazily
	weights         map[string]callstats.PoolPod // by IP address; loaded lazily
	// podAdvice is the suggested fix for the first excluded pod.
	podAdvice      advice
	partialFailure partialFailure
	// isDowngraded is set if mTLS fails at every endpoint, and the ClusterIP fallback serves the call in plaintext.
	isDowngraded bool
}

// traceCall traces a call without making it. The form has the parameters from, authority, path, method (for non-gRPC
// calls) and header (NAME=VALUE, repeatable).
//
// Without authority, it uses the one that the pod's sidecar last reported for a matching call, or else the sidecar's
// own address. Without from, no sidecar is involved, and names are resolved in the namespace parameter or in "default".
func (e *Explainer) traceCall(ctx context.Context, form url.Values) (*Call, error) {
	from := form.Get("from")
	namespace, pod, err := resources.ParseNodeID(cmp.Or(from, cmp.Or(form.Get("namespace"), metav1.NamespaceDefault)+"/?"))
	if err != nil {
		return nil, errorf("invalid pod %q: must be NAMESPACE/NAME", plain(from))
	}
	e.Publisher.PublishChanges()
	c := &call{
		query: e.newQuery(ctx),
		Call: &Call{
			From: from, Authority: cmp.Or(form.Get("authority"), ownAddress), Path: form.Get("path"),
			Explanation: Explanation{Facts: []taggedFact{}}, Shares: []taggedShare{},
			Endpoints: []resources.EndpointView{}, Absent: []taggedAbsentPod{},
		},
		isHTTP: form.Get("method") != "", namespace: namespace, caller: e.Store.Pod(namespace, pod),
	}
	if c.observed, err = parseObserved(form); err != nil {
		return nil, err
	}
	if c.caller != nil {
		e.setNode(&c.Explanation, c.caller.Node)
	}
	c.findClients()
	if from != "" && c.caller == nil && len(c.clients) == 0 && c.observed == nil {
		// Any other unknown pod is explained as a hypothetical caller: files need not list the clients' pods, and the web
		// page explains past calls.
		_, isCluster := e.Source.(*kube.Cluster)
		mustExist := isCluster && form.Get("existing") == "true"
		if similar := e.similarTo(from, func(r *kube.Record) string { return r.Name }); mustExist || suggest.Closest(from, similar) != "" {
			return nil, e.errNotFound("pod", from, "", similar)
		}
	}
	c.name = c.routeByName(c.Authority)
	c.addCaller()
	afterCaller := len(c.Facts)
	if !c.isOnOtherNode(form) {
		var restart phrase
		if _, isCluster := e.Source.(*kube.Cluster); isCluster { // files can list pods that have never run
			restart = c.explainRestart()
		}
		if form.Get("authority") == "" {
			c.useReportedAuthority()
		}
		c.explain(form)
		if why := cmp.Or(restart, c.explainHandover()); why != "" {
			c.withdrawPrediction(why)
		}
		c.addProblems(&c.Explanation, c.From, func(service string) bool { return service == c.service.String() })
		c.correctForBypass()
		c.addReported(afterCaller)
		c.addFailingConnections()
		c.addObserved()
	}
	c.finish()
	return c.Call, nil
}

// ownAddress is the sidecar's own address. A call with this authority is routed by gRPC service name only.
const ownAddress = "127.0.0.1"

// routeByName returns the call's route for an authority, ignoring Gateway API routes.
func (c *call) routeByName(authority string) resources.NameRoute {
	return resources.RouteByName(resources.Call{
		Namespace: c.namespace, Authority: authority, Path: c.Path, IsHTTP: c.isHTTP, Form: c.mode, Domain: c.ClusterDomain,
	})
}

// explain traces the call to its destination.
func (c *call) explain(form url.Values) {
	c.request = c.newRouteCall(form, !c.isHTTP)
	target, ok := c.passesSidecar()
	switch {
	case ok:
	case c.observed != nil: // it has passed the sidecar, whichever way a new connection would take
		c.dialed = ""
		c.paths = nil
	default:
		c.explainDirect(&target)
		if len(c.clients) > 0 && c.wasParsed() {
			c.Cause = "the sidecar handled the reported calls, but for a new connection: " + c.Cause
		}
		return
	}
	c.tls = c.Publisher.TLSCallers()[c.From]
	isGRPC := !c.isHTTP && c.name.Service != ""
	authority, table := c.Authority, xds.ID{Type: xds.Route, Name: resources.RouteName}
	switch {
	case c.proxyless:
		table = xds.ID{Type: xds.Listener, Name: c.Authority}
	case c.headlessAuthority != "":
		authority, table.Name = c.headlessAuthority, c.Compiler.RedirectTable()
	case c.redirectNumber.IsValid(): // the original destination address selects the route
		to, _ := c.Redirection.Destination(c.redirectNumber)
		authority, table.Name = to.String(), c.Compiler.RedirectTable()
	}
	choice, routed := c.Compiler.Choose(c.namespace, authority, c.newRouteCall(form, isGRPC), isGRPC)
	if routed {
		c.explainRoutes(&choice, table)
		c.addHedging(authority, &choice)
	} else {
		c.Cluster = c.name.Cluster
		c.add(aboutRule, "route %q of virtual host %q: %s", plain(c.name.Route), plain(c.name.VirtualHost), plain(c.name.Why))
		c.explainByName(authority)
		if c.proxyless {
			c.correctForProxyless()
		}
		if c.isHTTP {
			c.correctForHTTP()
		}
		c.addHedging(authority, nil)
	}
	c.addWithoutAgent(routed)
	if c.Code != codeOK {
		c.Do = cmp.Or(c.otherProtocol.advice, c.Do)
	}
	c.Cause += c.previousVersion
	if len(c.clients) == 0 && c.observed == nil {
		c.explainUnconnected()
	}
	if c.condition.cause != "" && c.wasParsed() {
		return // the condition is met
	}
	if c.Cause = c.condition.cause + c.Cause; c.condition.advice.phrase != "" && c.Code == codeOK {
		c.Do = c.condition.advice
	}
}

// addWithoutAgent adds what would happen to a sidecar's call while the agent is down.
func (c *call) addWithoutAgent(hasRules bool) {
	if c.proxyless || !c.mode.OnDemand() {
		return
	}
	first := model.Call{
		IsRedirected: c.redirectNumber.IsValid() || c.headlessAuthority != "",
		IsMember:     c.headlessAuthority != "",
		HasRules:     hasRules,
		UsesTLS:      c.tls != "",
	}
	later := first
	later.IsKnown = true
	c.add(aboutNoAgent, "while the agent is down, the call %s; if the sidecar has neither used nor preloaded the destination, it %s",
		plain(later.Outcome()), plain(first.Outcome()))
}

// newRouteCall returns the attributes of the call that routes match on.
func (c *call) newRouteCall(form url.Values, isGRPC bool) routetable.Call {
	call := routetable.Call{
		Path:     form.Get("path"),
		Verb:     cmp.Or(form.Get("method"), "GET"),
		Headers:  map[string]string{},
		Repeated: map[string][]string{},
	}
	for _, header := range form["header"] {
		name, value, _ := strings.Cut(header, "=")
		name = strings.ToLower(name)
		switch earlier, ok := call.Headers[name]; {
		case !ok:
			call.Headers[name] = value
		case c.joinsRepeatedHeaders():
			call.Headers[name] = earlier + "," + value
		default:
			call.Repeated[name] = append(call.Repeated[name], value)
		}
	}
	call.Headers["host"] = cmp.Or(call.Headers["host"], c.Authority)
	if isGRPC {
		call.Verb, call.Headers["content-type"] = "POST", cmp.Or(call.Headers["content-type"], "application/grpc")
	}
	if c.proxyless {
		maps.DeleteFunc(call.Headers, func(name, _ string) bool { return resources.IsHiddenFromGRPC(name) })
	}
	return call
}

// joinsRepeatedHeaders reports whether the client's routes match the values of a repeated header joined by commas, as
// gRPC libraries and Envoy before 1.39 do.
func (c *call) joinsRepeatedHeaders() bool {
	if c.proxyless || len(c.clients) == 0 {
		return c.proxyless
	}
	v := c.clients[len(c.clients)-1].Node.GetUserAgentBuildVersion().GetVersion()
	return v.GetMajorNumber() == 1 && v.GetMinorNumber() < 39
}

// result is the predicted outcome of a call.
type result struct {
	code    string // as in [Call]
	message phrase // empty if unknown
	problem        // with code OK, the cause describes the destination
}

const (
	codeOK            = "OK"
	codeUnavailable   = "UNAVAILABLE"
	codeUnimplemented = "UNIMPLEMENTED"
)

func (c *call) set(r result) { c.Code, c.Message, c.Cause, c.Do = r.code, r.message, r.cause, r.advice }

// fail sets the result to UNAVAILABLE with an unknown message.
func (c *call) fail(p problem) { c.set(result{codeUnavailable, "", p}) }

// newResult returns a result with the code and message of s.
func newResult(s *status.Status, p problem) result {
	return result{code.Code(s.Code()).String(), relayed(s.Message()), p}
}

// explainByName predicts the result of a call that no Gateway API route applies to. For a redirected call, the
// authority is the dialed address.
func (c *call) explainByName(authority string) {
	d := unknown.Decide(publish.Resolver{Compiler: c.Compiler, Directory: c.Directory}, c.KnowsAllNames(), unknown.Call{
		Node: c.From, Authority: authority, Path: c.Path, IsHTTP: c.isHTTP, Form: c.mode, Domain: c.ClusterDomain,
	})
	service := c.name.Service
	switch {
	case service == "" && (c.name.Cluster == "" || c.proxyless):
		c.add(aboutCluster, "none: the path is not /package.Service/Method")
		c.set(newResult(d.Status, problem{
			relayed(d.Status.Message()),
			do("use a path of the form /package.Service/Method"),
		}))
		return
	case !c.name.ByPath:
		c.explainAuthority(&d)
		return
	case d.Reflection:
		c.add(aboutCluster, "none: the agent responds itself, using the descriptors of the services visible to %s",
			namespaceName(c.namespace))
		c.set(result{codeOK, "", problem{"the agent serves server reflection", doNothing}})
		return
	case nodecache.IsInfrastructure(service):
		c.add(aboutCluster, "none: %s is an infrastructure service, common to all servers", plain(service))
		c.set(newResult(d.Status, problem{
			plain(service) + " is an infrastructure service, which is never routed by service name",
			do("dial the pod directly"),
		}))
		return
	}
	details, served := c.Compiler.DescribeService(c.namespace, service)
	if !served {
		details, served = c.Compiler.DescribeExportedService(c.namespace, service)
	}
	switch {
	case c.NotReady() != "" || !served && !c.KnowsAllNames():
		c.explainNotReady(d.Status)
	case !served:
		c.explainNoProvider(&d)
	default:
		c.explainProvider(&details, d.Status)
	}
}

// explainNotReady explains a call that the agent cannot route yet because it is still starting.
func (c *call) explainNotReady(s *status.Status) {
	c.add(aboutCluster, "%s", clusterName(c.Cluster))
	p := problem{"the agent is still syncing after startup", do("retry in a few seconds")}
	if reason := c.NotReady(); reason != "" {
		p = problem{
			"the agent is not ready: " + relayed(reason),
			do("wait: the agent becomes ready at most 10s after its cache has synced"),
		}
		if !c.Source.Status().Synced {
			p.advice = do("restore the agent's access to its source; see fingerpost status")
		}
	}
	c.add(aboutReady, "%s", p.cause)
	c.set(newResult(s, p))
	c.correctForEarlierCluster()
}

// explainNoProvider explains a call to a gRPC service that no known workload serves.
func (c *call) explainNoProvider(d *unknown.Decision) {
	c.add(aboutCluster, "none: no known workload serves %s to namespace %s", plain(c.name.Service), namespaceName(c.namespace))
	var causes []phrase
	problems := c.explainUnknown(c.namespace, c.name.Service)
	for _, p := range problems {
		c.addAside(aboutBecause, p.cause)
		causes = append(causes, p.cause)
	}
	p := problem{relayed(d.Status.Message()), do("fix the cause, then run fingerpost diagnostics rediscover")}
	switch {
	case c.Compiler.Lookup(c.namespace, c.name.Service).Refused != nil:
		p.advice = do("%s", plain(diagnosis.LimitExceeded.Remedy))
	case len(d.Pending) > 0:
		p.advice = do("wait: discovery is in progress, and calls wait up to 1s for it")
	case d.Status.Code() == codes.Unavailable && !d.Unanswered:
	case len(problems) == 0:
		p = problem{
			p.cause + ": discovery is complete for all workloads in the namespace",
			do("run fingerpost services to list the available services"),
		}
	default:
		p = problem{p.cause + ": " + abbreviate(causes, 3), problems[0].advice}
	}
	c.set(newResult(d.Status, p))
	c.correctForEarlierCluster()
}

// correctForEarlierCluster adjusts the result if the client still has a cluster that the agent lacks. The agent never
// removes a resource that a reconnecting client holds while that resource might still exist.
func (c *call) correctForEarlierCluster() {
	if h := c.holding(xds.ID{Type: xds.Cluster, Name: c.Cluster}); h.Earlier {
		c.add(topic{label: xds.Cluster.String()}, "cluster of %s: %s", clusterName(c.Cluster), describeHolding(&h)).as(detail)
		c.set(result{codeOK, "", problem{"the client keeps using its last cluster and endpoints; " + c.Cause, c.Do}})
	}
}

// explainProvider lists the pods of a gRPC service's provider that receive the call. s is the status that the caller
// gets if the client is missing a resource.
func (c *call) explainProvider(d *resources.ServiceDetails, s *status.Status) {
	if of := d.Provider[0].Workload.Namespace; of == c.namespace {
		c.add(aboutCluster, "%s: in the caller's namespace", clusterName(c.Cluster))
	} else {
		c.add(aboutCluster, "%s: exported by namespace %s, and %s has no provider of its own",
			clusterName(c.Cluster), namespaceName(of), namespaceName(c.namespace))
	}
	for i, w := range d.Order {
		c.add(aboutOrder, "%d: %s", i+1, plain(w))
	}
	for _, o := range d.Provider {
		c.add(aboutProvider, "%s, %s", ownerName(o), c.describeCollect(o))
	}
	for _, o := range d.Rivals {
		c.add(aboutConflicting, "%s with %s, which receives no calls routed by service name",
			ownerName(o), plural(len(o.Pods), "pod"))
	}
	to := c.addProvider(d)
	if missing := c.findMissing(c.resourcesByName(d)...); missing.cause != "" {
		c.set(newResult(s, missing))
		return
	}
	c.set(c.reach(to))
}

// finish adds what applies to any route: a stale source, failures at the destination and the related decisions.
func (c *call) finish() {
	if src := c.Source.Status(); src.Synced && src.Error != "" {
		c.Cause += phrasef("; based on data that is %ds out of date: %s", int(src.StaleSeconds), quoted(src.Error))
		c.add(aboutSource, "stale since %s: %s", age(src.Since), quoted(src.Error))
	}
	c.addTargetFailures()
	c.Cluster = resources.ClusterLabel(c.Cluster)
	c.Decisions = c.recentDecisions(func(d *journal.Entry) bool {
		return c.From != "" && d.Client == c.From || c.name.Service != "" && d.Service == c.name.Service || slices.Contains(c.workloads, d.Workload) && d.Owner != (nodecache.OwnerKey{})
	})
}

// conclude adds the verdict, the predicted code, the advice and the decisions. It must run once, after redaction.
func (c *Call) conclude() {
	code := plain(cmp.Or(c.Code, "unknown to this agent"))
	c.Verdict = phrasef("calling %s: %s: %s", plain(c.Path), code, c.Cause)
	if c.From != "" {
		c.Verdict = qualified(c.From) + " " + c.Verdict
	}
	if c.Code == codeOK && c.Failing != "" {
		code += " according to the configuration, but failures were found"
	}
	c.add(aboutCode, "%s", joinReason(code, c.Message))
	if steps := c.stepsForWarnings(); steps != "" && c.Do.isOptional && c.Do.phrase != "" { // empty if redacted
		c.Do = c.Do.withSteps(steps)
	}
	c.addAdvice(c.Do)
	c.addDecisions(c.Decisions)
}

// redirectedCluster returns the call's cluster if it is redirected via number and no route applies. isShared reports
// whether the cluster receives calls to any gRPC service, so that the pods reject unknown services themselves.
func (c *call) redirectedCluster(number netip.Addr) (name string, isShared bool) {
	if c.isHTTP {
		return resources.RedirectedCluster(number, ""), false
	}
	if name, ok := c.Compiler.SharedCluster(number); ok {
		return name, true
	}
	return resources.RedirectedCluster(number, c.name.Service), false
}

// ackTime is how long a sidecar on a busy node may take to acknowledge a resource.
const ackTime = 2 * time.Second

// isBackendInFlight reports whether a route's backend is queued for a sidecar that requests its clusters on demand, or
// has just been sent. Its calls wait for the backend, and do not fail.
func (c *call) isBackendInFlight(id xds.ID, h *ads.Holding) bool {
	isOverdue := !h.Since.IsZero() && time.Since(h.Since) >= ackTime
	isInFlight := (h.State == ads.Sent || h.State == ads.Waiting) && !isOverdue
	return isInFlight && c.mode.OnDemand() && resources.IsRouteBackend(id.Name)
}
