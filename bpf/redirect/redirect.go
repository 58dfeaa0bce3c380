// Package redirect redirects connections of chosen pods to the sidecar that listens on loopback in
// the pod. eBPF programs on the node do this: the application is not changed, and the pod needs
// neither iptables rules nor a capability.
//
//	connect(10.96.0.10:50051) ─▶ connect4 ─▶ 127.b.c.d:15002 ─▶ the sidecar's listener
//	                              │ by pods, destinations
//	getpeername() ◀─ 10.96.0.10:50051 ◀─ getpeername4, by numbers
//
// All of 127.0.0.0/8 is local in every network namespace. Each destination has a number of 24
// bits, and a connection to it goes to the loopback address with that number, b.c.d. The sidecar's
// listener reads the number from the local address of the connection. There is no state for a
// connection.
//
// A pod is chosen by the cookie of its network namespace (SO_NETNS_COOKIE of a connection that it
// opened). Connections of one uid, the sidecar's, are not redirected. Nor are UDP, sockets bound
// to a device, connections to destinations without a number, and any connection while no process
// listens on the sidecar's port. Only connections of a strict [TLSPod] are ever refused.
//
// IPv6 connections go to ::ffff:127.b.c.d, since IPv6 has only one loopback address. A socket that
// is restricted to IPv6, or was bound before, cannot reach it and is not redirected. The kernel
// restricts a socket that used IPv4 to it: if a redirected socket is disconnected (connect with
// AF_UNSPEC) and connected again, it reaches IPv4 and redirected destinations, and no other IPv6.
//
// The programs are attached to the cgroup of pods, so that they run before those of network plugins
// at the root: these would replace the address of a Service by that of a pod.
//
// A connection lives as long as the application and the sidecar keep it, even if its destination
// no longer exists. [Redirector.Reset] resets such connections.
//
// # Pins
//
// Programs and maps are pinned, so connections are redirected while no agent runs. A new process
// replaces the programs. It replaces maps of another layout with a copy, and the old programs run
// until then. A destination keeps its number over restarts, and for [Options.Grace] after its
// removal. The number is used for another destination only after all others were used.
//
// Under SELinux a map has the label of the process that created it, and another container may be
// denied access. [Open] then replaces all maps with empty ones; see [Redirector.Renumbered]. If the
// kernel rejects the new programs, [Adopt] controls the old programs through their maps.
//
// [Redirector.Renew] tells the programs that an agent runs. Three minutes after the last call they
// stop redirecting new connections, so that on a node without an agent applications reach Services
// at their own addresses. Connections of a [TLSPod] are still redirected.
package redirect

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
)

//go:generate go -C ../../tools/bpf run . ../../bpf/redirect redirect redirect.c -type destination -type number

// Port is where the sidecar listens.
const Port = 15002

// DefaultDir is where links and maps are pinned.
const DefaultDir = "/sys/fs/bpf/fingerpost"

// Options configures a [Redirector].
type Options struct {
	// Cgroup is the directory of a cgroup v2. Connections of its processes, and of those in
	// the cgroups below it, can be redirected. Empty: the cgroup of all pods of the node
	// ([cgroup.Find]).
	Cgroup string
	// Dir is where links and maps are pinned, [DefaultDir] if empty. It is created if its
	// parent exists, and must contain nothing else.
	Dir string
	// Port is where sidecars listen on loopback, [Port] if 0.
	Port uint16
	// Grace is the least time for which a removed destination keeps its number; 24 hours if 0.
	Grace time.Duration
	// Log may be nil.
	Log *slog.Logger
}

