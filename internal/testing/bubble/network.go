package bubble

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"google.golang.org/grpc/test/bufconn"
)

const (
	bufferSize = 256 << 10 // of each direction of a connection
	firstPort  = 40000
)

type network struct {
	mu        sync.Mutex
	listeners map[string]*listener // by address
	ports     uint16               // how many were assigned
}

// Listen is [net.Listen] for "unix", and for "tcp" with an IP address. Within [Run], the listener is in memory.
func Listen(protocol, address string) (net.Listener, error) {
	n := current.Load()
	if n == nil {
		return net.Listen(protocol, address)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	l := &listener{Listener: bufconn.Listen(bufferSize), addr: &net.UnixAddr{Net: protocol, Name: address}}
	if protocol == "tcp" {
		at, err := netip.ParseAddrPort(address)
		if err != nil {
			return nil, err
		}
		n.ports++
		l.addr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(at.Addr(), cmp.Or(at.Port(), firstPort+n.ports)))
	}
	n.listeners[l.addr.String()] = l
	return l, nil
}

// Dial connects to a listener of [Listen]. Within [Run], it blocks until the listener accepts.
func Dial(ctx context.Context, protocol, address string) (net.Conn, error) {
	n := current.Load()
	if n == nil {
		return new(net.Dialer).DialContext(ctx, protocol, address)
	}
	n.mu.Lock()
	l := n.listeners[address]
	n.mu.Unlock()
	if l != nil {
		if conn, err := l.DialContext(ctx); err == nil || ctx.Err() != nil {
			return conn, err
		}
	}
	return nil, &net.OpError{Op: "dial", Net: protocol, Err: syscall.ECONNREFUSED}
}

// DialTCP is [Dial] for a TCP address.
func DialTCP(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	return Dial(ctx, "tcp", to.String())
}

// Dialer returns a function for grpc.WithContextDialer that always connects to the listener.
func Dialer(l net.Listener) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, _ string) (net.Conn, error) {
		return Dial(ctx, l.Addr().Network(), l.Addr().String())
	}
}

type listener struct {
	*bufconn.Listener
	addr net.Addr
}

func (l *listener) Addr() net.Addr { return l.addr }
