// Package bypass finds the connections that bypass a pod's sidecar although they would be proxied now, and resets them
// so that the application reconnects through the sidecar. It also finds HTTP/2 on other connections; see [Sighting].
//
//	pod sends data ──▶ Watcher (eBPF) ──▶ Tracker.Scan ──sidecar can serve it──▶ Tracker.ResetQuiet ──▶ bpf/reset
package bypass

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/bpf/cgroup"
	"github.com/fingerpost/fingerpost/bpf/reset"
)

//go:generate go -C ../../../../tools/bpf run . ../../agent/internal/kernel/bypass program ../../../../bpf/bypass/bypass.c -no-global-types -type ip -type connection -type sighting

// minKernel is the oldest kernel that supports redirection.
const minKernel = "Linux 5.14"

// hooks lists the attach points of each pair of programs.
var hooks = [...]ebpf.AttachType{ebpf.AttachCGroupInetIngress, ebpf.AttachCGroupInetEgress}

// Pod is a redirected pod. It has the layout of struct pod in bypass.c.
type Pod struct {
	Network    uint64 // network namespace cookie
	SidecarUID uint64
	FallsBack  bool // see redirection.Sidecar
	_          [7]byte
}

// Connection is a direct or passed-through HTTP connection from a redirected pod to a destination that sidecars proxy.
type Connection struct {
	reset.Connection
	// Dialed differs from Remote if a socket-level load balancer has translated it.
	Dialed netip.AddrPort
	// Unsupported is set if the socket's options rule out redirection.
	Unsupported bool
	// PassedThrough is set if the socket is the sidecar's, which forwards the application's bytes unchanged because they
	// came late. Remote is a loopback address if it forwards them to its own tunnel listener.
	PassedThrough bool
	// Began is when the first byte was sent. Sent and Received are the times of the last data, without HTTP/2 control
	// frames. Each is zero if the watcher has not seen it.
	Began, Sent, Received time.Time
	// Calls counts the requests that the client has started. Called is the start of the last one, and Answered the first
	// data received since, or zero.
	Calls            uint64
	Called, Answered time.Time
	// OpenCalls is the number of HTTP/2 calls in flight. It omits those that began before CountedSince, which is zero if
	// the watcher has followed the whole connection. HTTP/1.1 has one request at a time, and neither value.
	OpenCalls    int64
	CountedSince time.Time
}

// Watcher records bypassing connections when they send data. Nothing is pinned. It is not safe for concurrent use.
type Watcher struct {
	cgroup  string
	objects programObjects
	links   []link.Link
	boot    time.Time // when the kernel's monotonic clock was 0
	pods    map[netip.Addr]Pod
}

// OpenWatcher attaches the programs to a cgroup. The caller must have opened a redirector for redirectDir.
func OpenWatcher(cgroupDir, redirectDir string) (_ *Watcher, err error) {
	shared := map[string]*ebpf.Map{}
	for _, name := range []string{
		programMapRules, programMapDestinations, programMapDirectSockets, programMapPods, programMapOwnAddresses,
		programMapDetectedPorts, programMapAttempts, programMapFailures, programMapFailureShares,
	} {
		m, err := ebpf.LoadPinnedMap(filepath.Join(redirectDir, name), nil)
		if err != nil {
			return nil, fmt.Errorf("failed to open redirection map %s: %w", name, err)
		}
		defer m.Close()
		shared[name] = m
	}
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return nil, fmt.Errorf("failed to read the clock: %w", err)
	}
	w := &Watcher{cgroup: cgroupDir, boot: time.Now().Add(-time.Duration(now.Nano())), pods: map[netip.Addr]Pod{}}
	if err := loadProgramObjects(&w.objects, &ebpf.CollectionOptions{MapReplacements: shared}); err != nil {
		return nil, cgroup.NotLoaded(err, minKernel)
	}
	o := &w.objects
	for i, program := range []*ebpf.Program{o.BypassIngress, o.BypassEgress, o.DetectIngress, o.DetectEgress} {
		l, err := link.AttachCgroup(link.CgroupOptions{Path: cgroupDir, Attach: hooks[i%len(hooks)], Program: program})
		if err != nil {
			w.Close()
			return nil, cgroup.NotAttached(err, cgroupDir)
		}
		w.links = append(w.links, l)
	}
	return w, nil
}

// Close detaches the programs.
func (w *Watcher) Close() {
	for _, l := range w.links {
		_ = l.Close()
	}
	_ = w.objects.Close()
}

// Check returns an error if the programs prevent an ancestor cgroup's program from running for pods.
func (w *Watcher) Check() error {
	for _, hook := range hooks {
		if err := cgroup.Shared(w.cgroup, ebpf.CGroupSKB, hook); err != nil {
			return err
		}
	}
	return nil
}

