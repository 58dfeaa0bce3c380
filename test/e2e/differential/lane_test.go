//go:build integration

package differential_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// lane is one way to reach a server. It has its own port, and carries one conversation at a time, so the server knows
// its part without reading anything.
type lane struct {
	name                string
	port                int32
	isGRPC, byClusterIP bool
	isOnlyMarked        bool // the port declares no gRPC service, so its server may speak first
}

var lanes = []lane{
	{name: "tcp-pod", port: 7000},
	{name: "tcp-service", port: 7001, byClusterIP: true},
	{name: "grpc-pod", port: 7002, isGRPC: true},
	{name: "grpc-service", port: 7003, isGRPC: true, byClusterIP: true},
	{name: "marked-service", port: 7004, isGRPC: true, byClusterIP: true, isOnlyMarked: true},
}

// transcript is the result of a conversation.
type transcript struct {
	clientErr, serverErr error
	isTunneled           bool
}

func (tr transcript) err() error {
	var errs []error
	if tr.clientErr != nil {
		errs = append(errs, fmt.Errorf("client: %w", tr.clientErr))
	}
	if tr.serverErr != nil {
		errs = append(errs, fmt.Errorf("server: %w", tr.serverErr))
	}
	return errors.Join(errs...)
}

// converse plays both sides of a conversation.
func (p *podPair) converse(ctx context.Context, l lane, c conversation) (tr transcript) {
	var listener net.Listener
	if tr.serverErr = p.server.Network.Do(func() (err error) {
		listener, err = net.Listen("tcp", p.address(false, l.port))
		return err
	}); tr.serverErr != nil {
		return tr
	}
	// A second Close would return before the first has freed the port for the next conversation.
	closeListener := sync.OnceFunc(func() { listener.Close() })
	defer closeListener()
	ctx, cancel := context.WithTimeout(ctx, testbed.Timeout)
	defer cancel()
	context.AfterFunc(ctx, closeListener)

	served := make(chan error)
	go func() {
		conn, err := p.accept(listener)
		if err == nil {
			tr.isTunneled = peerIP(conn) == p.server.IP
			err = c.Server.play(conn.(*net.TCPConn), c.Client)
		}
		served <- err
	}()
	conn, err := p.caller.Network.Dial(ctx, "tcp", p.address(l.byClusterIP, l.port))
	if err == nil {
		err = c.Client.play(conn.(*net.TCPConn), c.Server)
	}
	if err != nil {
		cancel()
	}
	tr.clientErr, tr.serverErr = err, <-served
	return tr
}

// accept returns the caller's connection, and closes the agent's reflection queries.
func (p *podPair) accept(listener net.Listener) (net.Conn, error) {
	for {
		conn, err := listener.Accept()
		if err != nil || peerIP(conn) == p.caller.IP || peerIP(conn) == p.server.IP {
			return conn, err
		}
		conn.Close()
	}
}

func peerIP(conn net.Conn) string { return conn.RemoteAddr().(*net.TCPAddr).IP.String() }
