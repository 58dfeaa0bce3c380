package peer

import (
	"testing"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
	"github.com/fingerpost/fingerpost/nodecache"
)

// sentResponses is a stream that only records what is sent.
type sentResponses struct {
	ServerStream
	all []*peerv1.SyncResponse
}

func (s *sentResponses) Send(r *peerv1.SyncResponse) error {
	s.all = append(s.all, r)
	return nil
}

// An agent of v0.5.0 applies everything in detected_ports to all callers.
func TestDetectionsWithAClientReachOnlyAgentsThatKnowClients(t *testing.T) {
	dir := nodecache.New(nodecache.Options{})
	dir.UpsertService(&nodecache.KubeService{
		UID: "s", Namespace: "shop", Name: "cart", Ports: []nodecache.ServicePort{{Port: 80}, {Port: 81}},
	})
	forAll := detection.Port{Namespace: "shop", Service: "cart", UID: "s", Port: 80}
	forWeb := detection.Port{Namespace: "shop", Service: "cart", UID: "s", Port: 81}
	web := detection.Client{Namespace: "shop", Workload: "Deployment/web"}
	sender := detection.NewPorts(dir)
	sender.Add(detection.Detection{Port: forAll})
	sender.Add(detection.Detection{Port: forWeb, Client: web})

	var stream sentResponses
	if err := sendDetected(&stream, sender.Feed()); err != nil || len(stream.all) != 1 {
		t.Fatalf("sent %v: %v", stream.all, err)
	}
	if old := stream.all[0].GetDetectedPorts(); len(old) != 1 || old[0].GetPort() != 80 {
		t.Errorf("an agent of v0.5.0 receives %v", old)
	}
	x := &Exchange{detected: detection.NewPorts(dir)}
	x.receiveDetected(stream.all[0])
	if !x.detected.Has(forAll, detection.AllClients) || !x.detected.Has(forWeb, web) || x.detected.Has(forWeb, detection.AllClients) {
		t.Errorf("received %v", x.detected.Feed().Take())
	}
}