// SetPods replaces the watched pods, by address.
func (w *Watcher) SetPods(pods map[netip.Addr]Pod) error {
	for addr := range w.pods {
		if _, ok := pods[addr]; !ok {
			if err := w.objects.WatchedPods.Delete(addr.As16()); err != nil {
				return fmt.Errorf("failed to stop watching a pod: %w", err)
			}
			delete(w.pods, addr)
		}
	}
	for addr, pod := range pods {
		if w.pods[addr] != pod {
			if err := w.objects.WatchedPods.Put(addr.As16(), pod); err != nil {
				return fmt.Errorf("failed to watch a pod: %w", err)
			}
			w.pods[addr] = pod
		}
	}
	return nil
}

// List returns the connections by socket cookie. It includes those that ended without a FIN or an RST.
func (w *Watcher) List() (map[uint64]Connection, error) {
	all := map[uint64]Connection{}
	var id uint64
	var c programConnection
	entries := w.objects.Bypassing.Iterate()
	for entries.Next(&id, &c) {
		if c.carriesRequests() {
			all[id] = w.decode(&c)
		}
	}
	// Concurrent deletions can abort the iteration. The next one finds the rest.
	if err := entries.Err(); err != nil && !errors.Is(err, ebpf.ErrIterationAborted) {
		return nil, fmt.Errorf("failed to list bypassing connections: %w", err)
	}
	return all, nil
}

// Get returns a connection's current state, or false if it has closed.
func (w *Watcher) Get(id uint64) (Connection, bool) {
	var c programConnection
	err := w.objects.Bypassing.Lookup(id, &c)
	return w.decode(&c), err == nil
}

// Forget removes a connection until it sends data again.
func (w *Watcher) Forget(id uint64) { _ = w.objects.Bypassing.Delete(id) }

// carriesRequests reports whether a sidecar would have requests to balance. It would only pass through a database
// protocol or TLS on the same port, and a single HTTP/1.1 request may be a WebSocket or a download. Any protocol
// resembles HTTP once in a while, so rare matches do not count.
func (c *programConnection) carriesRequests() bool {
	const maxPacketsPerMatch = 256
	return (c.Http2 > 0 || c.Http1 > 1) && c.Packets <= (c.Http1+c.Http2)*maxPacketsPerMatch
}

func (w *Watcher) decode(c *programConnection) Connection {
	at := func(ns uint64) time.Time {
		if ns == 0 {
			return time.Time{}
		}
		return w.boot.Add(time.Duration(ns))
	}
	decoded := Connection{
		Connection:    reset.Connection{Pod: c.Local.withPort(c.LocalPort), Remote: c.Remote.withPort(c.RemotePort)},
		Dialed:        c.Dialed.withPort(c.DialedPort),
		Unsupported:   c.Unsupported != 0,
		PassedThrough: c.PassedThrough != 0,
		Began:         at(c.Began),
		Sent:          at(c.Sent),
		Received:      at(c.Received),
		Calls:         c.Calls,
		Called:        at(c.Called),
		Answered:      at(c.Answered),
	}
	if c.Http2 > c.Http1 {
		decoded.OpenCalls, decoded.CountedSince = int64(c.OpenCalls), at(c.Lost)
	}
	return decoded
}

func (ip programIp) withPort(port uint64) netip.AddrPort {
	var b [16]byte
	binary.NativeEndian.PutUint64(b[:], ip.First)
	binary.NativeEndian.PutUint64(b[8:], ip.Second)
	return netip.AddrPortFrom(netip.AddrFrom16(b).Unmap(), uint16(port))
}

// Sighting is HTTP/2 traffic of a redirected pod that its sidecar does not parse, or parses only because the port was
// detected.
type Sighting struct {
	Network uint64 // the pod's network namespace cookie
	Dialed  netip.AddrPort
	// Handshake is set if the connection began with the client's preface and the server's SETTINGS, or is
	// proxied. Otherwise it predates the watcher, and another protocol may carry the frames, as on a connection to a proxy.
	Handshake bool
}

// TakeSightings returns the sightings since its last call.
func (w *Watcher) TakeSightings() (all []Sighting, err error) {
	var keys []programSighting
	var key programSighting
	var unused uint64
	entries := w.objects.Sightings.Iterate()
	for entries.Next(&key, &unused) {
		keys = append(keys, key)
	}
	if err := entries.Err(); err != nil {
		return nil, fmt.Errorf("failed to list HTTP/2 connections: %w", err)
	}
	for _, k := range keys {
		_ = w.objects.Sightings.Delete(k) // otherwise the next call returns it again
		all = append(all, Sighting{Network: k.Network, Dialed: k.Dialed.withPort(k.DialedPort), Handshake: k.Handshake != 0})
	}
	return all, nil
}
