package bubble

import (
	"context"
	"net"
	"sync"
)

// PipeListener accepts connections that a test creates itself, usually by wrapping an end of a [net.Pipe]. It also works
// outside [Run].
type PipeListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// NewPipeListener returns a listener that reports addr as its address.
func NewPipeListener(addr net.Addr) *PipeListener {
	return &PipeListener{addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// Offer blocks until the listener accepts the server's end of a connection.
func (l *PipeListener) Offer(ctx context.Context, server net.Conn) error {
	select {
	case l.conns <- server:
		return nil
	case <-l.closed:
		return net.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Accept returns the next connection that is offered.
func (l *PipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close makes Accept and Offer fail. It is idempotent.
func (l *PipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr returns the listener's address.
func (l *PipeListener) Addr() net.Addr { return l.addr }
