//go:build integration

package differential_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
)

// A history depends only on its seed, never on what the product does. Consecutive seeds share a node, so that they
// wait for its events together.
const historiesPerNode = 40

func nodeOf(seed uint64) uint64 { return (seed - 1) / historiesPerNode }

// event is what happens to a node at the start of a round.
type event string

const (
	nodeStarts      event = "the node starts"
	agentStops      event = "the agent stops"
	agentIsKilled   event = "the agent is killed"
	agentHangs      event = "the agent hangs"
	agentRestarts   event = "the agent restarts"
	agentResumes    event = "the agent resumes"
	sidecarStops    event = "the sidecar stops"
	sidecarIsKilled event = "the sidecar is killed"
	sidecarRestarts event = "the sidecar restarts"
	sidecarHangs    event = "the sidecar hangs and resumes"
)

func (e event) agentIsDown() bool   { return e == agentStops || e == agentIsKilled || e == agentHangs }
func (e event) sidecarIsDown() bool { return e == sidecarStops || e == sidecarIsKilled }
func (e event) isHealthy() bool     { return !e.agentIsDown() && !e.sidecarIsDown() }

// isCalm reports whether round i has a new sidecar, none of whose connections fail. It has no excuse to eject a pod.
func isCalm(events []event, i int) bool { return i == 0 || events[i-1] == sidecarStops }

// eventsOf returns the events of a node: every outage, in random order.
func eventsOf(node uint64) []event {
	outages := [][]event{
		{agentStops, agentRestarts},
		{agentIsKilled, agentRestarts},
		{agentHangs, agentResumes},
		{sidecarStops, sidecarRestarts},
		{sidecarIsKilled, sidecarRestarts},
		{sidecarHangs},
	}
	shuffle(rand.New(rand.NewPCG(node, 1)), outages)
	return append([]event{nodeStarts}, slices.Concat(outages...)...)
}

// change is what happens to a Service in a round, after the node's event.
type change string

const (
	rollout     change = "rollout"
	scaleToZero change = "scale to zero"
	scaleUp     change = "scale up"
)

// family describes the addresses of a Service. Clients try IPv6 first.
type family string

const (
	ipv4       family = "IPv4"
	ipv6       family = "IPv6"
	dualStack  family = "dual stack"
	ipv4Server family = "dual stack, but the servers listen on IPv4"
)

// history is the life of one Service and its two clients.
type history struct {
	seed        uint64
	options     options
	family      family
	route       string // the kind of a catch-all route, or ""
	hasStandby  bool   // the clients also have the address of a second Service
	startsEmpty bool
	maxStreams  uint32        // per connection to a server; 0 means no limit
	firstRound  int           // the Service is not used before
	deadline    time.Duration // of the sequential calls that follow a rollout
	channels    int           // over which they are spread
	rounds      []round
}

type round struct {
	change change
	calls  []call
	probes bool   // whether to probe the promises of the options
	mishap mishap // follows the calls, if any
}

func (h history) String() string {
	return fmt.Sprintf("Service: %s, route %q, standby %t, empty %t, stream limit %d, options %v; %d channels with a deadline of %v",
		h.family, h.route, h.hasStandby, h.startsEmpty, h.maxStreams, h.options, h.channels, h.deadline)
}

func generate(seed uint64) history {
	r, events := rand.New(rand.NewPCG(seed, 0)), eventsOf(nodeOf(seed))
	h := history{
		seed:       seed,
		options:    optionSets(rand.New(rand.NewPCG(nodeOf(seed), 3)))[seed%historiesPerNode],
		family:     pick(r, ipv4, ipv4, ipv4, ipv6, ipv6, dualStack, ipv4Server),
		route:      pick(r, "", "", "", "", "", "", "GRPCRoute", "HTTPRoute"),
		hasStandby: oneIn(r, 5),
		maxStreams: pick[uint32](r, 0, 0, 100, 100, 16),
		rounds:     make([]round, len(events)),
	}
	if h.options.has(upstreams) || oneIn(r, 2) {
		h.firstRound = slices.Index(events, pick(r, agentStops, agentIsKilled, agentHangs))
		h.startsEmpty = oneIn(r, 6)
	}
	empty := h.startsEmpty
	for i := h.firstRound; i < len(events); i++ {
		next, isLast := &h.rounds[i], i == len(events)-1
		needsPods := isLast || isCalm(events, i+1)
		switch {
		case i == h.firstRound:
		case empty && (needsPods || !oneIn(r, 3)):
			next.change, empty = scaleUp, false
		case empty, isCalm(events, i):
		case !needsPods && (oneIn(r, 10) || (h.hasStandby || h.options.has(waitForReady)) && oneIn(r, 4)):
			next.change, empty = scaleToZero, true
		case oneIn(r, 6):
			next.change = rollout
		}
		for range 4 {
			c := generateCall(r, h)
			c.ClosesIdle = c.ClosesIdle && !isCalm(events, i)
			next.calls = append(next.calls, c)
		}
		next.probes = isLast || isCalm(events, i)
	}
	h.addHardships(rand.New(rand.NewPCG(seed, 2)), events)
	return h
}

