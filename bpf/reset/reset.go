// Package reset terminates TCP connections of local pods, as if the peer had sent an RST. A process that is waiting for
// a dead host then fails immediately with ECONNRESET.
//
//	host conntrack table ──▶ Find ──▶ pod sockets ──▶ Reset ──▶ RST over the host's link to the pod
//
// Nothing is attached, so open connections incur no overhead. Connections are listed from the host's conntrack table.
// Some network plugins bypass it, so the caller can supply additional connections, which [Resetter.Search] helps to
// find. An eBPF program looks up the sockets in the pods' network namespaces without entering them.
package reset

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/cilium/ebpf"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
)

//go:generate go -C ../../tools/bpf run . ../../bpf/reset program reset.c -no-global-types

// minKernel supports test runs with a context (5.2) and CAP_BPF (5.8).
const minKernel = "Linux 5.8"

// Return values of the program in reset.c.
const (
	noSocket = iota
	isOpen
	isSent
	notSent
	onlyListener
)

// action is what the program does with a socket.
type action uint32

const (
	onlyLookUp action = iota
	resetIfSilent
	resetBothEnds
	resetBothEndsIfIdle
)

// ErrInUse is returned by [Resetter.AbortIfIdle] for a connection that is not idle.
var ErrInUse = errors.New("the connection is in use")

// Resetter resets pod connections. It is not safe for concurrent use.
type Resetter struct {
	objects programObjects
}

// Open loads the program. An error describes in one line what the node lacks. Verifier output is logged.
func Open(log *slog.Logger) (*Resetter, error) {
	if err := cgroup.Permitted(ebpf.SchedCLS); err != nil {
		return nil, err
	}
	if err := checkTracking(); err != nil {
		return nil, err
	}
	r := &Resetter{}
	if err := loadProgramObjects(&r.objects, nil); err != nil {
		var refused *ebpf.VerifierError
		if errors.As(err, &refused) {
			log.Debug("the eBPF verifier rejected the reset program", "log", fmt.Sprintf("%+v", refused))
		}
		return nil, cgroup.NotLoaded(err, minKernel)
	}
	return r, nil
}

// Close unloads the program.
func (r *Resetter) Close() { _ = r.objects.Close() }

// Socket is an established or connecting socket in a pod.
type Socket struct {
	Connection
	// Segments is how many segments the socket had received when it was found.
	Segments uint32
	link     *podLink
	// The socket's sequence numbers at the last lookup, named as in RFC 9293.
	sndUna, sndNxt, rcvNxt uint32
}

// Find returns the sockets of the connections that satisfy match, drawn from the conntrack table and from untracked. It
// cannot find sockets of pods that have no host link, as with ipvlan and macvlan.
func (r *Resetter) Find(match func(*Connection) bool, untracked []Connection) ([]Socket, error) {
	others := map[[2]netip.AddrPort]Connection{}
	for _, c := range untracked {
		if match(&c) {
			others[[2]netip.AddrPort{c.Pod, c.Remote}] = c
		}
	}
	connections, err := trackedConnections(func(c *Connection) bool {
		delete(others, [2]netip.AddrPort{c.Pod, c.Remote}) // conntrack knows the peer
		return match(c)
	})
	if err != nil {
		return nil, err
	}
	return r.Sockets(slices.AppendSeq(connections, maps.Values(others)))
}

// Sockets returns the sockets of the given connections, skipping closed ones.
func (r *Resetter) Sockets(connections []Connection) ([]Socket, error) {
	if len(connections) == 0 {
		return nil, nil
	}
	links, err := podLinks()
	if err != nil {
		return nil, err
	}
	var sockets []Socket
	byPod := map[netip.Addr]*podLink{}
	for _, c := range connections {
		s := Socket{Connection: c, link: byPod[c.Pod.Addr()]}
		found := false
		if s.link != nil {
			found, err = r.lookUp(&s)
		}
		for i := 0; i < len(links) && !found && err == nil; i++ {
			s.link = &links[i]
			found, err = r.lookUp(&s)
		}
		if err != nil {
			return sockets, err
		}
		if found {
			byPod[c.Pod.Addr()] = s.link
			sockets = append(sockets, s)
		}
	}
	return sockets, nil
}

// lookUp updates s.Segments and reports whether the socket still exists.
func (r *Resetter) lookUp(s *Socket) (open bool, err error) {
	result, err := r.run(s, onlyLookUp)
	return result == isOpen, err
}

