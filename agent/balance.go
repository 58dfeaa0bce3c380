package agent

import "github.com/fingerpost/fingerpost/internal/callstats"

// pools returns the pools that this node's sidecars have called recently.
func (a *Agent) pools() []callstats.Pool { return nil }
