//go:build linux

package explain

import (
	"cmp"
	"context"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/fingerpost/fingerpost/agent/internal/calls/workloads"
	"github.com/fingerpost/fingerpost/bpf/observe"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/dataplane/grpclibrary"
	"github.com/fingerpost/fingerpost/internal/diagnosis"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes"
)

const (
	// maxCheckedTargets is the number of distinct targets that are checked for the proxyless clients of one namespace.
	maxCheckedTargets = 256
	// maxCheckedMethods is the number of methods that are matched against a Service's routes.
	maxCheckedMethods = 256
	// anyMethod stands for a method that no rule names.
	anyMethod = "/unknown.Service/Unknown"
)

// ProxylessTarget is a name that a connected proxyless client has dialed.
type ProxylessTarget struct {
	Client diagnosis.Subject
	Pod    *nodecache.Pod // nil if unknown
	Name   string         // without xds:///
	TargetState
}

// TargetState is what a target's calls can reach.
type TargetState struct {
	Service string // NAMESPACE/NAME; empty unless the name resolves to a Service
	// IsSuspect is set if no call seems to reach a server. [Explainer.TargetCause] decides.
	IsSuspect bool
	// MayMatchOtherRule is set if calls can still work, with a header or a method that the agent does not know.
	MayMatchOtherRule bool
	// IsResolved is set if the name is a callable port of that Service.
	IsResolved bool
	// HasNoPods is set if the Service has no pods, ready or not.
	HasNoPods bool

	path string // of a call that stands for all
}

// ProxylessTargets returns the targets of the proxyless clients. It does not query the API server.
func (e *Explainer) ProxylessTargets() (all []ProxylessTarget) {
	inventories, _ := e.Server.Inventories(grpclibrary.IsProxyless, math.MaxInt)
	if len(inventories) == 0 || !e.KnowsAllNames() || e.NotReady() != "" {
		return nil
	}
	var rows []Proxy
	for _, client := range e.Server.Clients() {
		rows = append(rows, Proxy{Client: client})
	}
	subjects := map[*corev3.Node]diagnosis.Subject{}
	for i, subject := range subjectsOf(rows) {
		subjects[rows[i].Node] = subject
	}
	checker := e.newTargetChecker(context.Background())
	checker.reader = nil
	states := map[string]map[string]TargetState{} // by namespace and name
	for _, inventory := range inventories {
		t := ProxylessTarget{Client: subjects[inventory.Node]}
		namespace := t.Client.Namespace
		if namespace == "" {
			continue
		}
		if r := e.Store.Pod(namespace, t.Client.Pod); r != nil {
			t.Pod = &r.Pod
			t.Client = workloads.SubjectOf(t.Pod)
		}
		if states[namespace] == nil {
			states[namespace] = map[string]TargetState{}
		}
		for _, item := range inventory.Items {
			isOfServer := strings.Contains(item.Name, "?") // see gRFC A36
			if item.Type != xds.Listener || isOfServer || !resources.IsProxylessName(item.Type, item.Name) {
				continue
			}
			state, isChecked := states[namespace][item.Name]
			if !isChecked && len(states[namespace]) < maxCheckedTargets {
				state = checker.check(t.Client.String(), item.Name)
				states[namespace][item.Name] = state
			}
			t.Name = item.Name
			t.TargetState = state
			all = append(all, t)
		}
	}
	return all
}

// targetChecker judges targets for one request.
type targetChecker struct {
	*query
	open func() []observe.Connection
}

func (e *Explainer) newTargetChecker(ctx context.Context) targetChecker {
	return targetChecker{e.newQuery(ctx), sync.OnceValue(func() []observe.Connection {
		open, _ := e.Paths.Observer().Open()
		return open
	})}
}

func (k targetChecker) newProxylessCall(from, name string) *call {
	c := k.newCall(from, name)
	c.proxyless = true
	return c
}

// grpcService returns the gRPC service that a target names instead of a Service. It is nil if none is served.
func (c *call) grpcService(to *resources.Resolution) (served *resources.ServiceDetails, isGRPCName bool) {
	if !clustername.IsServiceName(c.Authority) || to.Service != (nodecache.Name{}) {
		return nil, false
	}
	details, isServed := c.Compiler.DescribeService(c.namespace, c.Authority)
	if !isServed {
		details, isServed = c.Compiler.DescribeExportedService(c.namespace, c.Authority)
	}
	if isServed {
		return &details, true
	}
	return nil, c.Authority != strings.ToLower(c.Authority)
}

