package testbed

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/fingerpost/fingerpost/bpf/redirect"
	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
	"github.com/fingerpost/fingerpost/internal/testing/rig"
)

// DisableRedirection restarts the agent without redirection, and removes the eBPF programs. The agent removes them
// itself only if it serves the node's default socket, which no test agent does.
func (n *TLSNode) DisableRedirection() {
	n.T.Helper()
	n.RestartAgent("--redirect=false")
	if _, err := redirect.Uninstall(n.kernel.PinDir, false); err != nil {
		n.T.Fatal(err)
	}
}

// Enter moves this process back into the cgroup of the node's pods, in a test with several nodes. The node's eBPF
// programs apply to the sockets that the process creates from then on.
func (n *TLSNode) Enter() {
	n.T.Helper()
	if err := os.WriteFile(filepath.Join(n.kernel.PodsCgroup, "cgroup.procs"), []byte("0"), 0); err != nil {
		n.T.Fatal(err)
	}
}

// WaitRedirected waits until the pod's connections to an address go to its sidecar.
func (p *TLSPod) WaitRedirected(address string) {
	t := p.node.T
	t.Helper()
	rig.Eventually(t, Timeout, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second) // a strict pod drops plaintext
		defer cancel()
		conn, err := p.Network.Dial(ctx, "tcp", address)
		if err != nil {
			return err
		}
		defer conn.Close()
		if !conn.LocalAddr().(*net.TCPAddr).IP.IsLoopback() {
			return fmt.Errorf("the connection from %s to %s is not redirected", p.ID, address)
		}
		return nil
	})
}

// AddNeighbor adds node n2 to the cluster, and starts the agents of both nodes as peers, with additional flags. The nodes
// share the host network, but each has its own eBPF programs. Create the pods of n first. Afterward, this process is on
// the new node; see [TLSNode.Enter].
func (n *TLSNode) AddNeighbor(args ...string) *TLSNode {
	n.T.Helper()
	n.startPeer(args)

	m := *n
	tlsNodes++
	m.kernel = NewRedirectNode(n.T)
	m.Node, m.Agent, m.stateDir = m.kernel.Node, nil, n.T.TempDir()
	m.name, m.Address = "n2", fmt.Sprintf("10.97.%d.1", tlsNodes)
	m.Network = n.Network
	m.Network.Claim(n.T, m.Address)
	m.startPeer(args)
	return &m
}

// startPeer starts the agent in a pod through which other agents find it.
func (n *TLSNode) startPeer(args []string) {
	n.T.Helper()
	n.peerPod = "agent-" + n.name
	pod := n.Control.Pod(n.Control.Namespace, n.peerPod, controllertest.AgentAccount, n.name, n.Address)
	n.T.Cleanup(func() { n.API.Remove(n.T, pod) })
	n.agentDir = n.Control.AgentDir(n.Control.Token(n.API.SetReady(n.T, pod, true, n.Address)))
	n.RestartAgent(args...)
}
