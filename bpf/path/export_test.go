//go:build integration

package path

// Events returns the file descriptor of the change notification socket.
func (m *Map) Events() int { return m.events.GetFd() }

// Discard clears the cache, as a change does.
func (m *Map) Discard() { m.discard() }