// addHardships draws the impatient client, its rollouts without an agent, and the mishaps.
func (h *history) addHardships(r *rand.Rand, events []event) {
	h.deadline, h.channels = pick(r, 300*time.Millisecond, time.Second, 2*time.Second, 10*time.Second), pick(r, 1, 1, 4)
	empty := h.startsEmpty
	for i := h.firstRound; i < len(events); i++ {
		next := &h.rounds[i]
		empty = next.change == scaleToZero || empty && next.change != scaleUp
		if next.change == "" && !empty && i > h.firstRound && events[i].agentIsDown() && oneIn(r, 3) {
			next.change = rollout
		}
		if i > h.firstRound && events[i-1].agentIsDown() && !empty && oneIn(r, 2) {
			next.mishap = pick(r, unreadyPods, wrongSelector, deletion, recreation, newLeader)
		}
		if h.options.has(waitForReady) && h.route == "" && !next.mishap.deletesService() {
			next.mishap = "" // the option holds all calls
		}
	}
}

func generateCall(r *rand.Rand, h history) call {
	size := func() int {
		if oneIn(r, 20) {
			return pick(r, 300_000, 300_000, 1_200_000)
		}
		return pick(r, 0, 1, 100, 5_000, 70_000)
	}
	c := call{
		Kind:          pick(r, unary, unary, unary, unary, serverStream, clientStream, bidiStream, http1, http1, webSocket, rawTCP),
		RequestSize:   size(),
		ResponseSize:  size(),
		NewConnection: oneIn(r, 5),
	}
	if c.Kind == unary || c.Kind == http1 {
		c.Idempotent = oneIn(r, 2)
	}
	switch {
	case c.Kind.isGRPC():
		c.Encoding = pick(r, "", "", "gzip", customEncoding)
		c.Metadata = pick(r, "", "", "repeated", "binary", "large", "many")
		addTrouble(r, h, &c)
	case c.Kind == http1:
		c.Metadata = pick(r, "", "repeated", "large", "many")
		c.HTTPStatus = pick(r, 0, 0, 0, 404, 503)
		if c.Idempotent {
			c.RequestSize, c.ClosesIdle = 0, oneIn(r, 2)
		}
	}
	if c.Parallel > 0 {
		c.RequestSize, c.ResponseSize, c.Metadata = min(c.RequestSize, 100), min(c.ResponseSize, 100), ""
	}
	return c
}

// addTrouble makes about half of the gRPC calls fail, or come in a burst.
func addTrouble(r *rand.Rand, h history, c *call) {
	const several = 6 // more than the default threshold for ejection
	switch r.IntN(14) {
	case 0, 1:
		c.Code = pick(r, codes.NotFound, codes.Unavailable, codes.Internal, codes.ResourceExhausted, codes.Unimplemented)
	case 2, 3:
		c.Expires, c.Parallel = true, pick(r, 0, several)
	case 4:
		c.RequestHeader = pick(r, "transfer-encoding", "keep-alive", "upgrade")
	case 5:
		c.ResponseHeader, c.Parallel = pick(r, "transfer-encoding", "keep-alive"), several
	case 6:
		c.Parallel, c.DelayMS, c.Encoding = int(h.maxStreams)+30, 30, ""
		if h.options.has(maxRequests) {
			c.Parallel = several // probeRequestLimit exceeds the limit
		}
	}
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

func oneIn(r *rand.Rand, n int) bool { return r.IntN(n) == 0 }

func shuffle[T any](r *rand.Rand, s []T) {
	r.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
}
