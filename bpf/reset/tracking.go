package reset

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"syscall"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// netlinkTimeout is the timeout for one netlink response.
const netlinkTimeout = time.Second

// Connection is a TCP connection of a pod.
type Connection struct {
	// Pod and Remote are the local and remote addresses of the pod's socket.
	Pod, Remote netip.AddrPort
	// Peer is the destination after NAT: the backend pod if Remote is a Service address, and Remote otherwise.
	Peer netip.AddrPort
	zone uint16 // conntrack zone
}

// Messages of linux/netfilter/nfnetlink.h and nfnetlink_conntrack.h.
const (
	subsystem = 1 << 8 // NFNL_SUBSYS_CTNETLINK
	getStats  = subsystem | 5
)

func newRequest(kind, flags int, family uint8) *nl.NetlinkRequest {
	req := nl.NewNetlinkRequest(kind, flags)
	req.AddData(&nl.Nfgenmsg{NfgenFamily: family, Version: nl.NFNETLINK_V0})
	return req
}

// checkTracking returns an error if the conntrack netlink interface is unavailable.
func checkTracking() error {
	if _, err := newRequest(getStats, unix.NLM_F_ACK, unix.AF_UNSPEC).Execute(unix.NETLINK_NETFILTER, 0); err != nil {
		return fmt.Errorf("failed to query conntrack (requires CONFIG_NF_CT_NETLINK): %w", err)
	}
	return nil
}

// trackedConnections returns the open TCP connections in the conntrack table that satisfy match. It streams the table,
// which may have hundreds of thousands of entries.
func trackedConnections(match func(*Connection) bool) ([]Connection, error) {
	s, err := nl.Subscribe(unix.NETLINK_NETFILTER)
	if err != nil {
		return nil, fmt.Errorf("netlink: %w", err)
	}
	defer s.Close()
	timeout := unix.NsecToTimeval(netlinkTimeout.Nanoseconds())
	if err := s.SetReceiveTimeout(&timeout); err != nil {
		return nil, fmt.Errorf("netlink: %w", err)
	}
	if err := s.Send(newRequest(subsystem|nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, unix.AF_UNSPEC)); err != nil {
		return nil, fmt.Errorf("netlink: %w", err)
	}
	var found []Connection
	for {
		messages, from, err := s.Receive()
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("failed to read the conntrack table: %w", err)
		}
		if from.Pid != nl.PidKernel {
			continue
		}
		for i := range messages {
			switch m := &messages[i]; m.Header.Type {
			case unix.NLMSG_DONE, unix.NLMSG_ERROR:
				if len(m.Data) >= 4 {
					if errno := -int32(binary.NativeEndian.Uint32(m.Data)); errno > 0 {
						return nil, fmt.Errorf("failed to read the conntrack table: %w", syscall.Errno(errno))
					}
				}
				return found, nil
			default:
				if c, ok := parseConnection(m.Data); ok && match(&c) {
					found = append(found, c)
				}
			}
		}
	}
}

// attributes iterates over the attributes of a netlink message without allocating, which matters for large dumps.
func attributes(b []byte) iter.Seq2[uint16, []byte] {
	return func(yield func(uint16, []byte) bool) {
		for len(b) >= unix.SizeofNlAttr {
			size := int(binary.NativeEndian.Uint16(b))
			if size < unix.SizeofNlAttr || size > len(b) || !yield(binary.NativeEndian.Uint16(b[2:])&nl.NLA_TYPE_MASK, b[unix.SizeofNlAttr:size]) {
				return
			}
			b = b[min(len(b), (size+3)&^3):]
		}
	}
}

// parseConnection returns false for an entry that is not an open TCP connection.
func parseConnection(message []byte) (c Connection, ok bool) {
	if len(message) < nl.SizeofNfgenmsg {
		return c, false
	}
	open := false
	for kind, value := range attributes(message[nl.SizeofNfgenmsg:]) {
		switch kind {
		case nl.CTA_TUPLE_ORIG:
			if c.Pod, c.Remote, ok = parseTuple(value); !ok {
				return c, false
			}
		case nl.CTA_TUPLE_REPLY:
			c.Peer, _, _ = parseTuple(value)
		case nl.CTA_PROTOINFO:
			open = isOpenState(value)
		case nl.CTA_ZONE:
			if len(value) == 2 {
				c.zone = binary.BigEndian.Uint16(value)
			}
		}
	}
	return c, open && c.Pod.IsValid() && c.Peer.IsValid()
}

