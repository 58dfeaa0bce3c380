//go:build integration

// Package tunnels_test covers the connections that sidecars do not parse: tunnels, pass-through, and pod IPs.
package tunnels_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

func TestMain(m *testing.M) { testbed.Main(m) }

const cartService = "shop.v1.Cart"

// How a connection arrives at a server.
const (
	tunneled  = "tunneled"
	plaintext = "plaintext"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// declare adds unnamed container ports to a pod.
func declare(ports ...int32) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		for _, port := range ports {
			p.Spec.Containers[0].Ports = append(p.Spec.Containers[0].Ports, corev1.ContainerPort{ContainerPort: port})
		}
	}
}

func servicePort(name string, port int32) corev1.ServiceSpec {
	return corev1.ServiceSpec{Ports: []corev1.ServicePort{{Name: name, Port: port}}}
}

func listen(t *testing.T, p *testbed.TLSPod, port int) net.Listener {
	t.Helper()
	return rig.Listen(t, p.Network, fmt.Sprint(p.IP, ":", port))
}

// serveEcho starts servers that speak first, with the pod's name and how the connection arrived. They then echo, and
// end with "bye" once the client has finished.
func serveEcho(t *testing.T, p *testbed.TLSPod, ports ...int) *testbed.TLSPod {
	t.Helper()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, port := range ports {
		l := listen(t, p, port)
		context.AfterFunc(t.Context(), func() { l.Close() })
		running.Go(func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				running.Go(func() { echo(t.Context(), p, c) })
			}
		})
	}
	return p
}

func echo(ctx context.Context, p *testbed.TLSPod, c net.Conn) {
	defer context.AfterFunc(ctx, func() { c.Close() })()
	defer c.Close()
	way := plaintext
	if strings.HasPrefix(c.RemoteAddr().String(), p.IP+":") { // from the pod's own sidecar
		way = tunneled
	}
	fmt.Fprintln(c, p.Pod.Name, way)
	if _, err := io.Copy(c, c); err == nil {
		fmt.Fprint(c, "bye")
	}
}

// connection is a connection to an echo server.
type connection struct {
	*net.TCPConn
	reader   *bufio.Reader
	pod, way string // from the greeting
}

// connect sends the first bytes, which may be empty, and reads the greeting.
func connect(t *testing.T, from *testbed.TLSPod, address, first string) (*connection, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // a strict pod drops plaintext
	defer cancel()
	conn, err := from.Network.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { conn.Close() })
	c := &connection{TCPConn: conn.(*net.TCPConn), reader: bufio.NewReader(conn)}
	must(t, c.SetDeadline(time.Now().Add(testbed.Timeout)))
	if _, err := io.WriteString(c, first); err != nil {
		return nil, err
	}
	greeting, err := c.reader.ReadString('\n')
	c.pod, c.way, _ = strings.Cut(strings.TrimSpace(greeting), " ")
	return c, err
}

// waitConnected waits until a new connection arrives in the given way, and returns it.
func waitConnected(t *testing.T, from *testbed.TLSPod, address, way string) (c *connection) {
	t.Helper()
	rig.Eventually(t, testbed.Timeout, func() (err error) {
		if c, err = connect(t, from, address, ""); err == nil && c.way != way {
			err = fmt.Errorf("the connection from %s to %s is %q, want %s", from.Pod.Name, address, c.way, way)
			c.Close()
		}
		return err
	})
	return c
}

// checkConnected is like waitConnected, but makes only one attempt.
func checkConnected(t *testing.T, from *testbed.TLSPod, address, way string) {
	t.Helper()
	if c, err := connect(t, from, address, ""); err != nil {
		t.Errorf("from %s to %s: %v", from.Pod.Name, address, err)
	} else if c.way != way {
		t.Errorf("the connection from %s to %s is %q, want %s", from.Pod.Name, address, c.way, way)
	}
}

// checkEchoes checks that the connection still works.
func (c *connection) checkEchoes(t *testing.T) {
	t.Helper()
	must(t, c.SetDeadline(time.Now().Add(testbed.Timeout)))
	fmt.Fprintln(c, "ping")
	if line, err := c.reader.ReadString('\n'); line != "ping\n" {
		t.Errorf("the connection to %s returns %q: %v", c.pod, line, err)
	}
}

// finish closes the sending side, and returns the rest of the server's bytes.
func (c *connection) finish() (string, error) {
	if err := c.CloseWrite(); err != nil {
		return "", err
	}
	rest, err := io.ReadAll(c.reader)
	return string(rest), err
}
