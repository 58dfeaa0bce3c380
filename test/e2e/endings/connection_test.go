//go:build integration

package endings_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

type party string

const (
	client party = "client"
	server party = "server"
)

// A connection is a history of one TCP connection of another protocol. One party sends and ends the connection. The
// other reads to the end. After a half-close, it replies and closes.
type connection struct {
	Path    path
	Ender   party
	Ending  ending
	Sent    int
	Replied int
	// IsSudden makes the client send its first line with the rest, while its sidecars are paused.
	IsSudden       bool
	ReaderIsBehind bool
	// ReaderHasClosed makes the reader half-close before it reads, in place of a reply.
	ReaderHasClosed bool
	SmallBuffers    bool
}

func (c connection) String() string {
	type fields connection
	return fmt.Sprintf("%+v", fields(c))
}

func (c connection) route() path { return c.Path }

func generateConnection(r *rand.Rand) connection {
	size := func() int { return pick(r, 0, 1, 200, 3000, 100_000, 1_000_000, 20_000_000) }
	c := connection{
		Path:           pick(r, tunnel, tunnel, grpcTunnel, grpcTunnel, passedThrough, passedThrough, fallback),
		Ender:          pick(r, client, server),
		Sent:           size(),
		ReaderIsBehind: r.IntN(2) == 0,
		SmallBuffers:   r.IntN(3) == 0,
	}
	endings := []ending{finishes, finishes, halfCloses, halfCloses, resets}
	if c.Path != fallback { // the sidecar could not start again
		endings = append(endings, losesSidecar)
	}
	c.Ending = pick(r, endings...)
	c.ReaderHasClosed = c.Ending != halfCloses && r.IntN(3) == 0
	if c.Ending == halfCloses {
		c.Replied = size()
	}
	c.IsSudden = c.Ender == client && !c.isAbrupt() && !c.ReaderHasClosed && c.Sent <= 3000 && r.IntN(2) == 0
	return c
}

func (c connection) isAbrupt() bool { return c.Ending == resets || c.Ending == losesSidecar }

