package rig

import "testing"

// StartDaemon starts a server in the namespace, and stops it when the test ends. If the test fails, the tail of the
// server's output is logged under name.
func (n *Network) StartDaemon(t testing.TB, name, dir string, command ...string) {
	t.Helper()
	p, err := StartAt(Location{network: n}, dir, name, command[0], command[1:]...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("tail of %s's log:\n%s", name, p.Tail())
		}
		p.Stop()
	})
}
