//go:build linux

package explain

import (
	"slices"
	"strings"
	"time"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/routes"
)

// setting is an annotation or a field of a route that can end a call whose prediction is OK.
type setting struct {
	problem
	// reasons are those of the calls that it can end. The empty reason is an error that the server returned.
	reasons []callstats.ReasonCode
	// isProven is set if nothing else ends calls with these reasons.
	isProven bool
}

// addLimit records a setting that is the only cause of a reason.
func (c *call) addLimit(reason callstats.ReasonCode, cause phrase, fix advice) {
	c.settings = append(c.settings, setting{problem{cause, fix}, []callstats.ReasonCode{reason}, true})
}

// addSuspect records a setting that is one of the possible causes of some reasons.
func (c *call) addSuspect(cause phrase, fix advice, reasons ...callstats.ReasonCode) {
	c.settings = append(c.settings, setting{problem{cause, fix}, reasons, false})
}

// defaultKeepalive is the shortest interval between pings that gRPC servers accept by default.
const defaultKeepalive = 5 * time.Minute

// addPolicySettings records the annotations of a target's traffic policy, which may be nil.
func (c *call) addPolicySettings(to *target, p *nodecache.Policy) {
	if p == nil || len(to.endpoints) == 0 {
		return
	}
	object := "Service " + qualified(to.service) // its endpoints have no pods
	if pod := c.podOfEndpoint(&to.endpoints[0]); pod != nil {
		object = phrasef("%s", format.Manager(pod.Common))
	}
	has := func(name phrase, value any) phrase {
		return phrasef(`%s has the annotation %s: "%v"`, object, name, value)
	}
	const closed, failed = callstats.ReasonServerClosed, callstats.ReasonConnectionFailed
	if p.MaxRequests > 0 {
		c.addLimit(callstats.ReasonCircuitBreaker,
			has(annotations.MaxRequests, p.MaxRequests)+", which limits each client's concurrent calls and streams",
			do("raise or remove %s", plain(annotations.MaxRequests)))
	} else if p.RetryBudget > 0 {
		c.addSuspect(has(annotations.RetryBudget, phrasef("%d%%", p.RetryBudget)),
			do("raise %s", plain(annotations.RetryBudget)), callstats.ReasonCircuitBreaker)
	}
	if p.LoadShedding {
		c.addLimit(callstats.ReasonShed,
			has(annotations.LoadShedding, plain("true"))+", and calls miss their deadlines at nearly all pods",
			do("add replicas, reduce the load, or raise the callers' deadlines if they are too short"))
	}
	if p.ConnectTimeout > 0 {
		c.addSuspect(has(annotations.ConnectTimeout, p.ConnectTimeout),
			do("raise %s", plain(annotations.ConnectTimeout)), failed)
	}
	if p.Keepalive > 0 && p.Keepalive < defaultKeepalive {
		c.addSuspect(has(annotations.Keepalive, p.Keepalive),
			do("raise %s unless the server allows pings at that rate", plain(annotations.Keepalive)),
			closed, callstats.ReasonServerReset)
	}
	if p.HTTPIdleTimeout > 0 && c.isHTTP {
		c.addSuspect(has(annotations.HTTPIdleTimeout, p.HTTPIdleTimeout),
			do("set %s below the server's own idle timeout", plain(annotations.HTTPIdleTimeout)), closed)
	}
	if p.NoRetries {
		c.addSuspect(has(annotations.NumRetries, 0),
			do("remove %s, so that sidecars try another pod", plain(annotations.NumRetries)),
			failed, callstats.ReasonConnectionRefused)
	}
}

// addRateLimitSetting records the entry of a pod's rate limits that applies to the call.
func (c *call) addRateLimitSetting(r *kube.Record, entry phrase) {
	c.addLimit(callstats.ReasonRateLimited,
		phrasef("the annotation %s of %s allows %s", plain(annotations.RateLimits), format.Manager(r.Common), entry),
		do("raise the limit in %s, add replicas, or reduce the caller's rate", plain(annotations.RateLimits)))
}

// addRouteSettings records the timeouts and filters of the matching rule. Recorded calls have no headers, so it then
// adds the timeouts of the rules that match on headers.
func (c *call) addRouteSettings(choice *routes.Choice) {
	if choice.Route != nil {
		rule := &choice.Route.Rules[choice.Rule]
		name := describeRule(choice.Route, choice.Rule)
		c.addTimeouts(name, rule)
		c.addFilters(name, rule.Filters)
		for _, b := range rule.Backends {
			c.addFilters("a backend in "+name, b.Filters)
		}
	}
	hasHeaders := func(m nodecache.RouteMatch) bool { return len(m.Headers)+len(m.Query) > 0 }
	for _, r := range c.routesFor(choice) {
		for i := range r.Rules {
			if slices.ContainsFunc(r.Rules[i].Matches, hasHeaders) {
				c.addTimeouts(describeRule(r, i), &r.Rules[i])
			}
		}
	}
}

// routesFor returns the Service's routes of the kind in effect, except those of other consumers.
func (c *call) routesFor(choice *routes.Choice) (routes []*nodecache.Route) {
	for _, r := range c.Directory.RoutesOf(choice.Service) {
		if r.Kind == choice.Kind && (r.Namespace == c.namespace || r.Namespace == choice.Service.Namespace) {
			routes = append(routes, r)
		}
	}
	return routes
}

func describeRule(r *nodecache.Route, index int) phrase {
	return phrasef("rule %d of %s %s", index, r.Kind, r.Key())
}

func (c *call) addTimeouts(name phrase, rule *nodecache.RouteRule) {
	var fields []phrase
	if rule.Timeout > 0 {
		fields = append(fields, phrasef("timeouts.request: %s", rule.Timeout))
	}
	if rule.BackendTimeout > 0 {
		fields = append(fields, phrasef("timeouts.backendRequest: %s", rule.BackendTimeout))
	}
	if len(fields) > 0 {
		c.addLimit(callstats.ReasonRouteTimeout, name+" has "+join(fields, " and "),
			do("raise or remove the timeout in %s, or find out why the server is slow", name))
	}
}

// addFilters records the filters that change what the server receives. It omits header values, which can be secrets.
func (c *call) addFilters(name phrase, filters []nodecache.RouteFilter) {
	for _, f := range filters {
		var change phrase
		switch f.Type {
		case nodecache.FilterRewrite:
			change = "a URLRewrite filter to " + relayed(f.Hostname+f.ReplacePath)
		case nodecache.FilterRequestHeaders:
			headers := slices.Clone(f.Remove)
			for _, h := range slices.Concat(f.Set, f.Add) {
				headers = append(headers, h.Name)
			}
			change = "a RequestHeaderModifier filter for " + plain(strings.Join(headers, ", "))
		default:
			continue
		}
		c.addSuspect(name+" has "+change, do("correct the route's filter"), "")
	}
}
