package rig

import (
	"bytes"
	"encoding/binary"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// Capture counts packets in both directions on a network interface until stop is called. stop returns the total and the
// number of packets that contained text.
func (n *Network) Capture(t testing.TB, link, text string) (stop func() (packets, withText int)) {
	t.Helper()
	l, err := n.LinkByName(link)
	if err != nil {
		t.Fatal(err)
	}
	var socket *os.File
	if err := n.Do(func() error {
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		socket = os.NewFile(uintptr(fd), link)
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 64<<20); err != nil {
			return err
		}
		all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
		return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: l.Attrs().Index})
	}); err != nil {
		t.Fatal(err)
	}
	var reading sync.WaitGroup
	packets, withText := 0, 0
	reading.Go(func() {
		for packet := make([]byte, 1<<16); ; packets++ {
			size, err := socket.Read(packet)
			if err != nil {
				return
			}
			if bytes.Contains(packet[:size], []byte(text)) {
				withText++
			}
		}
	})
	stop = sync.OnceValues(func() (int, int) {
		_ = socket.Close()
		reading.Wait()
		return packets, withText
	})
	t.Cleanup(func() { stop() })
	return stop
}
