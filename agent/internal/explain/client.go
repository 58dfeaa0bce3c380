//go:build linux

package explain

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/callstats"
	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/internal/text/format"
	"github.com/fingerpost/fingerpost/internal/text/shell"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// findClients finds the calling pod's connected clients and the cluster mode of the newest one.
func (c *call) findClients() {
	for _, client := range c.Server.Clients() {
		if podOf(&client) == c.From {
			c.clients = append(c.clients, client)
		}
	}
	// If any client is authenticated, ignore those that only claim to be the pod.
	if authenticated := func(c ads.Client) bool { return c.Identity.Pod != "" }; slices.ContainsFunc(c.clients, authenticated) {
		c.clients = slices.DeleteFunc(c.clients, func(c ads.Client) bool { return !authenticated(c) })
	}
	if len(c.clients) == 0 {
		return
	}
	latest := &c.clients[len(c.clients)-1]
	if node, err := resources.ParseClient(latest.Node); err == nil {
		node.OnDemand = node.OnDemand && latest.Delta
		c.mode = node.ClusterMode()
		if c.mode == resources.OnDemand && c.Server.Sees(c.From, xds.TableScope(c.namespace, resources.OnDemandLimited.String())) {
			c.mode = resources.OnDemandLimited
		}
	}
}

// addCaller adds the caller's identity and how it was established.
func (c *call) addCaller() {
	if c.From == "" {
		c.add(aboutCaller, "no pod specified with --from; resolving names in namespace %s", namespaceName(c.namespace))
		return
	}
	if len(c.clients) == 0 {
		c.add(aboutIdentity, "%s, as specified; no client with this ID is connected", qualified(c.From))
	} else if id := c.clients[0].Identity; id.Pod != "" {
		c.add(aboutIdentity, "%s",
			joinReason(phrasef("%s, authenticated by %s", qualified(id.Pod), plain(id.Method)), relayed(id.Reason)))
	} else {
		c.add(aboutIdentity, "%s, claimed by node.id (not authenticated: %s)", qualified(c.From), relayed(id.Reason))
	}
	if c.caller == nil {
		c.add(aboutCaller, "pod %s not found", qualified(c.From)).warnIf(len(c.clients) == 0).
			suggest("check the value of --from")
	} else {
		c.add(aboutCaller, "%s on node %q",
			joinReason(plain(c.caller.State.String()), plain(c.caller.Reason)), plain(c.caller.Node))
	}
	for _, client := range c.clients {
		protocol := phrase("state of the world")
		if client.Delta {
			protocol = "delta"
		}
		if isProxyless(&client) {
			c.proxyless = true
			protocol += ", proxyless gRPC"
		}
		c.add(aboutClient, "connected since %s, %s", age(client.Connected), protocol)
	}
}

// isOnOtherNode reports whether the calling pod runs on another node. Only that node's agent knows the pod's sidecar,
// so the advice is set to the command that queries it.
func (c *call) isOnOtherNode(form url.Values) bool {
	if len(c.clients) > 0 || c.caller == nil || c.caller.Node == "" || c.caller.Node == c.Node {
		return false
	}
	c.Cause = phrasef("the pod runs on node %q, but this agent runs on %q", plain(c.caller.Node), plain(c.Node))
	if r := c.agentOf(c.caller.Node); r != nil {
		c.Cause += phrasef("; its sidecar is served by the agent in pod %s", r)
		exec := commandf("kubectl -n %s exec %s --", namespaceName(r.Namespace), plain(r.Name))
		c.Do = do("%s %s", exec, relayed(commandLine(form)))
	} else {
		c.Do = do("run on the agent of node %s: %s", plain(c.caller.Node), relayed(commandLine(form)))
	}
	return true
}

// agentOf returns the agent pod on another node, which it finds by this agent's own workload. It returns nil if there
// is none or this agent's pod is unknown.
func (e *Explainer) agentOf(node string) *kube.Record {
	own := e.Store.Pod(e.AgentPod.Namespace, e.AgentPod.Name)
	if own == nil {
		return nil
	}
	for _, r := range e.Store.OnNode(node) {
		if r.Workload == own.Workload && r.State != nodecache.Absent {
			return r
		}
	}
	return nil
}

