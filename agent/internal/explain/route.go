//go:build linux

package explain

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/resources"
	"github.com/fingerpost/fingerpost/xds/routes"
)

// explainRoutes predicts the result of a call to a Service with Gateway API routes. table is the xDS resource that
// carries the routes.
func (c *call) explainRoutes(choice *routes.Choice, table xds.ID) {
	at := phrasef("virtual host %q", qualified(choice.VirtualHost))
	if c.proxyless {
		at, choice.Text = phrasef("listener %q", relayed(table.Name)), "" // no sidecar, so no local reply
	}
	c.isHTTP = c.isHTTP || c.name.Service == "" && choice.Kind == nodecache.HTTPRoute
	port := phrasef("port %d of Service %s", choice.Port, choice.Service)
	if c.redirectNumber.IsValid() {
		c.add(aboutService, "the dialed address is %s, which has routes", port)
	} else {
		c.add(aboutService, "authority %s is %s, which has routes", relayed(c.Authority), port)
	}
	if missing := c.findMissing(table); missing.cause != "" {
		c.fail(missing)
		return
	}
	for _, r := range choice.Conflicted {
		c.add(aboutRoute, "HTTPRoute %s is ignored because a GRPCRoute is attached to the same port", r.Key()).as(warning)
	}
	c.addRefusedRoutes(c.Directory, choice.Service, choice.Service.Namespace, c.namespace)
	for _, r := range c.Directory.RoutesOf(choice.Service) {
		for _, text := range describeRefusals(r) {
			c.add(aboutRefused, "%s", text)
		}
		if r.Namespace == c.namespace || r.Namespace == choice.Service.Namespace { // not the routes of other consumers
			c.addIgnoredOfRoute(r)
		}
	}
	c.addRouteSettings(choice)
	if choice.Route == nil {
		routes := each(c.routesFor(choice), func(r *nodecache.Route) phrase { return phrasef("%s %s", r.Kind, r.Key()) })
		c.add(aboutRule, "no rule in %s matches the call", at)
		c.setLocalReply(choice, problem{
			phrasef("%s has routes, but no rule matches the call", port),
			do("add a matching rule to %s", cmp.Or(abbreviate(routes, 3), phrasef("a %s", choice.Kind))),
		})
		return
	}
	c.Route = phrasef("%s %s", choice.Route.Kind, choice.Route.Key())
	rule := describeRule(choice.Route, choice.Rule)
	c.rule = rule
	c.add(aboutRule, "%s, match %d (%s), in %s", rule, choice.Match, describeMatch(&choice.Route.Rules[choice.Rule].Matches[choice.Match]), at).
		as(info).shorten(rule)
	if of := choice.Service.Namespace; choice.Route.Namespace == of {
		c.add(aboutPrecedence, "producer route in the Service's namespace; %s has no consumer route for this Service",
			namespaceName(c.namespace))
	} else {
		c.add(aboutPrecedence, "consumer route in the caller's namespace %s, which overrides all producer routes in %s",
			namespaceName(c.namespace), namespaceName(of))
	}
	switch {
	case choice.Flaw != "":
	case c.proxyless:
		if gaps, fails := resources.UnsupportedByGRPC(&choice.Route.Rules[choice.Rule]); fails {
			c.fail(problem{
				phrasef("%s requires %s, which proxyless gRPC does not support", rule, plain(strings.Join(gaps, " and "))),
				do("inject a sidecar, or route the client's calls with another rule"),
			})
			return
		} else if len(gaps) > 0 {
			c.add(aboutLeftOut, "%s: not supported by proxyless gRPC", list(gaps))
		}
	default:
		c.addTranscoding(choice)
	}
	switch {
	case choice.Flaw != "":
		c.setLocalReply(choice, problem{
			phrasef("%s cannot be applied, so all matching calls fail: %s", rule, relayed(choice.Flaw)),
			do("correct the rule"),
		})
	case choice.Status/100 == 3:
		c.setLocalReply(choice, problem{rule + " responds with a redirect", doNothing})
	case len(choice.Shares) == 0:
		c.setLocalReply(choice, problem{rule + " has no backend with a nonzero weight", do("add a backend to the rule")})
	default:
		results := make([]result, len(choice.Shares))
		for i := range choice.Shares {
			results[i] = c.explainShare(choice, &choice.Shares[i])
		}
		c.combineShares(rule, results)
		if !c.proxyless {
			c.addMirrors(&choice.Route.Rules[choice.Rule])
		}
	}
}

// addMirrors adds the backends that the call is mirrored to.
func (c *call) addMirrors(rule *nodecache.RouteRule) {
	for _, b := range rule.Mirrors {
		if v := c.Directory.Service(b.Service); b.Refused == "" && v != nil && endpoints.Callable(v.KubeService, b.Port) {
			c.add(aboutMirror, "%.4g%% of calls are mirrored to %s", float64(b.Weight)/10_000, describeBackend(b))
		} else {
			c.add(aboutMirror, "no calls are mirrored: %s", c.explainBackend(b).cause).as(warning)
		}
	}
}

