package adminapi

import "encoding/json"

// Merge is a strategy for a cluster-wide response. Package agents implements the strategies.
type Merge int

// The general strategies.
const (
	// NodeOnly endpoints have no cluster-wide response.
	NodeOnly Merge = iota
	// AnyAgent returns the response of one agent, because all agents have the same data.
	AnyAgent
	// AllRows concatenates the lists of all agents, and adds the agent's node to each row as "agent".
	AllRows
	// RowPerAgent is AllRows for a response that is a single object.
	RowPerAgent
	// LatestRows is AllRows sorted by the field "at", and limited to as many rows as the parameter "last" specifies.
	LatestRows
)

// The strategies that depend on the response type.
const (
	// MergeNodes returns one agent's rows, and records where other agents disagree.
	MergeNodes Merge = LatestRows + 1 + iota
	// MergeWait is done when all agents are done.
	MergeWait
	// MergeExplanation returns the response of the agent on the subject's node, or else that of any agent.
	MergeExplanation
	// MergeRecentCalls returns the latest calls of all nodes, or of the nodes in the repeatable parameter "node".
	MergeRecentCalls
	// MergeInboundCalls sums the calls that the sidecars of all nodes received.
	MergeInboundCalls
	// MergeUnusedMethods returns one agent's methods, with the silent clients of all nodes.
	MergeUnusedMethods
)

// Raw is a decoded value together with its original JSON, which may have fields of a newer agent. It is encoded as the
// original JSON: use [Override] to apply changes.
type Raw[T any] struct {
	Value T
	JSON  json.RawMessage
}

// UnmarshalJSON implements [json.Unmarshaler].
func (r *Raw[T]) UnmarshalJSON(data []byte) error {
	r.JSON = append(json.RawMessage(nil), data...)
	return json.Unmarshal(data, &r.Value)
}

// MarshalJSON implements [json.Marshaler].
func (r Raw[T]) MarshalJSON() ([]byte, error) { return r.JSON.MarshalJSON() }
