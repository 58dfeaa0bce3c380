package clustername

import (
	"strconv"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache"
)

// Backend is a Service port that a route sends calls to.
type Backend struct {
	Service nodecache.Name
	Port    uint16
	// GRPC is the called gRPC service, or empty for any request.
	GRPC string
	// Mirror is [MirrorHTTP] or [MirrorGRPC] for a mirror backend, and empty otherwise.
	Mirror string
}

// Protocols of mirrored requests.
const (
	MirrorHTTP = "http"
	MirrorGRPC = "grpc"
)

// String returns the backend's cluster name.
func (b Backend) String() string {
	name := backendPrefix
	if b.Mirror != "" {
		name = mirrorPrefix + b.Mirror + "/"
	}
	name += b.Service.String() + "/" + strconv.Itoa(int(b.Port))
	if b.GRPC != "" {
		name += "/" + b.GRPC
	}
	return name
}

// Compare orders backends by cluster name.
func (b Backend) Compare(c Backend) int { return strings.Compare(b.String(), c.String()) }

// For returns the backend narrowed to the gRPC service. An empty service leaves it unchanged.
func (b Backend) For(service string) Backend {
	if service != "" {
		b.GRPC = service
		if b.Mirror != "" {
			b.Mirror = MirrorGRPC
		}
	}
	return b
}

// Ref returns the backend's cluster.
func (b Backend) Ref() Ref {
	ref := Ref{Name: b.String(), Kind: RouteBackend, GRPC: b.GRPC, Service: b.Service, Port: b.Port}
	if b.Mirror != "" {
		ref.Kind = Mirror
	}
	return ref
}
