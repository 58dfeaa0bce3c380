// Package redirect redirects connections from selected pods to the sidecar that listens on the pod's loopback
// interface. It uses eBPF programs on the node, so the application is unchanged and the pod needs neither iptables
// rules nor capabilities.
//
//	connect(10.96.0.10:50051) ─▶ connect4 ─▶ 127.b.c.d:15002 ─▶ the sidecar's listener
//	                              │ maps: pods, sidecars, destinations, rules
//	getpeername() ◀─ 10.96.0.10:50051 ◀─ getpeername4 (map: numbers)
//
// All of 127.0.0.0/8 is local in every network namespace. Each destination is assigned a 24-bit number, b.c.d, and
// connections to it are sent to the loopback address with that number. The sidecar's listener recovers the number from
// the connection's local address, so no per-connection state is needed. A destination's rule selects the callers that
// are redirected, and the sidecar's port; see [Redirector.UpdateRules].
//
// A pod is selected by its network namespace cookie (SO_NETNS_COOKIE of a connection that it opened). The following are
// not redirected: connections from the sidecar's UID, UDP, sockets bound to a device, connections to the pod's own
// addresses or to destinations without a number, and any connection while nothing listens on the sidecar's port. Only
// connections from a [TLSPod] are refused by a rule; see also [Redirector.SetRefused].
//
// IPv6 has only one loopback address, so IPv6 connections are sent to ::ffff:127.b.c.d. An IPv6-only or already bound
// socket cannot reach that address and is not redirected. The kernel also restricts a socket to IPv4 once it has used
// IPv4: a redirected socket that is disconnected (connect with AF_UNSPEC) and reconnected can reach IPv4 and redirected
// destinations, but no other IPv6 address.
//
// The programs are attached to the pods cgroup so that they run before the network plugin's programs at the root, which
// would translate a Service address to a pod address.
//
// A redirected connection stays open as long as the application and the sidecar keep it, even if its destination no
// longer exists. [Redirector.Reset] resets such connections.
//
// # Pins
//
// Programs and maps are pinned, so redirection continues while no agent is running. A new process replaces the programs
// and copies any map whose layout differs; the old programs run until then. A destination keeps its number across
// restarts, and for [Options.Grace] after its removal. A number is reused only after all others have been used.
//
// Under SELinux, a map has the label of the process that created it, and another container may be denied access. [Open]
// then replaces all maps with empty ones; see [Redirector.Renumbered]. If the kernel rejects the new programs, [Adopt]
// controls the old programs through their maps.
//
// [Redirector.Renew] is the agent's heartbeat. Three minutes after the last call, the programs stop redirecting new
// connections, so that applications on a node without an agent reach Services directly. Connections from a [TLSPod] are
// still redirected, and so are those of a pod whose sidecar falls back to the original destination by itself. Such a
// sidecar connects to port 0 of the number's address, and the programs restore the destination.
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
	"github.com/fingerpost/fingerpost/internal/numbering"
	"github.com/fingerpost/fingerpost/internal/redirection"
)

//go:generate go -C ../../tools/bpf run . ../../bpf/redirect redirect redirect.c -type destination -type number -type rule -type sidecar

// Port is the default port of the sidecar's listener for redirected connections.
const Port = redirection.Port

// DefaultDir is the default directory for pinned links and maps.
const DefaultDir = redirection.PinDir

// Options configures a [Redirector].
type Options struct {
	// Cgroup is a cgroup v2 directory. Connections from processes in it and its descendants can be redirected. It
	// defaults to the cgroup that contains all pods ([cgroup.Find]).
	Cgroup string
	// Dir is where links and maps are pinned, [DefaultDir] if empty. It is created if its
	// parent exists, and must contain nothing else.
	Dir string
	// CursorDir is a directory that exists for as long as any sidecar runs. A file in it keeps new maps from reusing the
	// numbers of removed maps. If it is empty, new maps start at a random number.
	CursorDir string
	// Port is where sidecars listen on loopback, [Port] if 0.
	Port uint16
	// Grace is the minimum time that a removed destination keeps its number. It defaults to 24 hours.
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

	// setting serializes UpdateRules and Reset, which update the eBPF maps based on numbers.
	setting     sync.Mutex
	refused     map[netip.AddrPort]bool // the keys of the refusals map; guarded by setting
	lastRefused []netip.AddrPort        // the list that refused was written for
	watched     []netip.Addr            // the keys of the watched_numbers map
	cursor      cursorFile

	// detectedMu guards detected, and the updates of its eBPF map.
	detectedMu sync.Mutex
	detected   map[uint64][]netip.AddrPort // the keys of the detected_ports map, by cookie

	numbers *numbering.Table
	series  uint32 // never 0
}