func (o Options) withDefaults() Options {
	if o.Dir == "" {
		o.Dir = DefaultDir
	}
	if o.Port == 0 {
		o.Port = Port
	}
	if o.Grace == 0 {
		o.Grace = 24 * time.Hour
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return o
}

// Redirector controls which connections are redirected. It is safe for concurrent use.
type Redirector struct {
	// Set by Open, read-only.
	options    Options
	pins       *pins
	maps       map[string]*ebpf.Map
	links      map[string]link.Link
	host       uint64 // cookie of this process's network namespace
	recreated  int
	replaced   bool
	renumbered bool

	// setting serialises SetDestinations and Reset, which write to the kernel's maps what
	// they read from numbers.
	setting sync.Mutex
	// mu guards the numbers.
	mu      sync.RWMutex
	numbers numbers
}

// Check returns an [Unavailable] if the cgroup was removed and created again, so that the programs
// no longer run ([AttachPoint]), or if they keep a program on a cgroup above from running for pods
// ([Exclusive]).
func (r *Redirector) Check() error {
	for _, h := range hooks {
		if err := cgroup.Attached(r.links[h.name], r.options.Cgroup); err != nil {
			return unavailable(AttachPoint, "%w", err)
		}
		if err := cgroup.Shared(r.options.Cgroup, h.kind, h.attach); err != nil {
			return unavailable(Exclusive, "%w", err)
		}
	}
	return nil
}

// Cgroup returns the directory of the cgroup to which the programs are attached.
func (r *Redirector) Cgroup() string { return r.options.Cgroup }

// Close closes the descriptors of this process. Connections are still redirected.
func (r *Redirector) Close() {
	closeAll(r.maps)
	closeAll(r.links)
	r.pins.close()
}

func closeAll[C interface{ Close() error }](m map[string]C) {
	for c := range maps.Values(m) {
		_ = c.Close()
	}
}

// Allow redirects connections from the network namespace with the cookie, except those of
// processes with the uid, as the host counts it. It returns [ErrHost] for the host's network
// namespace.
func (r *Redirector) Allow(cookie uint64, exempt uint32) error {
	if cookie == r.host {
		return ErrHost
	}
	var before uint32
	if err := r.maps[redirectMapPods].Lookup(cookie, &before); errors.Is(err, ebpf.ErrKeyNotExist) {
		// A namespace that an agent of the first release has chosen gets no count, since its
		// earlier connections were not counted.
		if err := r.maps[redirectMapConnections].Put(cookie, uint64(0)); err != nil {
			return fmt.Errorf("count connections of a network namespace: %w", err)
		}
	}
	if err := r.maps[redirectMapPods].Put(cookie, exempt); err != nil {
		return fmt.Errorf("choose a network namespace for redirection: %w", err)
	}
	return nil
}

// Forget ends the redirection of new connections from the network namespace. Open connections
// continue.
func (r *Redirector) Forget(cookie uint64) error {
	if err := deleteKey(r.maps[redirectMapPods], cookie); err != nil {
		return fmt.Errorf("end the redirection of a network namespace: %w", err)
	}
	if err := deleteKey(r.maps[redirectMapConnections], cookie); err != nil {
		return fmt.Errorf("forget the count of a network namespace: %w", err)
	}
	return nil
}

// Renew tells the programs that an agent runs. They redirect for three minutes
// after the last call.
func (r *Redirector) Renew() error { return r.renewAt(0) }

// renewAt is Renew at a time from now.
func (r *Redirector) renewAt(fromNow time.Duration) error {
	if r.maps[redirectMapHeartbeat] == nil {
		return nil // adopted: the map is not pinned
	}
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return fmt.Errorf("clock: %w", err)
	}
	if err := r.maps[redirectMapHeartbeat].Put(uint32(0), uint64(now.Nano()+int64(fromNow))); err != nil {
		return fmt.Errorf("tell the programs for redirection that an agent runs: %w", err)
	}
	return nil
}

// Connections returns how many connections from a network namespace were redirected since it was
// chosen. It returns false if the namespace is not chosen, or was chosen by the first release,
// which does not count.
func (r *Redirector) Connections(cookie uint64) (n uint64, ok bool) {
	err := r.maps[redirectMapConnections].Lookup(cookie, &n)
	return n, err == nil
}

