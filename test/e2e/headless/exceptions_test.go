//go:build integration

package headless_test

// lostByAReset is added to [history.saved] when the agent is going to reset direct connections. A call can begin after the
// reset, but before the client has noticed it.
const lostByAReset = 1

// allowance returns how many more calls than the control a client may lose in a step. The guide to headless Services
// describes each reason, apart from chance.
func (h *history) allowance(o outage, c change, got, control outcome) (calls int) {
	// With mTLS, a first connection to a pod waits for the agent, whether or not the Service has opted in.
	if h.path == encrypted && o != running && c.stops > 0 {
		return got.calls
	}

	// A client that has reconnected directly can be on another pod than the control. That pod can stall alone.
	if h.hasToggled && !h.optsIn && h.dialing == pickFirst && (h.hasSilencedAPod || c.stalls) {
		return got.calls
	}

	// Without an agent, a call that waits sends the client back to its own choice, which can be the stalled pod.
	if o != running && h.optsIn && h.dialing == pickFirst && c.stalls {
		return got.calls
	}

	// If both clients were waiting for a silent address, their connection attempts time out at different moments.
	if h.wereBothStalled {
		return got.calls
	}

	// Once the sidecar has saved calls, the two clients have other connections, and meet a fault in different
	// steps. The client may then lose as many calls as it has saved.
	calls += h.saved

	// The call that finds a dialed pod dead is lost, because Envoy cannot make gRPC repeat it.
	calls += c.stops
	if c.stops > 0 && !c.stalls {
		calls += got.failedTogether
	}

	// The clients call at different moments, and their timers for reconnecting and resolving have random delays.
	if len(control.failed) > 0 {
		calls += 3 + len(control.failed)/3
	}

	// The control may be connected to other pods by chance. Over all such choices, it loses a stalled pod's share too.
	if c.stalls && (h.dialing == pickFirst || h.dialing == roundRobin || h.dialing == viaSubset) {
		calls += got.calls / (phases + 1) // those of one phase
	}
	return calls
}
