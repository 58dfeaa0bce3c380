package redirect

import (
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sys/unix"
)

// presenceSocket returns a socket that stays open until the process exits. It is never read. It outlives a
// [Redirector], so that the programs see no gap while one agent hands over to the next.
var presenceSocket = sync.OnceValues(func() (int, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	// A socket map accepts only bound sockets. IP_FREEBIND covers a loopback interface that is down.
	return fd, errors.Join(
		unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_FREEBIND, 1),
		unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}),
	)
})

// announcePresence lets the programs see whether this process is running. The kernel removes a socket from the map when
// it is closed, so they notice an exit immediately, long before the heartbeat expires.
func (r *Redirector) announcePresence() error {
	fd, err := presenceSocket()
	if err == nil {
		err = r.maps[redirectMapPresence].Put(uint32(0), uint64(fd))
	}
	if err != nil {
		return fmt.Errorf("failed to register the agent's socket with the programs: %w", err)
	}
	return nil
}
