package peer

import (
	"context"
	"net"

	"github.com/fingerpost/fingerpost/nodecache"
)

// DialBy sets the function that opens connections, before the first use.
func (t *Transport) DialBy(dial func(context.Context, string) (net.Conn, error)) {
	t.pool.Dial = dial
}

// Head returns the node whose agent is responsible for the owner, assuming that all are reachable.
func Head(key nodecache.OwnerKey, nodes ...string) string {
	return firstNode(key, nodes, func(string) bool { return true })
}
