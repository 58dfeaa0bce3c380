//go:build integration

package software_test

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
	"github.com/fingerpost/fingerpost/test/e2e/testbed"
)

// cluster is one run of a scenario.
type cluster struct {
	*testbed.TLSNode
	mode     mode
	client   *testbed.TLSPod
	captures map[string][]func() (packets, withText int) // by text, for each server
	results  map[string]string                           // by target and operation

	scriptTimeout time.Duration
}

func newCluster(t *testing.T, m mode, texts []string) *cluster {
	c := &cluster{
		TLSNode:  testbed.NewTLSNode(t, nil),
		mode:     m,
		captures: map[string][]func() (int, int){},
		results:  map[string]string{},

		scriptTimeout: testbed.Timeout,
	}
	c.client = c.startPod("client-1-a", nil, nil)
	for _, text := range texts {
		c.captures[text] = nil
	}
	return c
}

// startPod creates a pod that is not ready, and starts its sidecar if the mode has sidecars.
func (c *cluster) startPod(id string, ports []corev1.ServicePort, annotated map[string]string) *testbed.TLSPod {
	c.T.Helper()
	p := c.NewPod(id, c.mode.tls(), func(pod *corev1.Pod) {
		pod.Annotations = annotated
		app := &pod.Spec.Containers[0]
		app.Ports = nil
		for _, port := range ports {
			app.Ports = append(app.Ports, corev1.ContainerPort{Name: port.Name, ContainerPort: port.Port})
		}
	})
	for text := range c.captures {
		c.captures[text] = append(c.captures[text], c.Network.Capture(c.T, p.Link, text))
	}
	if c.mode != direct {
		p.StartSidecar()
	}
	return p
}

// checkCaptures checks that the servers' traffic was plaintext, or was encrypted in strict mode.
func (c *cluster) checkCaptures() {
	for text, captures := range c.captures {
		packets, plain := 0, 0
		for _, stop := range captures {
			all, with := stop()
			packets, plain = packets+all, plain+with
		}
		if packets == 0 || (plain == 0) != (c.mode == strict) {
			c.T.Errorf("%d of %d packets contain %q", plain, packets, text)
		}
	}
}

// target is an address at which the client reaches a server.
type target struct {
	name string
	ip   string
	port int32
	// grpc is set for the gRPC port of a ClusterIP, which is redirected without mTLS too.
	grpc bool
}

func (to target) address() string { return net.JoinHostPort(to.ip, strconv.Itoa(int(to.port))) }

// server is a pod behind a Service.
type server struct {
	*testbed.TLSPod
	byPodIP, byClusterIP target
}

// targetsOf returns both targets of each server.
func targetsOf(servers ...server) []target {
	var targets []target
	for _, s := range servers {
		targets = append(targets, s.byPodIP, s.byClusterIP)
	}
	return targets
}

// deploy starts a server with a script, which has its port in $PORT. A port named grpc is declared to serve a gRPC
// service, so that it stays redirected like a port that has gRPC and a second protocol.
func (c *cluster) deploy(name string, port corev1.ServicePort, script string, env ...string) server {
	c.T.Helper()
	annotated := map[string]string{}
	if port.Name == "grpc" {
		annotated[annotations.Services] = fmt.Sprintf("%d=%s.Admin", port.Port, name)
	}
	p := c.startPod(name+"-1-a", []corev1.ServicePort{port}, annotated)
	c.serve(p, script, append(env, fmt.Sprint("PORT=", port.Port))...)
	return c.expose(name, port, p)
}

// expose makes a pod ready once it listens, and creates its Service.
func (c *cluster) expose(name string, port corev1.ServicePort, p *testbed.TLSPod) server {
	c.T.Helper()
	byPodIP := target{name: name + " by pod IP", ip: p.IP, port: port.Port}
	rig.Eventually(c.T, testbed.Timeout, func() error {
		conn, err := c.Network.Dial(c.T.Context(), "tcp", byPodIP.address()) // as the kubelet
		if err != nil {
			return err
		}
		return conn.Close()
	})
	ip := c.Expose(name, corev1.ServiceSpec{Ports: []corev1.ServicePort{port}}, p.SetReady())
	return server{p, byPodIP, target{name: name + " by ClusterIP", ip: ip, port: port.Port, grpc: port.Name == "grpc"}}
}

// waitRedirected waits until the pod's connections to a target go to its sidecar, if the mode redirects them.
func (c *cluster) waitRedirected(from *testbed.TLSPod, to target) {
	c.T.Helper()
	if c.mode == direct || c.mode == labeled && !to.grpc {
		return
	}
	rig.Eventually(c.T, testbed.Timeout, func() error {
		ctx, cancel := context.WithTimeout(c.T.Context(), testbed.Timeout/10)
		defer cancel()
		conn, err := from.Network.Dial(ctx, "tcp", to.address())
		if err != nil {
			return err
		}
		defer conn.Close()
		// The application cannot tell, but the kernel shows the actual peer.
		socket := c.run(from.Network, fmt.Sprintf("ss -Htn sport = :%d", conn.LocalAddr().(*net.TCPAddr).Port))
		if !strings.Contains(socket, " 127.") {
			return fmt.Errorf("%s is not redirected: %s", to.name, socket)
		}
		return nil
	})
}