// Listens reports whether a socket's pod accepts connections to a port of 127.0.0.1. It returns false if the lookup
// fails.
func (r *Resetter) Listens(s Socket, port uint16) bool {
	loopback := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	s.Pod, s.Remote = netip.AddrPortFrom(loopback, port), netip.AddrPortFrom(loopback, 0)
	result, err := r.run(&s, onlyLookUp)
	return err == nil && result == onlyListener
}

// Reset resets a socket's connection, unless the socket has received a segment since it was found, which proves that
// the peer is alive. It returns false if the connection is still open.
func (r *Resetter) Reset(s Socket) (bool, error) {
	if result, err := r.send(&s, resetIfSilent); err != nil || result == isOpen {
		return false, err
	}
	if open, err := r.lookUp(&s); err != nil || open {
		return false, err
	}
	// Conntrack does not see the reset. A stale entry would send the next connection from this port to the dead peer.
	return true, deleteConntrackEntry(&s.Connection)
}

// Abort resets both ends of a socket's connection, even if it is in use. It returns false if the socket is still open.
func (r *Resetter) Abort(s Socket) (bool, error) { return r.abort(s, resetBothEnds) }

// AbortIfIdle is like [Resetter.Abort], but returns [ErrInUse] if isIdle returns false, or if the socket has sent data
// since isIdle was called. The kernel checks the latter, so it does not matter if this process stalls in between.
func (r *Resetter) AbortIfIdle(s Socket, isIdle func() bool) (bool, error) {
	open, err := r.lookUp(&s)
	if err != nil || !open {
		return err == nil, err
	}
	if !isIdle() {
		return false, ErrInUse
	}
	return r.abort(s, resetBothEndsIfIdle)
}

func (r *Resetter) abort(s Socket, a action) (bool, error) {
	// A reset is ignored if a segment from the peer overtakes it.
	const attempts, pause = 20, time.Millisecond
	for i := range attempts {
		switch result, err := r.send(&s, a); {
		case err != nil:
			return false, err
		case result == isOpen:
			return false, ErrInUse
		case result != isSent:
			return true, nil
		}
		if i > 0 {
			time.Sleep(pause)
		}
	}
	return false, nil
}

// send runs the program with an action that sends a reset.
func (r *Resetter) send(s *Socket, a action) (result uint32, err error) {
	if err := s.readHardwareAddr(); err != nil {
		return 0, err
	}
	if result, err = r.run(s, a); result == notSent {
		return 0, fmt.Errorf("failed to send a reset on link %s to pod %s", s.link.name, s.Pod.Addr())
	}
	return result, err
}

// run runs the program for a socket.
func (r *Resetter) run(s *Socket, a action) (result uint32, err error) {
	var link uint32
	if a != onlyLookUp {
		link = uint32(s.link.index)
	}
	expected := s.Segments
	if a == resetBothEndsIfIdle {
		expected = s.sndNxt
	}
	in := arguments{uint32(s.link.network), link, expected, uint32(a)}
	result, out, err := runProgram(r.objects.Reset, newReset(&s.Connection, s.link.hardwareAddr), in, 1)
	if err == nil && a == onlyLookUp {
		s.sndUna, s.sndNxt, s.Segments, s.rcvNxt = out[0], out[1], out[2], out[3]
	}
	return result, err
}

func (s *Socket) readHardwareAddr() error {
	if s.link.hardwareAddr != nil {
		return nil
	}
	addr, err := hardwareAddr(s.link)
	if err != nil {
		return fmt.Errorf("failed to get the hardware address of pod %s: %w", s.Pod.Addr(), err)
	}
	s.link.hardwareAddr = addr
	return nil
}

// arguments are the arguments or results of a program in reset.c.
type arguments [4]uint32

// runProgram runs a program several times on the same segment.
func runProgram(p *ebpf.Program, s *segment, in arguments, times uint32) (result uint32, out arguments, err error) {
	// The layout of struct __sk_buff (linux/bpf.h).
	const size, cb = 192, 48
	var before, after [size]byte
	for i, argument := range in {
		binary.NativeEndian.PutUint32(before[cb+4*i:], argument)
	}
	result, err = p.Run(&ebpf.RunOptions{Data: s.frame(), Context: before[:], ContextOut: after[:], Repeat: times})
	if err != nil {
		return 0, out, cgroup.NotLoaded(err, minKernel)
	}
	for i := range out {
		out[i] = binary.NativeEndian.Uint32(after[cb+4*i:])
	}
	return result, out, nil
}