// isOpenState reports whether either end may still have a socket.
func isOpenState(info []byte) bool {
	for kind, tcp := range attributes(info) {
		if kind != nl.CTA_PROTOINFO_TCP {
			continue
		}
		for kind, state := range attributes(tcp) {
			if kind == nl.CTA_PROTOINFO_TCP_STATE && len(state) == 1 {
				return state[0] != nl.TCP_CONNTRACK_TIME_WAIT && state[0] != nl.TCP_CONNTRACK_CLOSE
			}
		}
	}
	return false
}

// parseTuple returns false if the protocol is not TCP.
func parseTuple(b []byte) (from, to netip.AddrPort, ok bool) {
	var fromAddr, toAddr netip.Addr
	var fromPort, toPort uint16
	for kind, value := range attributes(b) {
		switch kind {
		case nl.CTA_TUPLE_IP:
			for kind, addr := range attributes(value) {
				switch kind {
				case nl.CTA_IP_V4_SRC, nl.CTA_IP_V6_SRC:
					fromAddr, _ = netip.AddrFromSlice(addr)
				case nl.CTA_IP_V4_DST, nl.CTA_IP_V6_DST:
					toAddr, _ = netip.AddrFromSlice(addr)
				}
			}
		case nl.CTA_TUPLE_PROTO:
			for kind, v := range attributes(value) {
				switch {
				case kind == nl.CTA_PROTO_NUM && len(v) == 1:
					ok = v[0] == unix.IPPROTO_TCP
				case kind == nl.CTA_PROTO_SRC_PORT && len(v) == 2:
					fromPort = binary.BigEndian.Uint16(v)
				case kind == nl.CTA_PROTO_DST_PORT && len(v) == 2:
					toPort = binary.BigEndian.Uint16(v)
				}
			}
		}
	}
	return netip.AddrPortFrom(fromAddr, fromPort), netip.AddrPortFrom(toAddr, toPort), ok && fromAddr.IsValid() && toAddr.IsValid()
}

// deleteConntrackEntry deletes a connection's conntrack entry.
func deleteConntrackEntry(c *Connection) error {
	family, source, destination := uint8(unix.AF_INET), nl.CTA_IP_V4_SRC, nl.CTA_IP_V4_DST
	if c.Pod.Addr().Is6() {
		family, source, destination = unix.AF_INET6, nl.CTA_IP_V6_SRC, nl.CTA_IP_V6_DST
	}
	nested := func(kind int) *nl.RtAttr { return nl.NewRtAttr(kind|int(nl.NLA_F_NESTED), nil) }
	tuple := nested(nl.CTA_TUPLE_ORIG)
	addresses := nested(nl.CTA_TUPLE_IP)
	addresses.AddRtAttr(source, c.Pod.Addr().AsSlice())
	addresses.AddRtAttr(destination, c.Remote.Addr().AsSlice())
	protocol := nested(nl.CTA_TUPLE_PROTO)
	protocol.AddRtAttr(nl.CTA_PROTO_NUM, []byte{unix.IPPROTO_TCP})
	protocol.AddRtAttr(nl.CTA_PROTO_SRC_PORT, nl.BEUint16Attr(c.Pod.Port()))
	protocol.AddRtAttr(nl.CTA_PROTO_DST_PORT, nl.BEUint16Attr(c.Remote.Port()))
	tuple.AddChild(addresses)
	tuple.AddChild(protocol)
	req := newRequest(subsystem|nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, family)
	req.AddData(tuple)
	if c.zone != 0 {
		req.AddData(nl.NewRtAttr(nl.CTA_ZONE, nl.BEUint16Attr(c.zone)))
	}
	if _, err := req.Execute(unix.NETLINK_NETFILTER, 0); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("failed to delete the conntrack entry of a closed connection: %w", err)
	}
	return nil
}
