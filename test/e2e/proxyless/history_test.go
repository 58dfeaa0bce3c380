//go:build integration

package proxyless_test

import (
	"fmt"
	"math/rand/v2"
)

// outage is what happens to the agent while the changes of a step are made.
type outage string

const (
	noOutage     outage = "running"
	agentKilled  outage = "killed"
	agentHung    outage = "hung"
	agentStopped outage = "stopped"
)

// steps is the same for all histories, since they share an agent.
var steps = [...]outage{noOutage, agentKilled, noOutage, agentHung, noOutage, agentStopped, noOutage}

type balancer string

const (
	adaptive   balancer = "adaptive"
	roundRobin balancer = "round-robin"
	hashed     balancer = "hash:x-user"
	affinity   balancer = "affinity"
)

func (b balancer) usesRing() bool { return b == hashed || b == affinity }

type route string

const (
	noRoute     route = "no route"
	splitRoute  route = "split"     // a quarter of the calls goes to the canary
	headerRoute route = "by header" // user 0 goes to the canary
)

// callKind is what a pod does with a call.
type callKind string

const (
	plainCall   callKind = "plain"
	missingCall callKind = "missing" // it ends with NOT_FOUND
	costlyCall  callKind = "costly"
	extraCall   callKind = "extra" // to a second gRPC service
)

// fault leaves a Service without endpoints, although its pods keep serving.
type fault string

const (
	noFault       fault = "no fault"
	recreated     fault = "recreated" // within its step, with another ClusterIP
	deleted       fault = "deleted"
	wrongSelector fault = "wrong selector"
	failingProbes fault = "failing probes"
)

// settings describe a Service between two steps.
type settings struct {
	pods     int
	revision int // a new one replaces all pods
	balancer balancer
	route    route
	term     int // of the leader, if there is one
	fault    fault
}

// history is a client, and the changes of the Service that it calls.
type history struct {
	seed          uint64
	library       *library
	hasReflection bool
	dialsGRPCName bool       // instead of the Kubernetes Service
	sequence      []callKind // which the client repeats
	isBatch       bool       // the calls of the sequence are concurrent
	streams       int
	stopsAtOnce   bool // a pod that is scaled away has no preStop delay
	hasLeader     bool // the other pods are not ready, and reject calls
	settings      [1 + len(steps)]settings
}

func pick[T any](random *rand.Rand, values ...T) T { return values[random.IntN(len(values))] }

// generate returns a seed's history. Consecutive seeds use the libraries in turn.
func generate(seed uint64) *history {
	random := rand.New(rand.NewPCG(seed, 0))
	h := &history{
		seed:          seed,
		library:       &libraries[seed%uint64(len(libraries))],
		hasReflection: random.IntN(5) > 0,
		isBatch:       random.IntN(4) == 0,
		streams:       pick(random, 0, 0, 1, 3),
		hasLeader:     random.IntN(4) == 0,
	}
	h.dialsGRPCName = h.hasReflection && random.IntN(6) == 0
	kinds, routes := []callKind{plainCall, missingCall, costlyCall, extraCall}, []route{noRoute, splitRoute, headerRoute}
	if h.dialsGRPCName { // such a target has one gRPC service, and ignores routes
		kinds, routes = kinds[:3], routes[:1]
	}
	h.sequence = []callKind{plainCall}
	for range random.IntN(4) {
		h.sequence = append(h.sequence, pick(random, kinds...))
	}
	pickBalancer := func() balancer { return pick(random, adaptive, adaptive, adaptive, roundRobin, hashed, affinity) }
	s := settings{pods: pick(random, 2, 3, 4, 4, 6), revision: 1, balancer: pickBalancer(), route: noRoute, fault: noFault}
	if random.IntN(3) == 0 {
		s.route = pick(random, routes...)
	}
	h.settings[0] = s
	for step := range steps {
		for range 1 + random.IntN(2) {
			switch random.IntN(6) {
			case 0:
				s.pods = min(s.pods+1, 6)
			case 1:
				s.pods = max(s.pods-1, 1)
			case 2:
				s.revision++
			case 3, 4:
				s.balancer = pickBalancer()
			case 5:
				s.route = pick(random, routes...)
			}
		}
		if h.hasLeader && random.IntN(2) == 0 {
			s.term++
		}
		s.fault = noFault
		if step < len(steps)-1 && random.IntN(3) == 0 { // the final calls must follow the last settings
			s = h.withFault(s, h.settings[step], pick(random, recreated, deleted, wrongSelector, failingProbes))
		}
		h.settings[step+1] = s
	}
	h.stopsAtOnce = random.IntN(2) == 0
	return h
}

// withFault adds a fault to the settings of a step. It undoes the changes that no client could learn of.
func (h *history) withFault(s, before settings, f fault) settings {
	s.fault = f
	s.revision = before.revision
	s.term = before.term
	if h.hasLeader || s.pods > before.pods {
		s.pods = before.pods
	}
	return s
}

func (h *history) String() string {
	return fmt.Sprintf("%s repeats %v (batch: %t) beside %d streams; reflection: %t, gRPC name: %t, stops at once: %t, leader: %t; "+
		"settings: %v",
		h.library.name, h.sequence, h.isBatch, h.streams, h.hasReflection, h.dialsGRPCName, h.stopsAtOnce, h.hasLeader, h.settings)
}
