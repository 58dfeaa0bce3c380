//go:build integration

package proxyless_test

import (
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// While the agent is down, the pods of two Services close their connections. Their addresses then refuse connections or
// drop packets. A server at each ClusterIP stands in for kube-proxy and the new pods.
func TestProxylessClientsFallBackToTheClusterIP(t *testing.T) {
	forEachProgram(t, func(t *testing.T, s *testbed.Node, start func() *grpcProgram) {
		w, cart, names := testbed.NewManifest(t), []string{"shop.v1.Cart"}, []string{"refusing", "dropping"}
		var removals []func()
		for _, name := range names {
			pod, server := w.Serve(name+"-1-a", cart)
			if name == "dropping" {
				address, drop := serveThenDrop(t, testbed.AddressOf(pod))
				*pod, removals = *testbed.NewPod(name+"-1-a", address.IP.String(), address.Port), append(removals, drop)
			}
			objects := testbed.NewService(name, 1, "grpc", pod)
			objects[0].(*corev1.Service).Spec.ClusterIP = testbed.StartServer(t, name+"-new", 80, cart).IP()
			w.Objects = append(w.Objects, objects...)
			removals = append(removals, server.Stop)
		}
		agent, p := s.StartAgent(t, "--source", w.Write().Source()).WaitReady(), start()
		for _, name := range names {
			p.waitAnsweredBy(t, []string{name + ".prod:80"}, cart[0], name+"-1-a")
		}
		CheckNothingRejected(agent)
		agent.Kill()
		for _, remove := range removals {
			remove()
		}
		removedAt := time.Now()
		for _, name := range names {
			p.waitAnsweredBy(t, []string{name + ".prod:80"}, cart[0], name+"-new")
			t.Logf("%s: calls succeed after %s", name, time.Since(removedAt).Round(100*time.Millisecond))
		}
	})
}

// serveThenDrop starts a TCP relay to a server, and returns its address. After drop, the address drops the packets of
// new connections, without a moment in which it refuses them.
func serveThenDrop(t *testing.T, server string) (address *net.TCPAddr, drop func()) {
	var config net.ListenConfig
	config.SetMultipathTCP(false) // which supports no filters
	l, err := config.Listen(t.Context(), "tcp", testbed.NextAddr()+":0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	relay := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			if out, err := net.Dial("tcp", server); err == nil {
				go relay(in, out)
				go relay(out, in)
			}
		}
	}()
	return l.Addr().(*net.TCPAddr), func() {
		raw, _ := l.(*net.TCPListener).SyscallConn() // the listener is open
		dropAll := &unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
		_ = raw.Control(func(fd uintptr) {
			err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, dropAll)
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