// pruneConnections deletes the counts of network namespaces that are no longer chosen: an agent
// of the first release leaves them behind.
func (r *Redirector) pruneConnections() error {
	chosen, err := r.Allowed()
	if err != nil {
		return err
	}
	var unused []uint64
	var cookie, n uint64
	it := r.maps[redirectMapConnections].Iterate()
	for it.Next(&cookie, &n) {
		if _, ok := chosen[cookie]; !ok {
			unused = append(unused, cookie)
		}
	}
	err = it.Err()
	for _, cookie := range unused {
		err = errors.Join(err, r.maps[redirectMapConnections].Delete(cookie))
	}
	if err != nil {
		return fmt.Errorf("counts of connections: %w", err)
	}
	return nil
}

// Allowed returns the cookies of all chosen network namespaces, with the uid that is exempt in
// each. It includes those that an earlier process chose.
func (r *Redirector) Allowed() (map[uint64]uint32, error) {
	allowed := map[uint64]uint32{}
	var cookie uint64
	var uid uint32
	it := r.maps[redirectMapPods].Iterate()
	for it.Next(&cookie, &uid) {
		allowed[cookie] = uid
	}
	if err := it.Err(); err != nil {
		return nil, fmt.Errorf("chosen network namespaces: %w", err)
	}
	return allowed, nil
}

// outcomes are the names of enum outcome.
var outcomes = [...]string{"redirected4", "redirected6", "exempt", "no_listener", "bound_device", "ipv6_alone"}

// Counters returns the number of connections from chosen pods to destinations with a number, by
// outcome, since the programs were first attached: redirected4 and redirected6, or not redirected
// because of the uid (exempt), because no process listened (no_listener), or because of the socket
// (bound_device, ipv6_alone).
func (r *Redirector) Counters() (map[string]uint64, error) {
	counters := make(map[string]uint64, len(outcomes))
	for i, name := range outcomes {
		var perCPU []uint64
		if err := r.maps[redirectMapCounters].Lookup(uint32(i), &perCPU); err != nil {
			return nil, fmt.Errorf("counters of redirection: %w", err)
		}
		for _, n := range perCPU {
			counters[name] += n
		}
	}
	return counters, nil
}

// Recreated returns how many programs Open attached anew because their old cgroup was removed, or
// is not the configured one.
func (r *Redirector) Recreated() int { return r.recreated }

// Replaced reports whether Open replaced maps of another layout.
func (r *Redirector) Replaced() bool { return r.replaced }

// Renumbered reports whether Open replaced maps that it was not allowed to read. Open connections then have numbers
// of an earlier [Redirector.Series], and no pod is redirected until it is allowed again.
func (r *Redirector) Renumbered() bool { return r.renumbered }

func checkCgroup2(dir string) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return unavailable(NoCgroup2, "%q: %w", dir, err)
	}
	if fs.Type != unix.CGROUP2_SUPER_MAGIC {
		return unavailable(NoCgroup2, "%q is not on a cgroup2 file system", dir)
	}
	return nil
}

// ownCookie returns the cookie of this process's network namespace.
func ownCookie() (uint64, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	return unix.GetsockoptUint64(fd, unix.SOL_SOCKET, unix.SO_NETNS_COOKIE)
}

// network16 converts a number from host to network byte order, or back.
func network16(v uint16) uint16 {
	var b [2]byte
	binary.BigEndian.PutUint16(b[:], v)
	return binary.NativeEndian.Uint16(b[:])
}

// network32 converts a number from host to network byte order, or back.
func network32(v uint32) uint32 {
	var b [4]byte
	binary.BigEndian.PutUint32(b[:], v)
	return binary.NativeEndian.Uint32(b[:])
}

func destinationOf(a netip.AddrPort) redirectDestination {
	d := redirectDestination{Port: network16(a.Port())}
	b := a.Addr().As16()
	for i := range d.Addr {
		d.Addr[i] = binary.NativeEndian.Uint32(b[4*i:])
	}
	return d
}

func (d redirectDestination) addrPort() netip.AddrPort {
	var b [16]byte
	for i, v := range d.Addr {
		binary.NativeEndian.PutUint32(b[4*i:], v)
	}
	return netip.AddrPortFrom(netip.AddrFrom16(b).Unmap(), network16(d.Port))
}