// setLocalReply sets the result to a local reply from the sidecar.
func (c *call) setLocalReply(choice *routes.Choice, p problem) {
	c.set(result{c.codeOf(choice.Status), relayed(choice.Text), p})
}

// addTranscoding adds whether the call is transcoded from JSON.
func (c *call) addTranscoding(choice *routes.Choice) {
	switch {
	case choice.Transcoded != "":
		c.add(aboutTranscoded, "to %s, using the backend's descriptors; a query parameter that is not a field of the request message fails with 400",
			plain(choice.Transcoded))
		if service, method, ok := strings.Cut(choice.Transcoded, "/"); ok {
			c.name.Service, c.name.Method, c.transcoded = service, method, choice.Transcoded
		}
	case len(choice.Transcodes) > 0:
		c.add(aboutTranscoded, "no: this rule transcodes JSON calls for %s, but this call matches none of their methods",
			list(choice.Transcodes))
	case choice.NotTranscoded != "":
		c.add(aboutTranscoded, "no: the descriptors are not used: %s", relayed(choice.NotTranscoded)).as(warning)
	}
}

// explainShare predicts the result of the calls that go to one backend of a rule.
func (c *call) explainShare(choice *routes.Choice, s *routes.Share) (r result) {
	b := s.Backend
	share := taggedShare{Share: Share{Port: b.Port, Weight: s.Weight, Cluster: s.Cluster}}
	if b.Service != (nodecache.Name{}) {
		share.Service = b.Service.String()
	}
	defer func() {
		if share.Code = r.code; r.code != codeOK {
			share.Why, share.why = r.cause.String(), r.cause
		}
		c.Shares = append(c.Shares, share)
	}()
	backend := describeBackend(b)
	if s.Cluster == "" {
		p := c.explainBackend(b)
		c.add(aboutBackend, "weight %d, %s: %s", s.Weight, backend, p.cause).as(warning)
		c.faults = append(c.faults, fault{result: result{problem: p}})
		message := choice.Text
		if !c.isHTTP && !c.proxyless {
			message = cmp.Or(message, s.Message)
		}
		return result{c.codeOf(cmp.Or(choice.Status, choice.Missing)), relayed(message), p}
	}
	c.add(aboutBackend, "weight %d, %s: cluster %s", s.Weight, backend, clusterName(s.Cluster)).
		shorten(phrasef("weight %d, %s", s.Weight, backend))
	c.service = b.Service
	c.backends = append(c.backends, b.Service.String())
	to := c.addTarget(backend, b.Service, s.Target.GRPC, c.Compiler.ShareEndpoints(c.Directory, s))
	if missing := c.findMissing(xds.ID{Type: xds.Cluster, Name: s.Cluster}, xds.ID{Type: xds.Endpoint, Name: s.Cluster}); missing.cause != "" {
		return result{c.codeOf(choice.Missing), "", missing}
	}
	if r = c.reach(to); r.code == codeUnavailable {
		r.code = c.codeOf(503)
	}
	return r
}

// explainBackend returns why a backend reference is invalid.
func (c *call) explainBackend(b nodecache.RouteBackend) problem {
	service := c.Directory.Service(b.Service)
	switch {
	case b.Detail != "":
		return problem{
			phrasef("the filters of %s cannot be applied: %s", describeBackend(b), relayed(b.Detail)),
			do("correct the backend's filters"),
		}
	case b.Refused != "":
		return problem{
			phrasef("%s is not allowed: %s", describeBackend(b), plain(b.Refused)),
			do("correct the backend reference, or add a ReferenceGrant"),
		}
	case service == nil:
		return problem{phrasef("Service %s not found", b.Service), do("correct the backend reference")}
	case service.External != "":
		return problem{
			phrasef("Service %s is an ExternalName for %s", b.Service, relayed(service.External)),
			do("reference a Service that has pods"),
		}
	}
	return problem{phrasef("Service %s has no port %d", b.Service, b.Port), do("correct the port in the backend reference")}
}