// Check returns an [Unavailable] if the programs no longer run because the cgroup was recreated ([AttachPoint]), or if
// they prevent an ancestor cgroup's program from running for pods ([Exclusive]).
func (r *Redirector) Check() error {
	for _, h := range hooks {
		if r.links[h.name] == nil {
			continue // one of the optionalHooks
		}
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

// Close closes this process's file descriptors. The pinned programs keep redirecting.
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

// Allow enables redirection for the network namespace with the given cookie. Processes whose host UID is exempt are not
// redirected. It returns [ErrHost] for the host network namespace.
func (r *Redirector) Allow(cookie uint64, exempt uint32) error {
	if cookie == r.host {
		return ErrHost
	}
	var before uint32
	if err := r.maps[redirectMapPods].Lookup(cookie, &before); errors.Is(err, ebpf.ErrKeyNotExist) {
		if err := r.maps[redirectMapConnections].Put(cookie, uint64(0)); err != nil {
			return fmt.Errorf("failed to create the connection counter of a network namespace: %w", err)
		}
	}
	if err := r.maps[redirectMapPods].Put(cookie, exempt); err != nil {
		return fmt.Errorf("failed to enable redirection for a network namespace: %w", err)
	}
	return nil
}

// Forget disables redirection of new connections from the network namespace. Open connections are unaffected.
func (r *Redirector) Forget(cookie uint64) error {
	if err := deleteKey(r.maps[redirectMapPods], cookie); err != nil {
		return fmt.Errorf("failed to disable redirection for a network namespace: %w", err)
	}
	if err := deleteKey(r.maps[redirectMapConnections], cookie); err != nil {
		return fmt.Errorf("failed to delete the connection counter of a network namespace: %w", err)
	}
	return errors.Join(
		deleteKey(r.maps[redirectMapSidecars], cookie),
		deleteKey(r.maps[redirectMapOwnAddresses], cookie),
		r.SetDetected(cookie, nil),
	)
}

// Renew updates the agent's heartbeat. The programs keep redirecting for three minutes after the last call.
func (r *Redirector) Renew() error { return r.renewAt(0) }

// renewAt sets the heartbeat to the current time plus fromNow.
func (r *Redirector) renewAt(fromNow time.Duration) error {
	if r.maps[redirectMapHeartbeat] == nil {
		return nil // adopted: the map is not pinned
	}
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return fmt.Errorf("failed to read the clock: %w", err)
	}
	if err := r.maps[redirectMapHeartbeat].Put(uint32(0), uint64(now.Nano()+int64(fromNow))); err != nil {
		return fmt.Errorf("failed to update the redirection heartbeat: %w", err)
	}
	return nil
}

// Connections returns how many connections from a network namespace were redirected since [Redirector.Allow]. It
// returns false if the namespace is not redirected.
func (r *Redirector) Connections(cookie uint64) (n uint64, ok bool) {
	err := r.maps[redirectMapConnections].Lookup(cookie, &n)
	return n, err == nil
}

// Allowed returns the exempt UID of each redirected network namespace, by cookie. It includes namespaces added by an
// earlier process.
func (r *Redirector) Allowed() (map[uint64]uint32, error) {
	allowed := map[uint64]uint32{}
	var cookie uint64
	var uid uint32
	it := r.maps[redirectMapPods].Iterate()
	for it.Next(&cookie, &uid) {
		allowed[cookie] = uid
	}
	if err := it.Err(); err != nil {
		return nil, fmt.Errorf("failed to list redirected network namespaces: %w", err)
	}
	return allowed, nil
}

// outcomes names the values of enum outcome in redirect.c.
var outcomes = [...]string{"redirected4", "redirected6", "exempt", "no_listener", "bound_device", "ipv6_alone"}

// Counters returns the number of connections from redirected pods to numbered destinations since the programs were
// first attached, by outcome. A connection is either redirected (redirected4, redirected6) or skipped because of its
// UID (exempt), a missing listener (no_listener) or its socket options (bound_device, ipv6_alone).
func (r *Redirector) Counters() (map[string]uint64, error) {
	counters := make(map[string]uint64, len(outcomes))
	for i, name := range outcomes {
		var perCPU []uint64
		if err := r.maps[redirectMapCounters].Lookup(uint32(i), &perCPU); err != nil {
			return nil, fmt.Errorf("failed to read redirection counters: %w", err)
		}
		for _, n := range perCPU {
			counters[name] += n
		}
	}
	return counters, nil
}

// Recreated returns how many programs Open reattached because their cgroup was removed or differs from the configured
// one.
func (r *Redirector) Recreated() int { return r.recreated }

// Replaced reports whether Open replaced maps with an incompatible layout.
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
