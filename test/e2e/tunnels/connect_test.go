//go:build integration

package tunnels_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestTunnelsUseConnectWhileAServiceHasAnOlderSidecar(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	db, web := startDatabase(n, "db-2-a", mtls.Strict), n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	old := n.NewPod("db-1-a", mtls.Strict, declare(5432), testbed.WithBootstrapVersion("4")).StartSidecar()
	address := n.Expose("db", servicePort("sql", 5432), db, serveEcho(t, old, 5432).SetReady()) + ":5432"
	waitEndpoint := func(suffix, endpoint string) {
		t.Helper()
		pattern := regexp.MustCompile(`tunnel/[0-9.]+` + suffix + `::` + endpoint)
		rig.Eventually(t, testbed.Timeout, func() error {
			if !pattern.MatchString(web.Sidecar.Admin(t, "/clusters")) {
				return fmt.Errorf("no endpoint matches %s", pattern)
			}
			return nil
		})
	}
	reachOld := func() (c *connection) {
		rig.Eventually(t, testbed.Timeout, func() (err error) {
			if c, err = connect(t, web, address, ""); err == nil && c.pod != old.Pod.Name {
				err = errors.New("the connection did not reach the older sidecar")
			}
			return err
		})
		return c
	}
	n.API.SetReady(t, old.Pod, false)
	waitConnected(t, web, address, tunneled)
	waitEndpoint("/raw", db.IP)
	raw := waitConnected(t, web, address, tunneled)

	t.Log("the sidecar gets the cluster for CONNECT before it needs it")
	n.API.SetReady(t, old.Pod, true)
	waitEndpoint("", old.IP)
	stream := reachOld()

	n.API.SetReady(t, old.Pod, false)
	waitEndpoint("/raw", db.IP)
	checkConnected(t, web, address, tunneled)
	for _, c := range []*connection{raw, stream} {
		c.checkEchoes(t)
		if rest, err := c.finish(); rest != "bye" || err != nil {
			t.Errorf("the connection to %s ends with %q: %v", c.pod, rest, err)
		}
	}
}

func TestClientSeesHowItsServerEndedATunnel(t *testing.T) {
	n := testbed.NewTLSNode(t, nil)
	web := n.NewPod("web-1-a", mtls.Strict).StartSidecar()
	for _, version := range []string{"4", "5"} {
		db := n.NewPod("db-"+version+"-a", mtls.Strict, declare(5432, 5433), testbed.WithBootstrapVersion(version))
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
			// CONNECT can truncate what exceeds its window, but the client must notice.
			isTruncated := version == "4" && size > 16<<20 && errors.Is(err, syscall.ECONNRESET)
			if (got != size || err != nil) && !isTruncated {
				t.Errorf("version %s: got %d of %d bytes: %v", version, got, size, err)
			}
		}
		if version == "4" {
			continue // its sidecar turns the application's reset into an ordinary end
		}
		client, aborted := open()
		must(t, errors.Join(aborted.SetLinger(0), aborted.Close()))
		if _, err := io.ReadAll(client); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("version %s: a reset arrives as %v", version, err)
		}
	}
}
