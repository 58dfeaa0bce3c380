//go:build integration

package healthy_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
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
)

var kinds = []kind{ordinary, noReflection, idleSidecar, unmarkedPort}

type step struct {
	action   action
	workload string // empty if the action concerns no server
	kind     kind   // of an added workload
}

func (s step) String() string { return strings.TrimSpace(fmt.Sprint(s.action, " ", s.workload)) }

type history struct {
	seed    uint64
	usesTLS bool
	kinds   []kind // of the servers at the start
	steps   []step
}

func (h history) String() string {
	var steps []string
	for _, s := range h.steps {
		steps = append(steps, s.String())
	}
	return fmt.Sprintf("mTLS %t, servers %v; %s", h.usesTLS, h.kinds, strings.Join(steps, "; "))
}

// generate returns a history that has every action, in a random order and with random workloads.
func generate(seed uint64) history {
	r := rand.New(rand.NewPCG(seed, 0))
	h := history{seed: seed, usesTLS: seed%3 == 2, kinds: kinds}
	if h.usesTLS {
		// Every server has a sidecar. An unmarked port is not load-balanced, which deserves its warning.
		h.kinds = []kind{ordinary, noReflection}
	}
	var names []string
	for _, k := range h.kinds {
		names = append(names, string(k))
	}
	actions := []action{
		rollOutServer, rollOutServer, undoRollout, scaleUp, scaleDown, addWorkload, deleteWorkload,
		rollOutClient, runJob, restartAgent, killAgent, replaceAgent,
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
			s.workload = pick(r, names[1:]) // the proxyless client keeps calling the first
			names = slices.DeleteFunc(names, func(name string) bool { return name == s.workload })
		}
		h.steps = append(h.steps, s)
	}
	return h
}

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }
