package health

import (
	"maps"
	"sync"
)

// The components that more than one package names. Each [Feature] is a component as well.
const (
	Calls      = "calls"
	Checkpoint = "checkpoint"
	Locality   = "locality"
	Observe    = "observe"
	Path       = "path"
	Priority   = "sidecar-priority"
	Reset      = "reset"
	Scale      = "scale"
	Sizing     = "sizing"
	Sockets    = "sockets"
	Takeover   = "takeover"
	TLSClients = "tls-clients"
)

// Registry has the state of each component of an agent. The zero value is ready to use, and it is safe for concurrent
// use.
type Registry struct {
	// mu guards states.
	mu     sync.Mutex
	states map[string]State
}

// Set sets the state of a component, and reports whether the state has changed.
func (r *Registry) Set(component string, state State) (changed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.states == nil {
		r.states = map[string]State{}
	}
	changed = r.states[component] != state
	r.states[component] = state
	return changed
}

// Get returns the state of a component.
func (r *Registry) Get(component string) State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.states[component]
}

// All returns a copy of all states.
func (r *Registry) All() map[string]State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.states)
}
