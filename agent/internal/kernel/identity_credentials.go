package kernel

import (
	"context"
	"net"

	"google.golang.org/grpc/credentials"

	"github.com/fingerpost/fingerpost/xds/ads"
)

// Credentials returns [ads.Credentials] that identify the pod behind each connection.
//
// A connection must first be authenticated before the server reads from it. It therefore keeps the methods that were
// available when it was accepted, and is closed when a retry has opened better ones. Its client then reconnects.
func (a *Authenticator) Credentials() credentials.TransportCredentials {
	return identityCredentials{TransportCredentials: ads.Credentials(connProver{}), authenticator: a}
}

type identityCredentials struct {
	credentials.TransportCredentials
	authenticator *Authenticator
}

func (c identityCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	accepted := &identityConn{Conn: raw, state: c.authenticator.current.Load()}
	accepted.stopWatching = context.AfterFunc(accepted.state.ctx, func() { _ = raw.Close() })
	conn, info, err := c.TransportCredentials.ServerHandshake(accepted)
	if err != nil {
		accepted.stopWatching()
	}
	return conn, info, err
}

func (c identityCredentials) Clone() credentials.TransportCredentials { return c }

// identityConn is a connection with the authenticator's state at the time when it was accepted.
type identityConn struct {
	net.Conn
	state        *identityState
	stopWatching func() bool
}

func (c *identityConn) Close() error {
	c.stopWatching()
	return c.Conn.Close()
}

// connProver is the [ads.Authenticator] for an identityConn.
type connProver struct{}

func (connProver) Prove(conn net.Conn) ads.Caller {
	accepted := conn.(*identityConn)
	return accepted.state.prove(accepted.Conn)
}
