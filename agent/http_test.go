package agent_test

import (
	"bufio"
	"errors"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/agent"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// Every client that reaches the node can connect to the HTTP address, so its connections are
// limited.
func TestHTTPAddressLimitsItsConnections(t *testing.T) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := newTestNode(t)
	s.config.HTTPAddress = free.Addr().String()
	_ = free.Close()
	s.start()
	dial := func() net.Conn {
		t.Helper()
		var c net.Conn
		rig.Eventually(t, soon, func() (err error) {
			c, err = net.Dial("tcp", s.config.HTTPAddress)
			return err
		})
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	send := func(c net.Conn) error {
		_, err := c.Write([]byte("GET /live HTTP/1.1\r\nHost: agent\r\n\r\n"))
		return err
	}
	answer := func(c net.Conn, within time.Duration) error {
		_ = c.SetReadDeadline(time.Now().Add(within))
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		if err != nil {
			return err
		}
		if resp.StatusCode != http.StatusOK {
			return errors.New(resp.Status)
		}
		return resp.Body.Close()
	}
	var open []net.Conn
	for range agent.MaxHTTPConnections {
		c := dial()
		if err := errors.Join(send(c), answer(c, soon)); err != nil {
			t.Fatal(err)
		}
		open = append(open, c)
	}
	further := dial()
	if err := send(further); err != nil {
		t.Fatal(err)
	}
	if err := answer(further, 100*time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("beside %d connections a further one gets %v, want no answer", len(open), err)
	}
	_ = open[0].Close()
	if err := answer(further, soon); err != nil {
		t.Errorf("once a connection has ended, a further one gets %v", err)
	}
	_ = open[1].Close()
	h2 := dial()
	if _, err := h2.Write([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	_ = h2.SetReadDeadline(time.Now().Add(soon))
	if line, err := bufio.NewReader(h2).ReadString('\n'); err != nil || !strings.HasPrefix(line, "HTTP/1.1 4") {
		t.Errorf("HTTP/2 gets %q, %v, want an error of HTTP/1", line, err)
	}
}
