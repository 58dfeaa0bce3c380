package testbed

import (
	"fmt"

	"github.com/fingerpost/fingerpost/internal/controller/controllertest"
)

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
