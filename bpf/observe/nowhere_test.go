//go:build integration

package observe_test

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// unspecified is an address with AF_UNSPEC, which disconnects a socket.
var unspecified = unix.RawSockaddrInet6{Family: unix.AF_UNSPEC}

func nowhere() unsafe.Pointer { return unsafe.Pointer(&unspecified) }