// resolveTarget resolves the authority for any method.
func (c *call) resolveTarget() resources.Resolution {
	to := c.resolve(c.namespace, c.Authority, "")
	to.Members = forAnyProtocol(to.Members)
	return to
}

func (k targetChecker) check(from, name string) TargetState {
	c := k.newProxylessCall(from, name)
	to := c.resolveTarget()
	mayWork := func(ep resources.EndpointView) bool { return k.mayWork(c, &ep) }
	if served, isGRPCName := c.grpcService(&to); isGRPCName {
		return TargetState{IsSuspect: served == nil || !slices.ContainsFunc(served.Endpoints, mayWork)}
	}
	state := TargetState{Service: serviceName(to.Service), IsResolved: to.Reason == "" && to.Pod == ""}
	state.HasNoPods = state.IsResolved && len(to.Members) == 0
	if slices.ContainsFunc(c.Compiler.KeptByChannels(c.namespace, name), mayWork) {
		return state
	}
	if _, isRouted := c.choose(anyMethod); !isRouted {
		state.IsSuspect = !state.IsResolved || !k.anyMayWork(c, to.Members)
		return state
	}
	known := c.methodsAt(to.Members)
	for _, path := range append(known, anyMethod) {
		choice, _ := c.choose(path)
		if k.routeMayWork(c, &choice) {
			return state
		}
		if state.path == "" && (choice.Route != nil || path != anyMethod) {
			state.path = path
		}
	}
	state.path = cmp.Or(state.path, anyMethod)
	state.IsSuspect = true
	state.MayMatchOtherRule = c.hasUncheckedRule(to.Service, len(known) > 0 && len(known) < maxCheckedMethods)
	return state
}

func (c *call) choose(path string) (routes.Choice, bool) {
	form := map[string][]string{"path": {path}}
	return c.Compiler.Choose(c.namespace, c.Authority, c.newRouteCall(form, true), true)
}

// methodsAt returns the paths of the methods that discovery has found at the first endpoint that has any.
func (c *call) methodsAt(members []resources.TargetEndpointView) (paths []string) {
	for i := 0; i < len(members) && len(paths) == 0; i++ {
		r := c.Store.WithUID(members[i].UID)
		if r == nil {
			continue
		}
		info, _ := c.portInfo(r, members[i].Port)
		for _, service := range info.Services {
			if nodecache.IsInfrastructure(service.Name) {
				continue
			}
			for _, method := range service.Methods {
				paths = append(paths, "/"+service.Name+"/"+method)
			}
		}
	}
	return paths[:min(len(paths), maxCheckedMethods)]
}

// hasUncheckedRule reports whether a client can match a rule that none of the checked calls has: by a header, or by a
// method that the agent does not know.
func (c *call) hasUncheckedRule(service nodecache.Name, knowsMethods bool) bool {
	for _, route := range c.Directory.RoutesOf(service) {
		for i := range route.Rules {
			rule := &route.Rules[i]
			isOtherService := func(b nodecache.RouteBackend) bool { return b.Service != service && c.Directory.HasService(b.Service) }
			knowsRuleMethods := knowsMethods && !slices.ContainsFunc(rule.Backends, isOtherService)
			for _, m := range rule.Matches {
				namesMethod := m.Service != "" || m.Method != "" || len(m.Path) > 1
				if len(m.Headers) > 0 || namesMethod && !knowsRuleMethods {
					return true
				}
			}
		}
	}
	return false
}

func (k targetChecker) routeMayWork(c *call, choice *routes.Choice) bool {
	if choice.Route == nil || choice.Flaw != "" {
		return false
	}
	if _, fails := resources.UnsupportedByGRPC(&choice.Route.Rules[choice.Rule]); fails {
		return false
	}
	return slices.ContainsFunc(choice.Shares, func(s routes.Share) bool {
		return s.Cluster != "" && k.anyMayWork(c, forAnyProtocol(c.Compiler.ShareEndpoints(c.Directory, &s)))
	})
}

func (k targetChecker) anyMayWork(c *call, members []resources.TargetEndpointView) bool {
	return slices.ContainsFunc(members, func(m resources.TargetEndpointView) bool {
		return m.Absent == "" && k.mayWork(c, &m.EndpointView)
	})
}

