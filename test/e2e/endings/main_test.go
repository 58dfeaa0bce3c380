//go:build integration

// Package endings_test compares how calls and TCP connections end through sidecars with a direct connection to the same
// server.
package endings_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/fingerpost/fingerpost/internal/testing/testseed"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) {
	testbed.Main(m, testbed.Role{Env: goPeerEnv, Run: runGoPeer})
}

var (
	histories     = flag.Int("histories", 60, "number of generated histories")
	withoutModule = flag.Bool("without-module", false, "run the generated histories with sidecars that lack the module")
)

// A history is one way in which a call or a connection ends.
type history interface {
	fmt.Stringer
	route() path
	// play returns an error if the result through the sidecars differs from that of a direct connection.
	play(t *testing.T, w *world) error
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func generate(seed uint64) history {
	r := testseed.Rand(seed, 0)
	if r.IntN(3) == 0 {
		return generateConnection(r)
	}
	return generateCall(r)
}

func TestCallsAndConnectionsEndAsOnADirectConnection(t *testing.T) {
	var withAgent, withoutAgent []uint64
	for seed := range uint64(*histories) {
		if generate(seed).route() == fallback {
			withoutAgent = append(withoutAgent, seed)
		} else {
			withAgent = append(withAgent, seed)
		}
	}
	w := newWorld(t, !*withoutModule)
	for _, seed := range slices.Concat(withAgent, withoutAgent) {
		h := generate(seed)
		if h.route() == fallback {
			w.stopAgent()
		}
		t.Run(fmt.Sprint("seed=", testseed.Offset()+seed), func(t *testing.T) {
			if err := h.play(t, w); err != nil {
				t.Errorf("%v\n%v", h, err)
			}
		})
		w.repair()
	}
}

// knownFaults has a history for each of Envoy's own faults.
var knownFaults = map[string]history{
	"the server stops while the client is behind": call{
		Path: plaintext, Client: grpcGo, Server: grpcGo, Ending: stopsGracefully,
		Responses: 90, Size: 10_000, Requests: 1, HalfCloses: true, ClientIsBehind: true,
	},
	"the server ends a bidirectional stream first": call{
		Path: encrypted, Client: grpcGo, Server: grpcGo, Ending: finishes,
		Responses: 500, Size: 10_000, Requests: 1, ClientIsBehind: true,
	},
	"the server is killed": call{
		Path: plaintext, Client: grpcGo, Server: grpcGo, Ending: isKilled,
		Responses: 1, Size: 10, Requests: 1, HalfCloses: true,
	},
	"the server's pod is killed": call{
		Path: encrypted, Client: grpcGo, Server: grpcGo, Ending: losesSidecar,
		Responses: 1, Size: 10, Requests: 1, HalfCloses: true,
	},
	"a client of another protocol writes and closes": connection{
		Path: passedThrough, Ender: client, Ending: finishes, Sent: 200, IsSudden: true,
	},
	"the server's sidecar is killed during a download": connection{
		Path: tunnel, Ender: server, Ending: losesSidecar, Sent: 100_000,
	},
}

func TestModuleFixesTheKnownFaults(t *testing.T) {
	for _, hasModule := range []bool{true, false} {
		t.Run(fmt.Sprint("module=", hasModule), func(t *testing.T) {
			w := newWorld(t, hasModule)
			for name, h := range knownFaults {
				t.Run(name, func(t *testing.T) {
					if err := h.play(t, w); (err == nil) != hasModule {
						t.Errorf("%v\ndifference: %v", h, err)
					}
				})
				w.repair()
			}
		})
	}
}

// A grpc-js server that is forced to stop sends GOAWAY with CANCEL, and only grpc-js clients report that code.
func TestForcedStopOfGRPCJS(t *testing.T) {
	w := newWorld(t, true)
	for _, path := range []path{plaintext, encrypted} {
		for _, c := range []call{
			{Client: grpcJS, Responses: 0, Size: 10},
			{Client: grpcJS, Responses: 3, Size: 10},
			{Client: grpcJS, Responses: 3, Size: 10, ClientIsBehind: true},
			{Client: grpcJS, Responses: 18, Size: 70_000, ClientIsBehind: true},
			{Client: grpcGo, Responses: 3, Size: 10},
		} {
			c.Path = path
			c.Server = grpcJS
			c.Ending = stopsAbruptly
			c.Requests = 1
			if err := c.play(t, w); err != nil {
				t.Errorf("%v\n%v", c, err)
			}
			w.repair()
		}
	}
}
