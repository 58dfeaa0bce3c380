package explain

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/format"
	"github.com/fingerpost/fingerpost/internal/health"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds"
	"github.com/fingerpost/fingerpost/xds/ads"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// findClients finds the connected clients of the calling pod, and the latest one's mode.
func (c *call) findClients() {
	for _, client := range c.Server.Clients() {
		if podOf(&client) == c.From {
			c.clients = append(c.clients, client)
		}
	}
	// Clients that merely claim to be the pod do not count beside an authenticated one.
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

// addCaller adds who calls, and how that is known.
func (c *call) addCaller() {
	if c.From == "" {
		c.add("caller", "no pod is named with --from, so names are looked up as in namespace %s", c.namespace)
		return
	}
	if len(c.clients) == 0 {
		c.add("identity", "%s, as you say; no client of that id is connected", c.From)
	} else if id := c.clients[0].Identity; id.Pod != "" {
		c.add("identity", "%s", joinReason(fmt.Sprintf("%s, authenticated by %s", id.Pod, id.Method), id.Reason))
	} else {
		c.add("identity", "%s, claimed by node.id (not authenticated: %s)", c.From, id.Reason)
	}
	if c.caller == nil {
		c.add("caller", "there is no pod %s", c.From)
	} else {
		c.add("caller", "%s on node %q", joinReason(c.caller.State.String(), c.caller.Reason), c.caller.Node)
	}
	for _, client := range c.clients {
		protocol := "state of the world"
		if client.Delta {
			protocol = "delta"
		}
		if c.isProxyless(&client) {
			c.proxyless = true
			protocol += ", gRPC without a sidecar"
		}
		for _, w := range client.Warnings {
			c.add("warning", "%s", w)
		}
		c.add("client", "%s", joinReason(fmt.Sprintf("connected since %s, %s", format.Age(client.Connected), protocol), client.State))
	}
}

// isOnOtherNode reports whether the calling pod is on another node, whose agent alone knows the
// pod's sidecar. It then says how to ask that agent.
func (c *call) isOnOtherNode(form url.Values) bool {
	if len(c.clients) > 0 || c.caller == nil || c.caller.Node == "" || c.caller.Node == c.Node {
		return false
	}
	c.Cause = fmt.Sprintf("the pod is on node %q, and this is the agent of %q", c.caller.Node, c.Node)
	if r := c.agentOf(c.caller.Node); r != nil {
		c.Cause += fmt.Sprintf("; pod %s is the agent that knows its sidecar", r)
		c.Do = fmt.Sprintf("kubectl -n %s exec %s -- %s", r.Namespace, r.Name, commandLine(form))
	} else {
		c.Do = fmt.Sprintf("ask the agent of node %s: %s", c.caller.Node, commandLine(form))
	}
	return true
}

// agentOf returns the pod of another node's agent, which belongs to the same workload as the own
// pod of this agent. It returns nil if there is none, or if the own pod is not known.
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

// commandLine returns the command that asks the same question.
func commandLine(form url.Values) string {
	words := []string{"fingerpost", "explain", "call"}
	for _, flag := range []string{"from", "authority", "method", "header"} {
		for _, value := range form[flag] {
			if value != "" {
				words = append(words, "--"+flag, shellQuote(value))
			}
		}
	}
	return strings.Join(append(words, shellQuote(form.Get("path"))), " ")
}

// needsNoQuotes matches words that every shell reads as they are.
var needsNoQuotes = regexp.MustCompile(`^[A-Za-z0-9_./:=,@+-]+$`)

func shellQuote(word string) string {
	if needsNoQuotes.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// holding returns what the latest client of the calling pod has of a resource.
func (c *call) holding(id xds.ID) ads.Holding {
	if len(c.clients) == 0 {
		return ads.Holding{State: ads.Unasked}
	}
	return c.latestHolding(c.From, id)
}

// resourcesByName returns what the client needs for a call of a gRPC service by the name alone.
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

// findMissing returns which of the resources that the call needs the client does not have; the zero
// problem if it has all.
func (c *call) findMissing(needs ...xds.ID) (missing problem) {
	if len(c.clients) == 0 {
		return problem{}
	}
	for _, id := range needs {
		h := c.holding(id)
		noun := map[xds.Type]string{xds.Listener: "listener", xds.Cluster: "cluster", xds.Endpoint: "endpoints", xds.Route: "routes"}[id.Type]
		what := fmt.Sprintf("%s of %s", noun, id.Name)
		c.add(id.Type.String(), "%s: %s", what, describeHolding(&h))
		var p problem
		switch {
		case h.State == ads.Acked:
		case c.mode.OnDemand() && id.Type != xds.Route && (h.State == ads.Missing || h.State == ads.Unasked):
			if id.Type == xds.Cluster && c.mode == resources.OnDemand {
				c.add("on-demand", "the first call asks for %s", what)
			} else if id.Type == xds.Cluster {
				p = problem{fmt.Sprintf("the sidecar has asked for so many unknown names that it asks for no further one; the first call fails, and makes the agent send the %s", what), "call again"}
			}
		case h.Earlier:
			c.earlierContent = fmt.Sprintf("; by earlier content (%s: %s)", what, describeHolding(&h))
		case h.State == ads.Unasked && c.proxyless: // it subscribes when it dials
		case h.State == ads.Rejected || h.State == ads.Suspect:
			p = problem{fmt.Sprintf("the client rejected the %s: %s", what, h.Error), "correct what the client's text says, or report it"}
		default:
			p = problem{fmt.Sprintf("the client does not have the %s yet: %s", what, describeHolding(&h)), "wait; if it stays so, look at the client and at fingerpost proxies"}
		}
		if missing.cause == "" {
			missing = p
		}
	}
	if missing.cause != "" {
		c.earlierContent = ""
	}
	return missing
}

// describeHolding says in one line what a client has of a resource.
func describeHolding(h *ads.Holding) string {
	since := ""
	switch {
	case h.Since.IsZero():
	case h.Exact || h.State == ads.Rejected || h.State == ads.Suspect:
		since = " at " + format.Age(h.Since)
	default:
		since = " at the latest at " + format.Age(h.Since)
	}
	text := map[ads.HoldingState]string{
		ads.Unasked: "not asked for", ads.Missing: "not there for this client",
		ads.Waiting: "to be sent", ads.Sent: "sent, not acknowledged," + since, ads.Acked: "acknowledged" + since,
		ads.Rejected: "rejected" + since + ": " + h.Error, ads.Suspect: "withheld, since a response that held it was rejected" + since + ": " + h.Error,
	}[h.State]
	if h.Earlier {
		text += " (the client goes on with what it took before)"
	}
	return text
}

// correctForProxyless changes the result for a client without a sidecar: no call of it reaches
// unknown.sock. A gRPC client itself answers UNAVAILABLE if it cannot resolve a name.
func (c *call) correctForProxyless() {
	if c.Code != codeOK && (len(c.Endpoints) == 0 || c.Code != codeUnimplemented) {
		c.fail(problem{c.Cause, c.Do})
	}
}

// offerSidecar says how the calling pod gets a sidecar, and what to do if it has one that is not connected.
func (c *call) offerSidecar() string {
	command := "label its workload fingerpost.dev/inject=envoy"
	if c.caller != nil {
		if target := format.RolloutTarget(c.caller.Workload); target != "" {
			command = fmt.Sprintf("kubectl -n %s label %s fingerpost.dev/inject=envoy", c.caller.Namespace, target)
		}
	}
	return "to spread its calls and see them, give it a sidecar: " + command + "; if it has one, look at its log, its node.id and its mount of the ADS socket"
}

// explainUnconnected says why the calling pod has no client here.
func (c *call) explainUnconnected() {
	then := fmt.Sprintf("with one it would get %s: %s", c.Code, c.Cause)
	if c.caller == nil {
		c.fail(problem{fmt.Sprintf("there is no pod %s, and no client of that id is connected; %s", c.From, then), "give the caller's NAMESPACE/NAME"})
	} else {
		c.fail(problem{"no client of that id is connected: the pod has no sidecar that reaches this agent; " + then, c.offerSidecar()})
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
		rows = append(rows, row)
	}
	return rows
}

// sidecarCalls returns what is known of the calls of a client's pod. requested are the clusters on
// demand that the client asked for, connections the number of redirected ones.
func (e *Explainer) sidecarCalls(c *ads.Client, requested []string, connections uint64) SidecarCalls {
	switch {
	case connections > 0:
		return SidecarCalls{State: CallsRedirected, Reason: format.Plural(int(connections), "connection") + " of its pod redirected"}
	case e.isProxyless(c):
		return SidecarCalls{State: CallsDirect, Reason: "a gRPC program without a sidecar calls pods itself"}
	}
	client, err := resources.ParseClient(c.Node)
	why := e.explainNotRedirected(c, &client).cause
	dialled := countDialled(requested)
	redirected := len(requested) - dialled
	switch {
	case redirected > 0 && why == "": // else connections were redirected in the past
		return SidecarCalls{State: CallsRedirected, Reason: "redirected calls asked for " + format.Plural(redirected, "cluster")}
	case dialled > 0:
		return SidecarCalls{State: CallsDialled, Reason: "calls of its own address asked for " + format.Plural(dialled, "cluster")}
	case err == nil && client.OnDemand && c.Delta && len(c.Upstreams) == 0:
		return SidecarCalls{State: CallsNone, Reason: cmp.Or(why, "no connection of the pod went to an address that is known to speak gRPC in plaintext")}
	}
	text := "the sidecar had clusters before the first call, and calls of these leave no trace"
	if why != "" {
		text += "; connections are not redirected: " + why
	}
	return SidecarCalls{State: CallsUnknown, Reason: text}
}

// countDialled returns the number of clusters that calls of the sidecar's own address need.
func countDialled(clusters []string) (n int) {
	for _, name := range clusters {
		if !resources.IsRedirected(name) {
			n++
		}
	}
	return n
}

// podOf returns the authenticated pod of a client, else the one that the client claims to be.
func podOf(c *ads.Client) string { return cmp.Or(c.Identity.Pod, c.ID) }

// isProxyless reports whether a client is a gRPC program without a sidecar. Such a client
// subscribes to listeners by name, a sidecar to all.
func (e *Explainer) isProxyless(c *ads.Client) bool {
	if c.Node.GetUserAgentName() == "envoy" {
		return false
	}
	hs := e.Server.Holdings(c.ID, xds.Listener, "")
	return len(hs) > 0 && hs[len(hs)-1].State == ads.Unasked
}

// latestHolding returns what the latest stream of a client has of a resource.
func (e *Explainer) latestHolding(client string, id xds.ID) ads.Holding {
	if hs := e.Server.Holdings(client, id.Type, id.Name); len(hs) > 0 {
		return hs[len(hs)-1]
	}
	return ads.Holding{State: ads.Unasked}
}

// explainNotRedirected says why no connection of a client's pod is redirected to the client; the
// zero problem if some may be.
func (e *Explainer) explainNotRedirected(c *ads.Client, node *resources.Client) problem {
	namespace, name, _ := strings.Cut(podOf(c), "/")
	r := e.Store.Pod(namespace, name)
	switch {
	case r != nil && r.HostNetwork:
		return problem{"the pod runs with the host's network", "call 127.0.0.1:15001 with this authority, or give the pod a network of its own"}
	case e.Redirection.DisabledReason() != "":
		return problem{"redirection is " + cmp.Or(e.Health.Get(health.Redirect).String(), "off"), "see part redirect of fingerpost status: agents need --redirect, and what the component redirect gives them"}
	case c.Identity.Pod == "":
		return problem{"the pod is not authenticated: " + c.Identity.Reason, "see part identity of fingerpost status"}
	case !node.Redirect:
		return problem{"the sidecar's bootstrap does not listen for redirected connections", "write its bootstrap with --redirect, as injection does"}
	}
	switch listener := e.latestHolding(c.ID, resources.RedirectListenerIDs()[0]); {
	case listener.State == ads.Rejected || listener.State == ads.Suspect:
		return problem{"the sidecar rejected the listener for redirected connections: " + listener.Error, "correct what the client's text says, or report it"}
	case listener.State != ads.Acked && !listener.Earlier:
		return problem{"the sidecar does not have the listener for redirected connections yet", "wait some seconds"}
	case !e.Redirection.RedirectsPod(c.Identity.Pod):
		return problem{"the kernel does not redirect connections of the pod", "see the agent's log"}
	}
	return problem{}
}
