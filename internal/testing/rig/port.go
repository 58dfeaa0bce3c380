package rig

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"golang.org/x/sys/unix"
)

// Test ports are below 32768, where Linux starts to pick source ports and ports for listeners on port 0.
const firstPort, portCount = 20000, 10000

// FreePort returns a free TCP port of 127.0.0.1. No other test in this network namespace gets the port while this
// process runs.
func FreePort(t testing.TB) int {
	t.Helper()
	port, err := ReservePort()
	if err != nil {
		t.Fatal(err)
	}
	return port
}

// ReservePort is [FreePort] outside a test.
func ReservePort() (int, error) {
	// An abstract unix socket reserves the port. It is never closed.
	reservation, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	for range 100 {
		port := firstPort + rand.IntN(portCount)
		if err = checkUnused(port); err != nil {
			continue
		}
		if err = unix.Bind(reservation, &unix.SockaddrUnix{Name: fmt.Sprint("@fingerpost-test-port-", port)}); err == nil {
			return port, nil
		}
	}
	return 0, errors.Join(fmt.Errorf("no free port: %w", err), unix.Close(reservation))
}

// checkUnused checks that nothing listens on a port. It only binds, with SO_REUSEADDR, so it cannot keep a test that has
// reserved the port from listening.
func checkUnused(port int) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
		unix.Bind(fd, &unix.SockaddrInet4{Port: port}), unix.Close(fd))
}