// commandLine returns the equivalent command.
func commandLine(form url.Values) string {
	command := "fingerpost explain call"
	for _, field := range []string{"from", "authority", "method", "header"} {
		flag := field
		if field == "method" {
			flag = "http-method"
		}
		for _, value := range form[field] {
			if value != "" {
				command += shell.Command(" --%s %s", flag, value)
			}
		}
	}
	return command + shell.Command(" %s", form.Get("path"))
}

// holding returns the state of a resource in the calling pod's newest client.
func (c *call) holding(id xds.ID) ads.Holding {
	if len(c.clients) == 0 {
		return ads.Holding{State: ads.Unasked}
	}
	return c.latestHolding(c.From, id)
}

// resourcesByName returns the resources that a client needs to call a gRPC service by service name.
func (c *call) resourcesByName(d *resources.ServiceDetails) []xds.ID {
	var needs []xds.ID
	if c.proxyless {
		needs = append(needs, xds.ID{Type: xds.Listener, Name: d.Name})
	}
	needs = append(needs, xds.ID{Type: xds.Cluster, Name: c.Cluster})
	if len(d.Endpoints) == 0 || !d.Endpoints[0].ByName() {
		needs = append(needs, xds.ID{Type: xds.Endpoint, Name: c.Cluster})
	}
	return needs
}

// findMissing adds the client's state for each needed resource. It returns the problem with the first missing resource,
// or the zero problem.
func (c *call) findMissing(needs ...xds.ID) (missing problem) {
	if len(c.clients) == 0 {
		return problem{}
	}
	for _, id := range needs {
		h := c.holding(id)
		noun := map[xds.Type]phrase{xds.Listener: "listener", xds.Cluster: "cluster", xds.Endpoint: "endpoints", xds.Route: "routes"}[id.Type]
		name := clusterName(id.Name)
		if id.Type == xds.Route { // capture/SERIES is not an object of a namespace
			name = plain(id.Name)
		}
		what := phrasef("%s of %s", noun, name)
		c.add(topic{label: id.Type.String()}, "%s: %s", what, describeHolding(&h)).as(detail) // the result has any problem
		var p problem
		switch {
		case h.State == ads.Acked:
		case c.mode.OnDemand() && id.Type != xds.Route && (h.State == ads.Missing || h.State == ads.Unasked):
			if id.Type == xds.Cluster && (c.mode == resources.OnDemand || resources.IsRouteBackend(id.Name)) {
				c.add(aboutOnDemand, "the first call requests the %s", what)
			} else if id.Type == xds.Cluster {
				p = problem{
					phrasef("the sidecar has reached its limit of requests for unknown names; the first call fails and triggers the agent to send the %s",
						what),
					do("retry the call"),
				}
			}
		case h.Earlier:
			c.previousVersion = phrasef("; using a previous version (%s: %s)", what, describeHolding(&h))
		case c.isBackendInFlight(id, &h):
		case h.State == ads.Unasked && c.proxyless: // it subscribes when it dials
		case h.State == ads.Rejected || h.State == ads.Suspect:
			p = problem{
				phrasef("the client rejected the %s: %s", what, quoted(h.Error)),
				do("fix the error that the client reports, or file a bug"),
			}
		default:
			p = problem{
				phrasef("the client has not received the %s yet: %s", what, describeHolding(&h)),
				do("wait; if this persists, check the client's log and fingerpost proxies"),
			}
		}
		if missing.cause == "" {
			missing = p
		}
	}
	if missing.cause != "" {
		c.previousVersion = ""
	}
	return missing
}

