//go:build integration

package healthy_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/gateway"
	"github.com/fingerpost/fingerpost/internal/mtls"
)

// action is something that happens in a healthy cluster.
type action string

const (
	rollOutServer  action = "roll out"
	undoRollout    action = "start and undo a rollout of"
	scaleUp        action = "scale up"
	scaleDown      action = "scale down"
	addWorkload    action = "add"
	deleteWorkload action = "delete"
	addRoute       action = "add a route for"
	changeRoute    action = "change the route of"
	deleteRoute    action = "delete the route of"
	switchToStrict action = "switch to strict mode"
	rollOutClient  action = "roll out the client"
	runJob         action = "run a Job that calls"
	restartAgent   action = "restart the agent"
	killAgent      action = "kill the agent"
	replaceAgent   action = "let another agent take over"
)

// kind is a kind of server. It is also the name of the workload that has this kind from the start.
type kind string

const (
	ordinary     kind = "cart"   // returns NOT_FOUND for some calls, and rarely fails one
	noReflection kind = "legacy" // does not implement reflection
	idleSidecar  kind = "stock"  // has a sidecar, but makes no calls
	unmarkedPort kind = "ledger" // the agent has to detect that its port serves gRPC
	onlyWatched  kind = "feed"   // gets only watches, which end at their deadline
)

var kinds = []kind{ordinary, noReflection, idleSidecar, unmarkedPort, onlyWatched}

type step struct {
	action   action
	workload string // empty if the action concerns no server
	kind     kind   // of an added workload
}

func (s step) String() string { return strings.TrimSpace(fmt.Sprint(s.action, " ", s.workload)) }

type history struct {
	seed            uint64
	tls             string // the mode at the start
	kinds           []kind // of the servers at the start
	routeKind       string
	startsWithRoute bool // for the first server
	steps           []step
}

func (h history) String() string {
	var steps []string
	for _, s := range h.steps {
		steps = append(steps, s.String())
	}
	return fmt.Sprintf("mTLS %s, servers %v, %s from the start: %t; %s",
		h.tls, h.kinds, h.routeKind, h.startsWithRoute, strings.Join(steps, "; "))
}

// generate returns a history that has every action, in a random order and with random workloads. Any four consecutive
// seeds have each mTLS mode.
func generate(seed uint64) history {
	r := rand.New(rand.NewPCG(seed, 0))
	h := history{
		seed:            seed,
		tls:             [...]string{mtls.Disabled, mtls.Disabled, mtls.Permissive, mtls.Strict}[seed%4],
		kinds:           kinds,
		routeKind:       pick(r, []string{gateway.GRPCRoute, gateway.HTTPRoute}),
		startsWithRoute: seed%3 == 1,
	}
	if h.tls != mtls.Disabled {
		// Every server has a sidecar. An unmarked port is not load-balanced, which deserves its warning.
		h.kinds = []kind{ordinary, noReflection, onlyWatched}
	}
	var names []string
	for _, k := range h.kinds {
		names = append(names, string(k))
	}
	routed := string(pick(r, []kind{ordinary, noReflection, onlyWatched}))
	routeActions := []action{addRoute, changeRoute, deleteRoute}
	if h.startsWithRoute {
		routed = names[0]
		routeActions = []action{changeRoute, deleteRoute, addRoute}
	}
	actions := append([]action{
		rollOutServer, rollOutServer, undoRollout, scaleUp, scaleDown, addWorkload, deleteWorkload,
		rollOutClient, runJob, restartAgent, killAgent, replaceAgent,
	}, routeActions...)
	if h.tls == mtls.Permissive {
		actions = append(actions, switchToStrict)
	}
	r.Shuffle(len(actions), func(i, j int) { actions[i], actions[j] = actions[j], actions[i] })
	for _, a := range actions {
		s := step{action: a}
		switch a {
		case rollOutServer, undoRollout, scaleUp, scaleDown, runJob:
			s.workload = pick(r, names)
		case addWorkload:
			s.kind = pick(r, h.kinds)
			s.workload = "new" + string(s.kind)
			names = append(names, s.workload)
		case deleteWorkload:
			s.workload = pick(r, without(names[1:], routed)) // the proxyless client keeps calling the first
			names = without(names, s.workload)
		case addRoute, changeRoute, deleteRoute: // these keep their order
			s = step{action: routeActions[0], workload: routed}
			routeActions = routeActions[1:]
		}
		h.steps = append(h.steps, s)
	}
	return h
}

func without(names []string, excluded string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == excluded })
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }
