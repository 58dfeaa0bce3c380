//go:build integration

package differential_test

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
)

const (
	tcpPreface = "\x00\x01\x02"
	// settingsDelay stands for a round trip, during which a client does not know the server's stream limit.
	settingsDelay = 20 * time.Millisecond
)

// pod serves gRPC, HTTP/1.1 and a binary protocol on the same port.
type pod struct {
	name     string
	service  *service
	revision int
	addrs    []netip.Addr
	isFar    bool // in another zone than the clients

	listeners []net.Listener
	grpc      *grpc.Server
	http      *http.Server
	grpcConns *connQueue
	httpConns *connQueue
}

// start must run in the node's network namespace. The pod is killed when ctx ends.
func (p *pod) start(ctx context.Context) error {
	p.grpc = grpc.NewServer(
		grpc.UnknownServiceHandler(p.serveGRPC),
		grpc.MaxConcurrentStreams(p.service.maxStreams),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}))
	p.grpc.RegisterService(&grpc.ServiceDesc{ServiceName: p.service.grpcName}, nil)
	reflection.Register(p.grpc)
	p.http = &http.Server{Handler: p, ConnContext: func(ctx context.Context, c net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, c)
	}}
	p.grpcConns, p.httpConns = newConnQueue(), newConnQueue()
	go func() { _ = p.grpc.Serve(p.grpcConns) }()
	go func() { _ = p.http.Serve(p.httpConns) }()
	defer func() { context.AfterFunc(ctx, p.stop) }() // after the listeners are recorded
	for _, addr := range p.addrs {
		if addr.Is6() && p.service.family == ipv4Server {
			continue
		}
		for _, port := range []uint16{targetPort, kubeProxyPort} {
			l, err := net.Listen("tcp", netip.AddrPortFrom(addr, port).String())
			if err != nil {
				return err
			}
			p.listeners = append(p.listeners, l)
			go func() {
				for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
					context.AfterFunc(ctx, func() { conn.Close() })
					go p.dispatch(&serverConn{Conn: conn, reader: bufio.NewReader(conn)})
				}
			}()
		}
	}
	return nil
}

func (p *pod) dispatch(conn *serverConn) {
	switch start, _ := conn.reader.Peek(len(tcpPreface)); string(start) {
	case "PRI":
		if p.service.maxStreams > 0 {
			time.Sleep(settingsDelay)
		}
		p.grpcConns.add(conn)
	case tcpPreface:
		p.serveTCP(conn)
	default:
		p.httpConns.add(conn)
	}
}

// stop begins a graceful shutdown. Calls in flight continue.
func (p *pod) stop() {
	for _, l := range p.listeners {
		l.Close()
	}
	p.httpConns.Close()
	p.http.SetKeepAlivesEnabled(false)
	go p.grpc.GracefulStop()
}

type connKey struct{}

// serverConn is a connection whose first bytes have been inspected.
type serverConn struct {
	net.Conn
	reader   *bufio.Reader
	requests int // of HTTP/1.1
}

func (c *serverConn) Read(b []byte) (int, error) { return c.reader.Read(b) }

// connQueue is a listener for the connections of one protocol.
type connQueue struct {
	conns   chan net.Conn
	done    chan struct{}
	closing sync.Once
}

func newConnQueue() *connQueue {
	return &connQueue{conns: make(chan net.Conn), done: make(chan struct{})}
}

func (q *connQueue) add(conn net.Conn) {
	select {
	case q.conns <- conn:
	case <-q.done:
		conn.Close()
	}
}

func (q *connQueue) Accept() (net.Conn, error) {
	select {
	case conn := <-q.conns:
		return conn, nil
	case <-q.done:
		return nil, net.ErrClosed
	}
}

func (q *connQueue) Close() error {
	q.closing.Do(func() { close(q.done) })
	return nil
}

func (q *connQueue) Addr() net.Addr { return &net.TCPAddr{} }
