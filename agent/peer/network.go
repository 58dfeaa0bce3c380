package peer

import (
	"context"
	"net/netip"

	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
)

// Member is the agent of one node that can be reached.
type Member struct {
	Node string
	// Zone may be empty.
	Zone string
	// Address is that of the agent's peer listener.
	Address netip.AddrPort
	// Keys are the keys that belong to the node: in a rollout the node has two agents for
	// a while. Empty where [Options.Trust] decides.
	Keys []Fingerprint
}

// Trust returns the node to which a key belongs, by the certificate that came with the key
// (DER, may be nil). It is called often, by many goroutines and under locks: it must not
// block or call back.
type Trust func(key Fingerprint, certificate []byte) (node string, ok bool)

// Network connects an [Exchange] to other agents: [Transport], or a simulation. Messages
// are not changed after they were sent or received.
type Network interface {
	// Fetch sends a request to one agent, for as long as ctx allows.
	Fetch(ctx context.Context, to Member, req *peerv1.FetchRequest) (*peerv1.FetchResponse, error)
	// Sync opens a stream to one agent, which ends with ctx.
	Sync(ctx context.Context, to Member) (ClientStream, error)
	// Retain sets the members, and closes the connections to all other agents. It must not
	// change the slice.
	Retain([]Member)
}

// ClientStream is the client's end of a Sync. Send and Recv may be called by two goroutines
// at once. Recv returns [io.EOF] after the server has ended the stream without an error.
type ClientStream interface {
	Send(*peerv1.SyncRequest) error
	Recv() (*peerv1.SyncResponse, error)
}

// ServerStream is the server's end of a Sync.
type ServerStream interface {
	Context() context.Context
	Send(*peerv1.SyncResponse) error
	Recv() (*peerv1.SyncRequest, error)
}
