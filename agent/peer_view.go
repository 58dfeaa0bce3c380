package agent

import (
	"net/http"
	"time"

	"github.com/fingerpost/fingerpost/internal/adminapi"
)

// PeerView is one row of the answer to /peers: the agent of another node, or of this one.
type PeerView struct {
	Node    string `json:"node"`
	Zone    string `json:"zone"`
	Address string `json:"address"` // IP:port
	// State is self, connected, idle (there is no reason for a connection) or backoff (the agent
	// failed, and is not called before Until).
	State string     `json:"state"`
	Until *time.Time `json:"until,omitempty"`
	// Serving is set if that agent has a stream open to this one.
	Serving bool `json:"serving"`
	// LastContact is the time of the last answer; null if there was none.
	LastContact *time.Time `json:"last_contact"`
	// LastError is one line, empty if the last request was answered.
	LastError string `json:"last_error"`
	// Records counts the owners whose services that agent collected, even if another agent sent the
	// record.
	Records int `json:"records"`
}

func init() { handle(adminapi.Peers, (*Agent).viewPeers) }

func (a *Agent) viewPeers(*http.Request) ([]PeerView, error) {
	views := []PeerView{}
	if x := a.peering.Exchange(); x != nil {
		for _, s := range x.Status() {
			views = append(views, PeerView{
				Node: s.Node, Zone: s.Zone, Address: s.Address.String(), State: string(s.State), Until: utc(s.Until),
				Serving: s.Serving, LastContact: utc(s.Last), LastError: s.Reason, Records: s.Records,
			})
		}
	}
	return views, nil
}
