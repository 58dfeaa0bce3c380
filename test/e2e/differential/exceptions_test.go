//go:build integration

package differential_test

import (
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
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

// clusterIPRow is the row for [situation.mayUseClusterIP].
const clusterIPRow = "without the server's annotations"

// usesOriginal reports whether the sidecar falls back without trying the pods that it knows.
func (h history) usesOriginal() bool {
	isDualStack := h.family == dualStack || h.family == ipv4Server // the clients dial IPv6 first
	return h.route == "" && !h.options.has(hashing, affinity) && !isDualStack
}

// mayUseClusterIP reports whether the sidecar may bypass a cluster that has no connection, or has lost one.
func (s situation) mayUseClusterIP() bool {
	return (s.event.agentIsDown() || s.during.agentIsDown() || s.during == sidecarHangs) && s.usesOriginal()
}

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
		applies: func(c comparison) bool { return c.mayUseClusterIP() && c.proxied.attempts[0].viaKubeProxy },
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
		name: "`transfer-encoding`",
		applies: func(c comparison) bool {
			switch {
			case c.call.RequestHeader != "":
				return c.proxied.status == internal && len(c.proxied.attempts) == 0
			case c.call.ResponseHeader != "":
				return c.proxied.status == unavailable && len(c.proxied.attempts) > 0
			}
			return false
		},
	},
	{
		name: "the calls that find the old pods gone",
		applies: func(c comparison) bool { // the pods do not stop at the same instant
			return c.stale && c.isRollingOut && c.lostCalls == 0 && c.options.has(hashing, affinity) && c.reachedNoPod()
		},
	},
	{
		name: "a call whose attempt at the ClusterIP needs a retry",
		applies: func(c comparison) bool {
			isRetried := c.call.ClosesIdle || c.call.Code == codes.Unavailable && (c.options.has(retryOn) || c.isHedged())
			reachedClusterIP := len(c.proxied.attempts) > 0 && c.proxied.attempts[0].viaKubeProxy
			c.proxied.attempts = nil
			return c.stale && !c.usesOriginal() && isRetried && reachedClusterIP && c.reachedNoPod()
		},
	},
	{
		name: "Some calls wait for an absent agent",
		applies: func(c comparison) bool { // a slow machine can prolong the outage beyond the sidecar's patience
			return c.mustWait(c.call) && len(c.proxied.attempts) == 0 && c.proxied.took > 14*time.Second
		},
	},
	{
		name: "A connection that kube-proxy would refuse is accepted",
		applies: func(c comparison) bool {
			if c.call.Kind == rawTCP { // it may be the first such connection
				c.knowsPods, c.hasRules = false, false
			}
			return (c.acceptsInVain() || c.justEmptied && !c.hasStandby) && c.reachedNoPod()
		},
	},
}

// awaitedClient is the row for a server that speaks first behind a ClusterIP, on a port that it declares as gRPC.
var awaitedClient = exception{name: "forever if the port has a route or is known to be gRPC"}

// needsAgent reports whether all calls wait until the agent is back, because the sidecar lacks their rules.
func (s situation) needsAgent() bool { return s.route != "" && s.event.agentIsDown() && !s.hasRules }

// mustWait is like needsAgent, for one call. On a port with a route, other protocols need a cluster of their own.
func (s situation) mustWait(c call) bool {
	if c.Kind == rawTCP {
		return s.route != "" && s.event.agentIsDown() && !s.hasPassthrough
	}
	return s.needsAgent()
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
		return s.empty || s.family == ipv4Server && !s.knowsPods && !s.hasRules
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
		{name: addedHeadersRow}, {name: identityHeader}, awaitedClient,
	}
	for _, e := range append(others, exceptions...) {
		isRow := func(line string) bool { return strings.HasPrefix(line, "|") && strings.Contains(line, e.name) }
		if !e.isWindow && !slices.ContainsFunc(lines, isRow) {
			t.Errorf("differences.md has no row with %q", e.name)
		}
	}
}