// data returns the bytes that a party sends.
func data(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

// A transcript has what each party read, and what followed it.
type transcript struct{ Reader, Ender string }

// readToEnd describes what a connection delivers.
func readToEnd(conn net.Conn, want []byte) string {
	got, err := io.ReadAll(conn)
	amount := "wrong bytes"
	if bytes.Equal(got, want) {
		amount = "all"
	} else if bytes.HasPrefix(want, got) {
		amount = "a part"
	}
	switch {
	case err == nil:
		return amount + ", then a close"
	case errors.Is(err, os.ErrDeadlineExceeded):
		return amount + ", then silence"
	}
	return amount + ", then an error"
}

// dial sends a first line, by which accept finds the connection.
func dial(t *testing.T, from *testbed.TLSPod, address, line string) *net.TCPConn {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	conn, err := from.Network.Dial(ctx, "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(patience))
	_, _ = io.WriteString(conn, line)
	return conn.(*net.TCPConn)
}

// accept skips other connections, such as those of the agent and of earlier histories.
func accept(t *testing.T, l *net.TCPListener, line string, timeout time.Duration) (*net.TCPConn, error) {
	_ = l.SetDeadline(time.Now().Add(timeout))
	for {
		conn, err := l.AcceptTCP()
		if err != nil {
			return nil, fmt.Errorf("the server got no connection: %w", err)
		}
		t.Cleanup(func() { conn.Close() })
		_ = conn.SetDeadline(time.Now().Add(timeout))
		first := make([]byte, len(line))
		if _, err := io.ReadFull(conn, first); err == nil && string(first) == line {
			return conn, conn.SetDeadline(time.Now().Add(patience))
		}
		conn.Close()
	}
}

func newLine() string { return fmt.Sprintf("*%016x\r\n", rand.Uint64()) }

// sendAndEnd is the part of the party that ends the connection. lose kills its sidecar, and is nil for the control.
func (c connection) sendAndEnd(conn *net.TCPConn, lose func()) {
	if c.ReaderHasClosed {
		_, _ = io.Copy(io.Discard, conn)
	}
	if c.isAbrupt() { // the rest is for a reader that is behind
		_ = conn.SetWriteDeadline(time.Now().Add(settleTime / 2))
	}
	_, _ = conn.Write(data(c.Sent))
	switch {
	case c.Ending == halfCloses:
		_ = conn.CloseWrite()
	case c.Ending == losesSidecar && lose != nil:
		lose()
	case c.isAbrupt():
		_ = conn.SetLinger(0)
		conn.Close()
	default:
		conn.Close()
	}
}

func (c connection) readAndReply(conn *net.TCPConn) string {
	defer conn.Close()
	if c.ReaderHasClosed {
		_ = conn.CloseWrite()
	}
	if c.ReaderIsBehind {
		time.Sleep(2 * settleTime)
	}
	got := readToEnd(conn, data(c.Sent))
	_, _ = conn.Write(data(c.Replied))
	return got
}

// run plays the history from a pod. For the control, that is the server's own.
func (c connection) run(t *testing.T, w *world, l *net.TCPListener, isControl bool) (tr transcript, err error) {
	pods := w.pair(c.Path)
	from, address, lose := pods.server, controlAddress(c.Path), func() {}
	if isControl {
		lose = nil
	} else {
		from, address = pods.caller, w.address(c.Path)
		lose = func() { killSidecar(pods.caller) }
		if c.Ender == server && c.Path.usesTLS() {
			lose = func() { killSidecar(pods.server) }
		}
	}

	line := newLine()
	resume := func() {}
	if c.IsSudden && !isControl {
		resume = pause(pods.caller, pods.server)
	}
	ender := dial(t, from, address, line)
	if c.IsSudden {
		c.sendAndEnd(ender, nil)
		resume()
	}
	reader, err := accept(t, l, line, patience)
	if err != nil {
		return tr, err
	}
	if c.Ender == server {
		ender, reader = reader, ender
	}
	if c.isAbrupt() {
		time.Sleep(settleTime / 3) // a tunnel has its marks after one round trip
	}

	var running sync.WaitGroup
	running.Go(func() {
		if !c.IsSudden {
			c.sendAndEnd(ender, lose)
		}
		if c.Ending == halfCloses {
			tr.Ender = readToEnd(ender, data(c.Replied))
		}
	})
	tr.Reader = c.readAndReply(reader)
	running.Wait()
	return tr, nil
}

// pause stands for busy sidecars, which find a connection's data and its close together.
func pause(pods ...*testbed.TLSPod) (resume func()) {
	signal := func(s syscall.Signal) {
		for _, p := range pods {
			if p.Sidecar != nil {
				_ = syscall.Kill(p.Sidecar.Pid(), s)
			}
		}
	}
	signal(syscall.SIGSTOP)
	return func() { signal(syscall.SIGCONT) }
}

// withoutAmounts returns what must agree after an abrupt ending, where the amount depends on the buffers on the way.
func (tr transcript) withoutAmounts() transcript {
	if tr.Reader == "all, then an error" {
		tr.Reader = "a part, then an error"
	}
	return tr
}

func (c connection) play(t *testing.T, w *world) error {
	pods := w.pair(c.Path)
	if c.SmallBuffers {
		for _, p := range []*testbed.TLSPod{pods.caller, pods.server} {
			p.Network.Sysctl(t, "ipv4/tcp_wmem", "4096 16384 16384")
			defer p.Network.Sysctl(t, "ipv4/tcp_wmem", "4096 16384 4194304")
		}
	}
	l := rig.Listen(t, pods.server.Network, fmt.Sprint(":", c.Path.port())).(*net.TCPListener)
	defer l.Close()
	rig.Eventually(t, testbed.Timeout, func() error { // a sidecar may just have restarted
		line := newLine()
		conn := dial(t, pods.caller, w.address(c.Path), line)
		defer conn.Close()
		if !conn.LocalAddr().(*net.TCPAddr).IP.IsLoopback() {
			return errors.New("the connection is not redirected")
		}
		_, err := accept(t, l, line, 2*time.Second)
		return err
	})

	control, err := c.run(t, w, l, true)
	if err != nil {
		t.Fatal("control: ", err)
	}
	proxied, err := c.run(t, w, l, false)
	if c.isAbrupt() {
		control, proxied = control.withoutAmounts(), proxied.withoutAmounts()
	}
	if err == nil && proxied != control {
		err = fmt.Errorf("got %+v, but a direct connection gave %+v", proxied, control)
	}
	return err
}
