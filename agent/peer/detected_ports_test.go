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

func TestDetectionsReachOtherAgentsWithTheirClients(t *testing.T) {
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
	sent := stream.all[0]
	for field, resp := range map[string]*peerv1.SyncResponse{
		"detected_ports":        sent,
		"detected_client_ports": {DetectedClientPorts: sent.GetDetectedPorts()}, // as v0.7.0 sends them
	} {
		x := &Exchange{detected: detection.NewPorts(dir)}
		x.receiveDetected(resp)
		hasBoth := x.detected.Has(forAll, detection.AllClients) && x.detected.Has(forWeb, web)
		if !hasBoth || x.detected.Has(forWeb, detection.AllClients) {
			t.Errorf("received %v in %s", x.detected.Feed().Take(), field)
		}
	}
}
