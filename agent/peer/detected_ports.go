package peer

import (
	"math"

	"google.golang.org/protobuf/proto"

	"github.com/fingerpost/fingerpost/agent/internal/detection"
	peerv1 "github.com/fingerpost/fingerpost/agent/peer/fingerpost/peer/v1"
)

// sendDetected sends the new ports of a feed. The limits of [detection.Ports] keep them below maxMessage.
func sendDetected(stream ServerStream, feed *detection.Feed) error {
	var ports []*peerv1.DetectedPort
	for _, p := range feed.Take() {
		ports = append(ports,
			&peerv1.DetectedPort{Namespace: p.Namespace, Service: p.Service, ServiceUid: p.UID, Port: uint32(p.Port)})
	}
	if len(ports) == 0 {
		return nil
	}
	return stream.Send(&peerv1.SyncResponse{DetectedPorts: ports})
}

// receiveDetected adds a peer's ports, and returns their size in bytes.
func (x *Exchange) receiveDetected(ports []*peerv1.DetectedPort) (size int) {
	for _, p := range ports {
		size += proto.Size(p)
		if x.detected != nil && p.GetPort() <= math.MaxUint16 {
			x.detected.Add(detection.Port{
				Namespace: p.GetNamespace(),
				Service:   p.GetService(),
				UID:       p.GetServiceUid(),
				Port:      uint16(p.GetPort()),
			})
		}
	}
	return size
}