// combineShares derives the call's result from the results of all shares. Shares that reach a pod take precedence;
// among equals, the highest weight wins.
func (c *call) combineShares(rule phrase, results []result) {
	var sum, failingSum float64
	best, failing := 0, -1
	for i, s := range c.Shares {
		sum += float64(s.Weight)
		isOK, bestIsOK := s.Code == codeOK, c.Shares[best].Code == codeOK
		if isOK && !bestIsOK || isOK == bestIsOK && s.Weight > c.Shares[best].Weight {
			best = i
		}
		if !isOK {
			failing = i
			failingSum += float64(s.Weight)
		}
	}
	r := results[best]
	if len(results) > 1 {
		var parts []phrase
		for i, s := range c.Shares {
			parts = append(parts, phrasef("%.4g%% of calls get %s: %s",
				100*float64(s.Weight)/sum, plain(s.Code), results[i].cause))
		}
		r.cause = abbreviate(parts, 3)
	}
	if r.code == codeOK && failing >= 0 {
		r.advice = results[failing].advice
		c.partialFailure = partialFailure{
			summary: fmt.Sprintf("%.4g%% of calls are routed to a failing backend", 100*failingSum/sum),
			share:   failingSum / sum,
		}
	}
	r.cause = phrasef("matched %s: %s", rule, r.cause)
	c.Cluster = c.Shares[best].Cluster
	c.set(r)
}

// codeOf returns the status that the caller sees when Envoy sends a local reply with an HTTP status. For gRPC calls,
// Envoy follows the gRPC project's "HTTP to gRPC status code mapping". A proxyless client returns UNAVAILABLE for every
// call that it cannot route.
func (c *call) codeOf(status int) string {
	switch {
	case c.proxyless:
		return codeUnavailable
	case c.isHTTP:
		return strconv.Itoa(status)
	}
	switch status {
	case 404:
		return codeUnimplemented
	case 429, 502, 503, 504:
		return codeUnavailable
	}
	return "UNKNOWN"
}

// correctForHTTP adjusts the result for a non-gRPC call that matches no route.
func (c *call) correctForHTTP() {
	switch {
	case c.Code == codeOK, c.Code == httpForbidden:
	case len(c.Endpoints) > 0 && c.Code == codeUnimplemented:
		c.set(result{codeOK, "", problem{
			phrasef("routed to %s, like a gRPC call", plural(len(c.Endpoints), "endpoint")),
			doNothing,
		}})
	case c.Message == noHealthyUpstream, c.Message == "":
		c.Code = "503"
	default: // the message is from unknown.sock, which serves only gRPC
		c.Code, c.Message = "415", ""
		if c.name.Cluster == "" {
			c.Do = do("set the Host header to the name of a Service")
		}
	}
}

// describeRefusals returns a line for each rule or backend of a route that is rejected or unsupported.
func describeRefusals(r *nodecache.Route) (lines []phrase) {
	unsupported := routes.UnsupportedRules(r)
	for i := range r.Rules {
		rule := &r.Rules[i]
		name := describeRule(r, i)
		if rule.Refused != "" {
			lines = append(lines, phrasef("%s fails its calls: %s: %s", name, plain(rule.Refused), relayed(rule.Detail)))
			continue
		}
		if unsupported[i] != nil {
			lines = append(lines, phrasef("%s cannot be applied: %v", name, relayed(unsupported[i].Error())))
		}
		for _, part := range rule.Ignored {
			lines = append(lines, phrasef("%s is served without an unsupported part: %s", name, relayed(part)))
		}
		for _, b := range rule.Backends {
			if b.Detail != "" {
				lines = append(lines, phrasef("%s fails its calls to %s: %s", name, describeBackend(b), relayed(b.Detail)))
			} else if b.Refused != "" {
				lines = append(lines, phrasef("%s is not allowed to route to %s: %s",
					name, describeBackend(b), plain(b.Refused)))
			}
		}
		for _, b := range rule.Mirrors {
			if b.Refused != "" {
				lines = append(lines, phrasef("%s is not allowed to mirror to %s: %s",
					name, describeBackend(b), plain(b.Refused)))
			}
		}
	}
	return lines
}

func describeBackend(b nodecache.RouteBackend) phrase {
	if b.Service == (nodecache.Name{}) {
		return "a backend that is not a Service"
	}
	return phrasef("port %d of Service %s", b.Port, b.Service)
}

// describeMatch returns the conditions of a match in one line.
func describeMatch(m *nodecache.RouteMatch) phrase {
	var parts []phrase
	verbs := map[nodecache.MatchType]phrase{nodecache.MatchExact: "is", nodecache.MatchPrefix: "starts with", nodecache.MatchRegex: "matches"}
	add := func(what, value string, t nodecache.MatchType) {
		if value != "" {
			parts = append(parts, phrasef("%s %s %s", plain(what), verbs[t], relayed(value)))
		}
	}
	add("path", m.Path, m.PathType)
	add("HTTP method", m.Verb, nodecache.MatchExact)
	add("service", m.Service, m.MethodType)
	add("method", m.Method, m.MethodType)
	for _, h := range m.Headers {
		add("header "+h.Name, strconv.Quote(h.Value), h.Type)
	}
	for _, q := range m.Query {
		add("parameter "+q.Name, strconv.Quote(q.Value), q.Type)
	}
	return cmp.Or(join(parts, ", "), "all calls")
}
