//go:build integration

package headless_test

// lostByAReset is the call that can begin after the agent has reset a direct connection, but before the client has noticed.
const lostByAReset = 1

// exception allows a client to lose some more calls than its controls in a step. The guide to headless Services describes
// each one.
type exception struct {
	name  string
	calls func(h *history, step int, got outcome) int
}

var exceptions = []exception{
	{
		name: "a dialed pod dies",
		calls: func(h *history, i int, got outcome) int {
			s := h.steps[i]
			if !s.isRedirected || s.stops == 0 || (h.dialing != onePod && h.dialing != addresses) {
				return 0
			}
			return s.stops
		},
	},
}
