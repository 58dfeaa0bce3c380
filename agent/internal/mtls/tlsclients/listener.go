package tlsclients

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/budget/intake"
	"github.com/fingerpost/fingerpost/internal/controller/client"
	"github.com/fingerpost/fingerpost/internal/controller/protocol"
)

const (
	// connectTimeout limits the time for a connection's handshake, and for its first request after that.
	connectTimeout = 10 * time.Second
	// maxAddressHandshakes limits concurrent handshakes per remote address. Excess connections are closed. Handshakes
	// are also charged to the budget.
	maxAddressHandshakes = 64
	// maxHandshakeBytes limits what a client sends before its handshake is complete. It takes about 4 KiB.
	maxHandshakeBytes = 32 << 10
)

// listen opens the port with SO_REUSEPORT, so that the old and new agent can overlap during an upgrade.
func listen(ctx context.Context, address string) (net.Listener, error) {
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		var failed error
		err := raw.Control(func(fd uintptr) { failed = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1) })
		return errors.Join(err, failed)
	}}
	return config.Listen(ctx, "tcp", address)
}

// dispatcher accepts connections and routes each one to the right server.
type dispatcher struct {
	listener            net.Listener
	config              *tls.Config
	ads, unknown, admin *queue
	refused             func(address, reason string)
	budget              *intake.Budget
	tenantAt            func(netip.Addr) intake.Tenant

	// mu guards handshakes.
	mu         sync.Mutex
	handshakes map[netip.Addr]int
}

// run returns once the listener is closed and all handshakes have finished.
func (d *dispatcher) run() {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		conn, err := d.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example, too many open files
			time.Sleep(10 * time.Millisecond)
			continue
		}
		address := conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr()
		if !d.begin(address) {
			_ = conn.Close()
			continue
		}
		running.Go(func() {
			defer d.end(address)
			d.dispatch(conn, address)
		})
	}
}

func (d *dispatcher) begin(address netip.Addr) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.handshakes[address] >= maxAddressHandshakes {
		return false
	}
	d.handshakes[address]++
	return true
}

func (d *dispatcher) end(address netip.Addr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.handshakes[address]--; d.handshakes[address] == 0 {
		delete(d.handshakes, address)
	}
}

// handshakeConn fails once it has read too much before the end of the handshake.
type handshakeConn struct {
	net.Conn
	left   int // bytes
	isDone bool
}

var errHandshakeTooLarge = errors.New("the TLS handshake is too large")

func (c *handshakeConn) Read(p []byte) (int, error) {
	if c.isDone {
		return c.Conn.Read(p)
	}
	if c.left == 0 {
		return 0, errHandshakeTooLarge
	}
	n, err := c.Conn.Read(p[:min(len(p), c.left)])
	c.left -= n
	return n, err
}

func (d *dispatcher) handshake(raw net.Conn, address netip.Addr) (*tls.Conn, error) {
	end, err := d.budget.BeginHandshake(raw, d.tenantAt(address), maxHandshakeBytes)
	if err != nil {
		return nil, err
	}
	defer end()
	limited := &handshakeConn{Conn: raw, left: maxHandshakeBytes}
	conn := tls.Server(limited, d.config)
	_ = conn.SetDeadline(time.Now().Add(connectTimeout))
	if err := conn.Handshake(); err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Time{})
	limited.isDone = true
	return conn, nil
}

func (d *dispatcher) dispatch(raw net.Conn, address netip.Addr) {
	conn, err := d.handshake(raw, address)
	if err != nil {
		_ = raw.Close()
		return
	}
	state := conn.ConnectionState()
	switch {
	case client.IsController(&state):
		d.admin.put(conn)
	case len(state.PeerCertificates) > 0:
		d.refused(conn.RemoteAddr().String(), "only the controller may present a client certificate; pods must send a token")
		_ = conn.Close()
	case state.ServerName == protocol.UnknownServerName:
		d.unknown.put(conn)
	default:
		d.ads.put(conn)
	}
}

// queue is a [net.Listener] for connections that were accepted elsewhere.
type queue struct {
	address net.Addr
	conns   chan net.Conn
	closed  chan struct{}
	close   func()
}

func newQueue(address net.Addr) *queue {
	q := &queue{address: address, conns: make(chan net.Conn), closed: make(chan struct{})}
	q.close = sync.OnceFunc(func() { close(q.closed) })
	return q
}

func (q *queue) put(conn net.Conn) {
	select {
	case q.conns <- conn:
	case <-q.closed:
		_ = conn.Close()
	}
}

func (q *queue) Accept() (net.Conn, error) {
	select {
	case conn := <-q.conns:
		return conn, nil
	case <-q.closed:
		return nil, net.ErrClosed
	}
}

func (q *queue) Close() error   { q.close(); return nil }
func (q *queue) Addr() net.Addr { return q.address }
