//go:build integration

package headless_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
)

// lookupInterval is how long gRPC waits between two DNS lookups of a channel.
const lookupInterval = 30 * time.Second

// controls are the clients without a sidecar against which a history's client is judged. What a direct client loses
// depends on when it last resolved its name, and on the pod that it has picked.
type controls struct {
	// peer starts together with the client.
	peer *client
	// twin restarts at each lookup of the client, so it has the same addresses, and must wait as long for its next lookup.
	twin *client
	// pinned is connected to a pod that stalls, if the client may have picked that pod.
	pinned *client

	// mu guards the fields below.
	mu      sync.Mutex
	lookups []lookup // of the client
	// expectsLookup is set during the steps that can end a connection of the client.
	expectsLookup bool
}

type lookup struct {
	at         time.Time
	addresses  []string
	isFollowed bool // by the twin
}

// connectControls must precede the client's first call.
func (h *history) connectControls() {
	w := h.service.w
	worker := w.worker(h.library, direct)
	h.controls = &controls{
		peer:   w.connectClient(h.library, direct, h.target),
		twin:   &client{w: w, worker: worker, target: h.target, isPaused: true},
		pinned: &client{w: w, worker: worker, target: h.target, isPaused: true},
	}
	w.dns.watch(h.name, func(addresses []string) {
		if h.controls.noteLookup(addresses) {
			prefix := w.dns.addAlias(h.name, addresses)
			h.controls.twin.switchTo(strings.Replace(h.target, "///", "///"+prefix, 1))
		}
	})
}

func (cs *controls) expectLookups(isExpected bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.expectsLookup = isExpected
}

// noteLookup records a query of the client, and reports whether the twin must restart. It does not after a lookup that has
// no cause, because the twin would hide the harm of a needless GOAWAY.
func (cs *controls) noteLookup(addresses []string) (isFollowed bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if len(cs.lookups) > 0 {
		last := cs.lookups[len(cs.lookups)-1]
		elapsed := time.Since(last.at)
		if elapsed < 200*time.Millisecond { // a lookup has several queries
			return false
		}
		wasDeferred := (elapsed - lookupInterval).Abs() < time.Second
		isRetry := len(last.addresses) == 0 && last.isFollowed
		isFollowed = cs.expectsLookup || wasDeferred || isRetry
	}
	cs.lookups = append(cs.lookups, lookup{at: time.Now(), addresses: addresses, isFollowed: isFollowed})
	return isFollowed
}

// describeLookups lists the client's lookups in a period.
func (cs *controls) describeLookups(from, to time.Time) (texts []string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, l := range cs.lookups {
		if l.at.After(from) && l.at.Before(to) {
			texts = append(texts, fmt.Sprintf("%.1fs: %d addresses (twin: %t)", l.at.Sub(from).Seconds(), len(l.addresses), l.isFollowed))
		}
	}
	return texts
}

// pinControl connects a control to a pod that is about to stall, if the client's own choice can fall on that pod. A client
// chooses if it has a direct connection, or gets one because the agent is down.
func (h *history) pinControl(p *pod, o outage) {
	if h.dialing != pickFirst {
		return
	}
	calls := h.client.ended()
	isElsewhere := func(c call) bool { return c.Code == codes.OK && c.Text != p.Pod.Name }
	if o == running && slices.ContainsFunc(calls[max(len(calls)-10, 0):], isElsewhere) {
		return
	}
	h.controls.pinned.switchTo("ipv4:///" + p.address() + "#pick_first")
	h.controls.pinned.call()
}

// unpinControl stops the pinned control once the client no longer waits for a stalled pod.
func (h *history) unpinControl() {
	calls := h.client.ended()
	if len(calls) > 0 && calls[len(calls)-1].Code == codes.OK {
		h.controls.pinned.pause()
	}
}