// mayWork reports whether nothing suggests that connections to an endpoint fail. An unanswered attempt takes 20 seconds
// to fail, so it is suspect before that.
func (k targetChecker) mayWork(c *call, ep *resources.EndpointView) bool {
	to, _ := netip.ParseAddrPort(ep.Address)
	seen := c.latestConnection(to)
	isConnecting := seen.Connects > seen.OK+seen.Failed()
	isUnanswered := isConnecting || seen.Connects > 0 && seen.OK == 0
	isSuspect := isUnanswered || c.findFault(ep).cause != "" || k.explainProtocol(c, ep).cause != ""
	// A NetworkPolicy can block discovery, and allow the client.
	return !isSuspect || !isConnecting && seen.OK > 0 && k.hasConnection(c, to)
}

// hasConnection reports whether the caller has an open or pending connection to an address.
func (k targetChecker) hasConnection(c *call, to netip.AddrPort) bool {
	return slices.ContainsFunc(k.open(), func(open observe.Connection) bool {
		from := open.Local.Addr()
		return open.Remote == to && (c.caller == nil || from == c.caller.Addr || slices.Contains(c.caller.More, from))
	})
}

// explainProtocol returns a problem if an endpoint does not speak the client's protocol. A client may use TLS, which
// shows in a connection that lasts.
func (k targetChecker) explainProtocol(c *call, ep *resources.EndpointView) problem {
	p := c.explainProtocolAt(ep)
	if p.cause == "" {
		return p
	}
	to, _ := netip.ParseAddrPort(ep.Address)
	if info, _ := c.portInfo(c.podOfEndpoint(ep), to.Port()); info.State != nodecache.PortTLS {
		return p
	}
	const minAttempts = 4 // more than those of discovery
	if c.latestConnection(to).Connects < minAttempts || k.hasConnection(c, to) {
		return problem{}
	}
	return p
}

// TargetCause returns why no call to a suspect target reaches a server.
func (e *Explainer) TargetCause(ctx context.Context, t *ProxylessTarget) Cause {
	k := e.newTargetChecker(ctx)
	c := k.newProxylessCall(t.Client.String(), t.Name)
	to := c.resolveTarget()
	served, isGRPCName := c.grpcService(&to)
	switch {
	case served != nil:
		c.set(c.reach(c.addProvider(served)))
	case isGRPCName:
		c.Authority = ownAddress
		c.Path = "/" + t.Name + "/Unknown"
		c.name = c.routeByName(c.Authority)
		c.explainByName(c.Authority)
	case t.path != "":
		choice, isRouted := c.choose(t.path)
		if !isRouted {
			return Cause{}
		}
		c.explainRoutes(&choice, xds.ID{Type: xds.Listener, Name: t.Name})
	case to.Reason != "":
		p, _ := c.explainUnresolved(&to)
		c.fail(p)
	case to.Pod != "":
		c.fail(problem{"proxyless gRPC clients cannot call individual pods", do("dial the Service")})
	default:
		c.setService(&to)
		c.set(c.reach(c.addTarget(resolutionName(&to), to.Service, "", to.Members)))
	}
	if c.Code != codeOK {
		return c.newCause(problem{c.Cause, c.Do})
	}
	if len(c.Endpoints) > 0 {
		return c.newCause(k.explainProtocol(c, &c.Endpoints[0]))
	}
	return Cause{}
}

// TimeoutCause returns the route whose timeout equals the duration of a namespace's calls to a Service.
func (e *Explainer) TimeoutCause(namespace, service string, duration time.Duration) Cause {
	isBackend := func(b nodecache.RouteBackend) bool { return b.Service.String() == service }
	for _, route := range e.Directory.Routes() {
		if route.Namespace != namespace && !strings.HasPrefix(service, route.Namespace+"/") {
			continue
		}
		for i := range route.Rules {
			rule := &route.Rules[i]
			// The duration is only an estimate.
			isReached := rule.Timeout > 0 && duration > rule.Timeout/2 && duration < 2*rule.Timeout
			if !isReached || !slices.ContainsFunc(rule.Backends, isBackend) {
				continue
			}
			c := (&query{Explainer: e}).newCall(namespace+"/", "")
			return c.newCause(problem{
				phrasef("they last about as long as the timeout of %s in rule %d of %s %s",
					rule.Timeout, i, route.Kind, route.Key()),
				do("raise the route's timeouts.request, or find out why the server is slow"),
			})
		}
	}
	return Cause{}
}
