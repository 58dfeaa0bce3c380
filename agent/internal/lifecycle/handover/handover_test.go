package handover

import (
	"net"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/fingerpost/fingerpost/xds/ads/socket"
)

func TestSuccessorIsAcceptedAfterATransientError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := []error{syscall.EMFILE, nil, net.ErrClosed}
		accept := func() (*socket.Successor, error) {
			err := results[0]
			results = results[1:]
			return &socket.Successor{}, err
		}
		requests := make(chan *socket.Successor, len(results))
		acceptSuccessors(t.Context(), accept, requests)
		if len(requests) != 1 {
			t.Errorf("got %d requests, want 1", len(requests))
		}
	})
}
