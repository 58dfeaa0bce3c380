package peer

import (
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
)

// maxDetectionsPerMessage keeps a message far below maxMessage.
const maxDetectionsPerMessage = 1024

// sendDetected sends the new and renewed detections of a feed.
func sendDetected(stream ServerStream, feed *detection.Feed) error {
	for detections := range slices.Chunk(feed.Take(), maxDetectionsPerMessage) {
		var resp peerv1.SyncResponse
		for _, f := range detections {
			p := &peerv1.DetectedPort{
				Namespace:       f.Namespace,
				Service:         f.Service,
				ServiceUid:      f.UID,
				Port:            uint32(f.Port.Port),
				ClientNamespace: f.Client.Namespace,
				ClientWorkload:  f.Client.Workload,
				Seen:            f.Seen.Unix(),
			}
			resp.DetectedPorts = append(resp.DetectedPorts, p)
		}
		if err := stream.Send(&resp); err != nil {
			return err
		}
	}
	return nil
}

// receiveDetected adds a peer's detections, and returns their size in bytes.
func (x *Exchange) receiveDetected(resp *peerv1.SyncResponse) (size int) {
	for _, p := range slices.Concat(resp.GetDetectedPorts(), resp.GetDetectedClientPorts()) {
		size += proto.Size(p)
		if x.detected == nil || p.GetPort() > math.MaxUint16 {
			continue
		}
		f := detection.Detection{
			Port: detection.Port{
				Namespace: p.GetNamespace(),
				Service:   p.GetService(),
				UID:       p.GetServiceUid(),
				Port:      uint16(p.GetPort()),
			},
			Client: detection.Client{Namespace: p.GetClientNamespace(), Workload: p.GetClientWorkload()},
			Seen:   time.Unix(p.GetSeen(), 0),
		}
		x.detected.Add(f)
	}
	return size
}
