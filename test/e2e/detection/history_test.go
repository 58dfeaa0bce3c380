//go:build integration

package detection_test

import (
	"math/rand/v2"
	"time"
)

// history is what happens to one Service with an unmarked port.
type history struct {
	seed uint64
	pods int
	// pauses has the time between calls for each of the workload's channels that keep calling.
	pauses []time.Duration
	// transfers each have their own channel, and last until the end.
	transfers []transfer
	// busy has channels that always have a call in flight.
	busy []busyChannel
	// hasJobs is set if two pods without a controller call the Service, one after the other.
	hasJobs bool
	// hasStranger is set if a pod of another namespace makes one call.
	hasStranger bool
	// optOutPatch is applied to the Service near the end. It may be empty.
	optOutPatch string
}

// transfer is one long call.
type transfer struct {
	method  string
	earlier int           // short calls before it, such as a login
	size    int           // of each message
	gap     time.Duration // between messages
}

// busyChannel makes slow calls from several workers, or quick ones beside an idle watch.
type busyChannel struct {
	workers int // 0 for the watch
	pause   time.Duration
}

var optOutPatches = []string{
	"",
	`{"spec":{"ports":[{"port":50051,"appProtocol":"tcp"}]}}`,
	`{"spec":{"sessionAffinity":"ClientIP"}}`,
	`{"spec":{"ports":[{"port":50051,"appProtocol":"http"}]}}`,
}

func generate(seed uint64) history {
	r := rand.New(rand.NewPCG(seed, 0))
	h := history{seed: seed, pods: 1 + int(seed%3), optOutPatch: pick(r, optOutPatches...)}
	for range r.IntN(3) {
		h.pauses = append(h.pauses, pick(r, 50*time.Millisecond, 150*time.Millisecond, 400*time.Millisecond))
	}
	for range 1 + r.IntN(2) {
		h.transfers = append(h.transfers, transfer{
			method:  pick(r, download, download, upload, idleWatch),
			earlier: pick(r, 0, 1, 3, 20),
			size:    pick(r, 10, 2_000, 40_000),
			gap:     pick(r, 100*time.Millisecond, 700*time.Millisecond, 4*time.Second),
		})
	}
	for range r.IntN(2) {
		h.busy = append(h.busy, busyChannel{workers: pick(r, 0, 1, 4, 8), pause: pick(r, 0, 20*time.Millisecond)})
	}
	h.hasJobs = r.IntN(4) == 0
	h.hasStranger = r.IntN(3) == 0
	if h.hasStranger && r.IntN(2) == 0 {
		h.pauses = nil // only the stranger speaks HTTP/2
		h.transfers, h.busy = nil, nil
	}
	return h
}

func pick[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }
