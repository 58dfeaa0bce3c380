//go:build integration

package tunnels_test

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestClientSeesHowItsServerEndedATunnel(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	db := n.NewPod("db-1-a", mtls.Strict, declare(5432, 5433))
	l := listen(t, serveEcho(t, db.StartSidecar(), 5432), 5433).(*net.TCPListener)
	t.Cleanup(func() { l.Close() })
	waitConnected(t, web, db.IP+":5432", tunneled)
	open := func() (net.Conn, *net.TCPConn) {
		deadline := time.Now().Add(testbed.Timeout)
		client, err := web.Network.Dial(t.Context(), "tcp", db.IP+":5433")
		must(t, err)
		t.Cleanup(func() { client.Close() })
		must(t, errors.Join(client.SetDeadline(deadline), l.SetDeadline(deadline)))
		server, err := l.AcceptTCP()
		must(t, err)
		_, err = server.Write([]byte{0})
		must(t, err)
		_, err = client.Read([]byte{0})
		must(t, err)
		return client, server
	}

	for _, size := range []int64{12 << 20, 26 << 20} {
		client, server := open()
		go func() {
			_, _ = server.Write(make([]byte, size))
			server.Close()
		}()
		time.Sleep(time.Second) // the reader is slow
		got, err := io.Copy(io.Discard, client)
		if got != size || err != nil {
			t.Errorf("got %d of %d bytes: %v", got, size, err)
		}
	}
	client, aborted := open()
	must(t, errors.Join(aborted.SetLinger(0), aborted.Close()))
	if _, err := io.ReadAll(client); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a reset arrives as %v", err)
	}
}
