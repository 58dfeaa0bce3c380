//go:build integration

package differential_test

import (
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	// leaseWindow follows the kill or hang of an agent. First calls may fail in it, so histories begin after it. Calls
	// to Services in use get no window, and neither does an agent that stops.
	leaseWindow = 2 * time.Second
	// firstCallPatience is how long a first call may take without an agent, by [world.waitSidecarTime].
	firstCallPatience = 3 * time.Second
)

// addedHeaders are not compared.
var addedHeaders = []string{"x-forwarded-proto", "date"}

const addedHeadersRow = "Requests gain `x-forwarded-proto`, and responses `date`"

// identityHeader is not compared with mTLS.
const identityHeader = "x-forwarded-client-cert"

// The rows for [history.survivesSilentPods], [situation.mayUseClusterIP] and [history.keepsUnreadyPods].
const (
	silentRow    = "If all known pods are gone"
	clusterIPRow = "without the server's annotations"
	unreadyRow   = "While no pod is ready"
)

// survivesSilentPods reports whether calls get past silent addresses without an agent. Otherwise pods that are replaced
// during an outage refuse connections.
func (h history) survivesSilentPods() bool {
	isDualStack := h.family == dualStack || h.family == ipv4Server // the clients dial IPv6 first
	return h.route == "" && !h.options.has(hashing, affinity) && !isDualStack
}

// mayUseClusterIP reports whether the sidecar may bypass a cluster that has no connection, or has lost one.
func (s situation) mayUseClusterIP() bool {
	return (s.event.agentIsDown() || s.during.agentIsDown() || s.during == sidecarHangs) && s.survivesSilentPods()
}

// keepsUnreadyPods reports whether open connections keep calling pods that have all become unready.
func (h history) keepsUnreadyPods() bool { return h.route == "" && !h.options.has(waitForReady) }

// exception is a difference that the oracle accepts: a window around an event, or a row of differences.md.
type exception struct {
	name     string // for a row, a quotation
	isWindow bool
	applies  func(comparison) bool
}

var exceptions = slices.Concat(placementExceptions, outcomeExceptions)

// placementExceptions allow a call to reach another pod than promised, but not to fail.
var placementExceptions = []exception{
	{
		name:    "a client that is silent for 1 second",
		applies: func(c comparison) bool { return c.wasSilent },
	},
	{
		name:    clusterIPRow,
		applies: func(c comparison) bool { return c.mayUseClusterIP() },
	},
	{
		name: "can eject a healthy pod",
		applies: func(c comparison) bool {
			return c.hasEjected || c.mayEject && c.isHedged() && len(c.proxied.attempts) > 2
		},
	},
}

var outcomeExceptions = []exception{
	{
		name:     "a sidecar's exit ends the calls in flight",
		isWindow: true,
		applies:  func(c comparison) bool { return c.during.sidecarIsDown() && c.wasCut() },
	},
	{
		name:     "a restarted sidecar takes back each connection with one reset",
		isWindow: true,
		applies: func(c comparison) bool { // without a route, it can only meet a call that has just begun
			return c.during == sidecarRestarts && c.lostCalls == 0 && c.wasCut() && (c.route != "" || c.call.Kind == unary)
		},
	},
	{
		name:    "`transfer-encoding`",
		applies: func(c comparison) bool { return c.call.RequestHeader != "" || c.call.ResponseHeader != "" },
	},
	{
		name: silentRow,
		applies: func(c comparison) bool {
			isRoutedGet := c.route != "" && (c.call.Kind == webSocket || c.call.Kind == http1 && c.call.Idempotent)
			isLarge := c.call.RequestSize > 1<<20
			lostPriority := c.proxied.message == "no healthy upstream" // its last pod was ejected between two attempts
			// Dead pods used up the other attempts.
			metIdleClose := c.call.ClosesIdle && len(c.proxied.attempts) == 1
			if metIdleClose {
				c.proxied.attempts = nil
			}
			return c.stale && !c.survivesSilentPods() && c.reachedNoPod() &&
				(c.options.limitsFallback() || isLarge || metIdleClose || (isRoutedGet || lostPriority) && c.options.has(locality))
		},
	},
	{
		name: "A new connection can miss that fallback",
		applies: func(c comparison) bool { // other calls have enough attempts to get past two connect timeouts
			return c.stale && c.call.NewConnection && c.options.limitsFallback() && c.reachedNoPod()
		},
	},
	{
		name: "Some calls wait for an absent agent",
		applies: func(c comparison) bool { // a slow machine can prolong the outage beyond the sidecar's patience
			return c.needsAgent() && len(c.proxied.attempts) == 0 && c.proxied.took > 14*time.Second
		},
	},
	{
		name: "A connection that kube-proxy would refuse is accepted",
		applies: func(c comparison) bool {
			c.balanced = c.balanced && c.call.Kind != rawTCP // it may be the first such connection
			return (c.acceptsInVain() || c.justEmptied && !c.hasStandby) && c.reachedNoPod()
		},
	},
}

// awaitedClient is the row for a server that speaks first behind a ClusterIP, on a port that it declares as gRPC.
var awaitedClient = exception{name: "forever if the port has a route or is known to be gRPC"}

// limitsFallback reports whether calls may need an ejection to get from dead pods to the ClusterIP.
func (o options) limitsFallback() bool {
	return o.has(hashing, affinity, hedging, retryOn, numRetries, retryBudget)
}

// keepsDeadPods reports whether calls need an ejection that never comes.
func (s situation) keepsDeadPods() bool {
	return s.stale && !s.survivesSilentPods() && s.options[outliers] == "off" && (s.options.limitsFallback() || s.options.has(waitForReady))
}

// needsAgent reports whether calls may wait until the agent is back.
func (s situation) needsAgent() bool {
	return s.route != "" && s.event.agentIsDown() || s.options.has(waitForReady) && s.event == agentHangs && s.justFilled
}

// wasCut reports whether the call with a sidecar ended as if its connection had been closed.
func (c comparison) wasCut() bool {
	return c.proxied.status == unavailable || c.proxied.status == closed
}

// reachedNoPod reports whether the sidecar failed the call in a way that lets the client retry it.
func (c comparison) reachedNoPod() bool {
	return len(c.proxied.attempts) == 0 && (c.wasCut() || c.proxied.status == httpStatus(http.StatusServiceUnavailable))
}

// acceptsInVain reports whether the sidecar may keep accepting connections to an address at which it reaches no pod,
// so that the client does not try its next address.
func (s situation) acceptsInVain() bool {
	switch {
	case s.event.sidecarIsDown():
		return false
	case s.event.agentIsDown():
		return s.empty || s.family == ipv4Server && !s.balanced
	}
	return s.empty && (s.route != "" || s.options.has(waitForReady))
}

func TestExceptionsAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/differences.md")
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(string(page), "\n")
	others := []exception{
		{name: addedHeadersRow}, {name: identityHeader}, {name: unreadyRow}, awaitedClient,
	}
	for _, e := range append(others, exceptions...) {
		isRow := func(line string) bool { return strings.HasPrefix(line, "|") && strings.Contains(line, e.name) }
		if !e.isWindow && !slices.ContainsFunc(lines, isRow) {
			t.Errorf("differences.md has no row with %q", e.name)
		}
	}
}
