//go:build integration

// Package nodemodel_test checks three invariants on generated histories of one node.
//
// Age: an old node holds what a new node would. Size: an event's work does not depend on unrelated objects.
//
// Security: a call succeeds only if the rules allow it, a strict pod neither answers nor sends plaintext, a pod with
// an enforced policy answers none, and application errors never lead to plaintext.
//
//	history ─▶ API server ─▶ agent ─▶ sidecars, kernel ─▶ what a call does
//	   └─────▶ oracle ──────────────────────────────────▶ what it may do
//
// The agent's components are real, and run in virtual time. The API server, the controller's server, Envoy and the
// eBPF programs are stand-ins.
package nodemodel_test

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/fingerpost/fingerpost/internal/testing/bubble"
	"github.com/fingerpost/fingerpost/internal/testing/testseed"
)

const defaultSeeds = 16

var (
	seeds     = flag.Uint64("seeds", defaultSeeds, "number of histories")
	firstSeed = flag.Uint64("seed", testseed.Offset()+1, "seed of the first history")
	agentLog  = flag.Bool("agent-log", false, "print the agent's log")
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestHistoriesKeepTheSecurityInvariant(t *testing.T) {
	seen, completed := coverage{}, 0
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			bubble.Run(t, func(t *testing.T) {
				w := newWorld(t, seed, seen)
				defer w.close()
				if err := w.run(); err != nil {
					t.Fatalf("%v\nhistory of seed %d (repeat with -seed %[2]d -seeds 1):\n%s",
						err, seed, strings.Join(w.history, "\n"))
				}
				completed++
			})
		})
	}
	if t.Failed() || completed < defaultSeeds {
		return
	}
	situations := []string{
		allowedByRule, allowedByHTTPRule, deniedByRule, plaintextAnswered, plaintextDropped, droppedByPolicy, addressReused,
		strictCallEncrypted, retriesEncrypted, fallbackKept,
	}
	for _, a := range actions {
		situations = append(situations, a.name)
	}
	for _, situation := range situations {
		if seen[situation] == 0 {
			t.Errorf("no history had this situation: %s", situation)
		}
		t.Logf("%8d %s", seen[situation], situation)
	}
}

// coverage counts the actions and the situations that the histories reached.
type coverage map[string]int

const (
	allowedByRule     = "a rule allowed a call"
	deniedByRule      = "the rules denied a call"
	plaintextAnswered = "a pod answered plaintext"
	plaintextDropped  = "a strict pod dropped plaintext"
	droppedByPolicy   = "a permissive pod with an enforced policy dropped plaintext"
	allowedByHTTPRule = "an HTTP rule allowed a request"
	addressReused     = "a sandbox got an address that the API server has for another pod"

	strictCallEncrypted = "a strict caller had only mTLS endpoints"
	retriesEncrypted    = "a permissive caller with retries had no ClusterIP fallback"
	fallbackKept        = "a permissive caller had mTLS endpoints and the ClusterIP fallback"
)