// describeHolding returns a client's state for a resource in one line.
func describeHolding(h *ads.Holding) phrase {
	var since phrase
	switch {
	case h.Since.IsZero():
	case h.Exact || h.State == ads.Rejected || h.State == ads.Suspect:
		since = " at " + age(h.Since)
	default:
		since = " no later than " + age(h.Since)
	}
	text := map[ads.HoldingState]phrase{
		ads.Unasked: "not requested", ads.Missing: "not available to this client",
		ads.Waiting: "queued", ads.Sent: "sent, not acknowledged," + since, ads.Acked: "acknowledged" + since,
		ads.Rejected: "rejected" + since + ": " + quoted(h.Error), ads.Suspect: "withheld because it was part of a response that was rejected" + since + ": " + quoted(h.Error),
	}[h.State]
	if h.Earlier {
		text += " (the client keeps using the last accepted version)"
	}
	return text
}

// correctForProxyless adjusts the result for a proxyless client. Its calls never reach unknown.sock; the gRPC library
// itself returns UNAVAILABLE if it cannot resolve a name.
func (c *call) correctForProxyless() {
	if c.Code != codeOK && (len(c.Endpoints) == 0 || c.Code != codeUnimplemented) {
		c.fail(problem{c.Cause, c.Do})
	}
}

// offerSidecar explains how to inject a sidecar into the calling pod, and what to check if it has one that is not
// connected.
func (c *call) offerSidecar() phrase {
	command := phrase("label its workload with fingerpost.dev/inject=envoy")
	if c.caller != nil {
		if target := format.RolloutTarget(format.Manager(c.caller.Common)); target != "" {
			command = commandf("kubectl -n %s label %s fingerpost.dev/inject=envoy",
				namespaceName(c.caller.Namespace), plain(target))
		}
	}
	return "to load-balance and observe its calls, inject a sidecar: " + command + "; if it already has one, check the sidecar's log, node.id and ADS socket mount"
}

// explainUnconnected sets the result for a calling pod without a connected client.
func (c *call) explainUnconnected() {
	then := phrasef("with a sidecar the result would be %s: %s", plain(c.Code), c.Cause)
	if c.caller == nil {
		c.fail(problem{
			phrasef("pod %s not found, and no client with this ID is connected; %s", qualified(c.From), then),
			do("specify an existing pod with --from; list them with %s",
				commandf("kubectl -n %s get pods", namespaceName(c.namespace))),
		})
	} else {
		c.fail(problem{"the pod has no sidecar connected to this agent; " + then, do("%s", c.offerSidecar())})
	}
}

// Proxies returns the connected clients.
func (e *Explainer) Proxies() []Proxy {
	requested, callers := e.Publisher.RequestedClusters(), e.Publisher.TLSCallers()
	rows := []Proxy{}
	for _, c := range e.Server.Clients() {
		connections, known := e.Redirection.Connections(c.Identity.Pod)
		calls := e.sidecarCalls(&c, requested[c.ID], connections)
		if known {
			calls.Connections = &connections
		}
		row := Proxy{Client: c, Calls: calls, TLS: string(callers[c.ID])}
		row.Outdated, row.Restart = e.describeOutdated(&c)
		row.Bypassing = e.bypassing(c.Identity.Pod)
		row.Fallbacks = e.Fallbacks(c.Identity.Pod)
		rows = append(rows, row)
	}
	return rows
}

// sidecarCalls determines whether a client handles its pod's calls. requested lists the on-demand clusters that the
// client requested, and connections counts the redirected connections.
func (e *Explainer) sidecarCalls(c *ads.Client, requested []string, connections uint64) SidecarCalls {
	switch {
	case connections > 0:
		return SidecarCalls{State: CallsRedirected, Reason: format.Plural(int(connections), "connection") + " redirected from its pod"}
	case isProxyless(c):
		return SidecarCalls{State: CallsDirect, Reason: "proxyless gRPC clients call pods directly"}
	}
	client, err := resources.ParseClient(c.Node)
	why := e.explainNotRedirected(c, &client).cause.String()
	dialed := countDialed(requested)
	redirected := len(requested) - dialed
	switch {
	case redirected > 0 && why == "": // with a reason, redirection has since stopped
		return SidecarCalls{State: CallsRedirected, Reason: "redirected calls requested " + format.Plural(redirected, "cluster")}
	case dialed > 0:
		return SidecarCalls{State: CallsDialed, Reason: "calls to the sidecar's own address requested " + format.Plural(dialed, "cluster")}
	case err == nil && client.OnDemand && c.Delta && len(c.Upstreams) == 0:
		return SidecarCalls{State: CallsNone, Reason: cmp.Or(why, "the pod has made no outbound connection to a ClusterIP that is known to serve plaintext gRPC")}
	}
	text := "the sidecar's clusters were preloaded, so the agent cannot tell whether they are used"
	if why != "" {
		text += "; connections are not redirected: " + why
	}
	return SidecarCalls{State: CallsUnknown, Reason: text}
}

