//go:build integration

package reset_test

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/reset"
)

// abortAtServer aborts a client's connection at the server's socket.
func (h *host) abortAtServer(c net.Conn) {
	h.t.Helper()
	inbound := reset.Connection{
		Pod:    c.RemoteAddr().(*net.TCPAddr).AddrPort(),
		Remote: c.LocalAddr().(*net.TCPAddr).AddrPort(),
	}
	err := withCapabilities([]int{unix.CAP_BPF, unix.CAP_NET_ADMIN}, func() error {
		sockets, err := h.resetter.Sockets([]reset.Connection{inbound})
		if err != nil || len(sockets) != 1 {
			return errors.Join(err, errors.New("the server's socket was not found"))
		}
		if closed, err := h.resetter.Abort(sockets[0]); !closed {
			return errors.Join(err, errors.New("the server's socket stays open"))
		}
		return nil
	})
	if err != nil {
		h.t.Fatal(err)
	}
}

func TestAbortReachesAnIdleClient(t *testing.T) {
	for _, addrs := range [][2]string{{"10.9.0.1", "10.9.1.1"}, {"2001:db8:9::1", "2001:db8:9:1::1"}} {
		t.Run(addrs[0], func(t *testing.T) {
			h, addr := newHost(t), net.JoinHostPort(addrs[1], "80")
			client := h.pod("client0", false, addrs[0])
			h.echo(h.pod("server0", false, addrs[1]), addr)
			aborted, stays := h.dial(client, addr), h.dial(client, addr)
			// A keepalive probe would cause a reset too.
			if err := aborted.(*net.TCPConn).SetKeepAlive(false); err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond) // and so would a delayed ACK
			h.abortAtServer(aborted)
			if err := <-read(aborted); !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("the idle client gets %v, want %v", err, syscall.ECONNRESET)
			}
			h.answers(stays)
		})
	}
}

func TestAbortIfIdleSparesAConnectionThatSendsAfterTheCheck(t *testing.T) {
	h := newHost(t)
	client := h.pod("client0", false, "10.9.0.1")
	h.echo(h.pod("server0", false, "10.9.1.1"), "10.9.1.1:80")
	c := h.dial(client, "10.9.1.1:80")
	sockets, err := h.resetter.Sockets([]reset.Connection{{
		Pod:    c.LocalAddr().(*net.TCPAddr).AddrPort(),
		Remote: c.RemoteAddr().(*net.TCPAddr).AddrPort(),
	}})
	if err != nil || len(sockets) != 1 {
		t.Fatalf("found %d sockets: %v", len(sockets), err)
	}
	for name, isIdle := range map[string]func() bool{
		"busy at the check":    func() bool { return false },
		"busy after the check": func() bool { h.answers(c); return true },
	} {
		if closed, err := h.resetter.AbortIfIdle(sockets[0], isIdle); closed || !errors.Is(err, reset.ErrInUse) {
			t.Fatalf("%s: got %v, %v; want %v", name, closed, err, reset.ErrInUse)
		}
		h.answers(c)
	}
	if closed, err := h.resetter.AbortIfIdle(sockets[0], func() bool { return true }); !closed {
		t.Fatalf("the idle connection stays open: %v", err)
	}
	if err := <-read(c); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the idle client gets %v, want %v", err, syscall.ECONNRESET)
	}
}

func TestAbortEndsABusyConnection(t *testing.T) {
	h := newHost(t)
	client := h.pod("client0", false, "10.9.0.1")
	h.echo(h.pod("server0", false, "10.9.1.1"), "10.9.1.1:80")
	for range 20 {
		c, ended := h.dial(client, "10.9.1.1:80"), make(chan error, 2)
		go func() {
			var err error
			for chunk := make([]byte, 1<<10); err == nil; { // until the deadline
				_, err = c.Write(chunk)
			}
			ended <- err
		}()
		if _, err := io.CopyN(io.Discard, c, 1<<20); err != nil {
			t.Fatal(err)
		}
		go func() {
			_, err := io.Copy(io.Discard, c)
			ended <- err
		}()
		h.abortAtServer(c)
		if err := errors.Join(<-ended, <-ended); !errors.Is(err, syscall.ECONNRESET) {
			t.Fatalf("the busy client gets %v, want %v", err, syscall.ECONNRESET)
		}
	}
}
