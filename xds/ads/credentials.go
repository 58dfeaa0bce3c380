package ads

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"

	"github.com/fingerpost/fingerpost/xds/ads/internal/limit"
)

// Credentials make the server of [NewGRPCServer] authenticate its callers. They change
// nothing on the wire. A caller that is not authenticated at first is tried again for each
// stream. Servers with the same Credentials share the bounds on connections.
func Credentials(a Authenticator) credentials.TransportCredentials {
	return callerCredentials{insecure.NewCredentials(), a, &limit.Connections{}}
}

type callerCredentials struct {
	credentials.TransportCredentials
	authenticator Authenticator
	connections   *limit.Connections
}

// connection is the [credentials.AuthInfo] of a connection.
type connection struct {
	credentials.CommonAuthInfo
	authenticator Authenticator
	conn          net.Conn
	caller        atomic.Pointer[Caller] // the latest answer of the authenticator
}

func (*connection) AuthType() string { return "kernel" }

// authenticate returns the caller. An authenticated caller stays the same: the socket
// belongs to its network namespace as long as it is open.
func (c *connection) authenticate() Caller {
	if known := c.caller.Load(); known != nil && known.Pod != "" {
		return *known
	}
	caller := c.authenticator.Prove(c.conn)
	c.caller.Store(&caller)
	return caller
}

func (c callerCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	info := &connection{CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.NoSecurity}, authenticator: c.authenticator, conn: conn}
	// The caller is authenticated here, since its process may have ended when the first
	// request is read.
	caller := info.authenticate()
	owner := caller.Pod
	if owner == "" && caller.Network != 0 {
		owner = fmt.Sprint(caller.Network)
	} else if remote, ok := conn.RemoteAddr().(*net.TCPAddr); owner == "" && ok {
		owner = remote.IP.String()
	}
	conn, err := c.connections.Add(conn, owner)
	return conn, info, err
}

func (c callerCredentials) Clone() credentials.TransportCredentials { return c }

// connectionOf returns the connection of a call; nil without [Credentials].
func connectionOf(ctx context.Context) *connection {
	if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.AuthInfo.(*connection); ok {
			return c
		}
	}
	return nil
}