// countDialed counts the clusters that were requested for calls to the sidecar's own address.
func countDialed(clusters []string) (n int) {
	for _, name := range clusters {
		if !clustername.Parse(name).Number.IsValid() {
			n++
		}
	}
	return n
}

// podOf returns a client's authenticated pod, or else the pod that it claims to be.
func podOf(c *ads.Client) string { return cmp.Or(c.Identity.Pod, c.ID) }

// isProxyless reports whether a client is a proxyless gRPC client.
func isProxyless(c *ads.Client) bool {
	client, err := resources.ParseClient(c.Node)
	return err == nil && client.Proxyless
}

// latestHolding returns the state of a resource on a client's newest stream.
func (e *Explainer) latestHolding(client string, id xds.ID) ads.Holding {
	if hs := e.Server.Holdings(client, id.Type, id.Name); len(hs) > 0 {
		return hs[len(hs)-1]
	}
	return ads.Holding{State: ads.Unasked}
}

// explainNotRedirected returns why none of a pod's connections are redirected to its sidecar, or the zero problem if
// redirection is active.
func (e *Explainer) explainNotRedirected(c *ads.Client, node *resources.Client) problem {
	namespace, name, _ := strings.Cut(podOf(c), "/")
	r := e.Store.Pod(namespace, name)
	switch {
	case r != nil && r.HostNetwork:
		return problem{
			"the pod uses the host network",
			do("call 127.0.0.1:15001 with this authority, or disable hostNetwork"),
		}
	case e.Redirection.DisabledReason() != "":
		return problem{
			"redirection is " + cmp.Or(relayed(e.Health.Get(health.Redirect).String()), "off"),
			do("check the redirect component in fingerpost status: agents need --redirect and the privileges and mounts for redirection"),
		}
	case c.Identity.Pod == "":
		return problem{
			"the pod is not authenticated: " + relayed(c.Identity.Reason),
			do("check the identity component in fingerpost status"),
		}
	case !node.Redirect:
		return problem{
			"the sidecar's bootstrap does not enable redirection",
			do("generate the bootstrap with --redirect, as injection does"),
		}
	}
	switch listener := e.latestHolding(c.ID, resources.RedirectListenerIDs()[0]); {
	case listener.State == ads.Rejected || listener.State == ads.Suspect:
		return problem{
			"the sidecar rejected the listener for redirected connections: " + quoted(listener.Error),
			do("fix the error that the client reports, or file a bug"),
		}
	case listener.State != ads.Acked && !listener.Earlier:
		return problem{
			"the sidecar has not received the listener for redirected connections yet",
			do("retry in a few seconds"),
		}
	case !e.Redirection.RedirectsPod(c.Identity.Pod):
		return problem{"the kernel is not redirecting the pod's connections", do("check the agent's log")}
	}
	return problem{}
}

// addProxyless adds the calls of proxyless clients that match keep, and reports whether there are any.
func (e *Explainer) addProxyless(out *Explanation, report *callstats.Report, keep func(*callstats.Row) bool) bool {
	var sum callstats.ProxylessRate
	for _, r := range report.Proxyless {
		if keep(r.Ends()) {
			sum.Add(r.ProxylessRate)
		}
	}
	if sum.PerSecond > 0 {
		out.add(aboutReported, "proxyless calls from node %q in the last minute: %s; methods, statuses and latencies are unknown",
			plain(e.Node), plain(sum.Describe()))
	}
	return sum.PerSecond > 0
}
