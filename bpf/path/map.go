package path

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/fingerpost/fingerpost/internal/notify"
)

const (
	// netlinkTimeout bounds the wait for one answer of the kernel.
	netlinkTimeout = time.Second

	// maxDumps is how often the list of links is read if it changes meanwhile.
	maxDumps = 3

	// changeDelay is how long Run waits for further changes after the first: a network
	// plugin makes several at once, the restart of a router thousands.
	changeDelay = 200 * time.Millisecond

	// refreshInterval is how often the results are discarded without any message.
	refreshInterval = time.Minute
)

// Map returns the paths from this host. It is safe for concurrent use. A nil Map knows no
// routes. Without [Map.Run], results are never updated.
type Map struct {
	handle *netlink.Handle
	events *nl.NetlinkSocket

	// mu guards the fields below. It is not held while the kernel is asked.
	mu sync.Mutex
	// generation is the number of times that the results were discarded.
	generation uint64
	links      map[int]link // nil: not read yet
	paths      map[key]Path
}

type key struct {
	addr  netip.Addr
	local bool
}

// Options configures a [Map].
type Options struct {
	// ReceiveBuffer is the size in bytes of the buffer for messages about changes; 0
	// is the system's default. Messages may be lost without harm.
	ReceiveBuffer int
}

// Open returns the map of the network namespace of this thread. That should be the host's: a
// pod reaches every address by one gateway. The caller runs and closes the map.
func Open(o Options) (*Map, error) {
	m := &Map{paths: map[key]Path{}}
	var err error
	m.events, err = nl.Subscribe(unix.NETLINK_ROUTE, unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_IPV6_IFADDR,
		unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV4_RULE, unix.RTNLGRP_IPV6_RULE)
	if err != nil {
		return nil, fmt.Errorf("the kernel's routes cannot be followed: %w", err)
	}
	if o.ReceiveBuffer > 0 {
		if err := m.events.SetReceiveBufferSize(o.ReceiveBuffer, false); err != nil {
			m.events.Close()
			return nil, err
		}
	}
	if m.handle, err = netlink.NewHandle(unix.NETLINK_ROUTE); err != nil {
		m.events.Close()
		return nil, fmt.Errorf("the kernel cannot be asked for routes: %w", err)
	}
	if err := m.handle.SetSocketTimeout(netlinkTimeout); err != nil {
		m.Close()
		return nil, err
	}
	return m, nil
}

// Close closes the map. Run must have ended.
func (m *Map) Close() {
	m.events.Close()
	m.handle.Close()
}

// Of returns the path to an address, which may be IPv4, IPv6 or IPv4-mapped. local says whether
// the address is of a pod of this node, by spec.nodeName.
func (m *Map) Of(to netip.Addr, local bool) Path {
	if m == nil {
		if local {
			return Path{Class: Local, Wired: true}
		}
		return Path{}
	}
	to = to.Unmap()
	k := key{to, local}
	m.mu.Lock()
	p, ok := m.paths[k]
	generation, links := m.generation, m.links
	m.mu.Unlock()
	if ok {
		return p
	}
	if !to.IsValid() {
		return Path{Reason: "there is no address"}
	}
	if links == nil {
		var err error
		if links, err = m.readLinks(); err != nil {
			return Path{Reason: "the kernel's links cannot be read: " + err.Error()}
		}
	}
	routes, err := m.handle.RouteGetWithOptions(to.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true})
	switch refused, ok := refusedPath(err, local); {
	case ok:
		p = refused
	case err != nil:
		return Path{Reason: "the kernel returns no route: " + err.Error()}
	case len(routes) == 0:
		return Path{Reason: "the kernel returns no route"}
	default:
		p = classify(&routes[0], local, links)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	// The result is not kept if there was a change since the kernel was asked.
	if m.generation == generation {
		m.links, m.paths[k] = links, p
	}
	return p
}

func (m *Map) readLinks() (map[int]link, error) {
	var list []netlink.Link
	var err error
	for range maxDumps {
		// An interrupted list may lack links. The change that interrupted it discards the
		// results anyway.
		if list, err = m.handle.LinkList(); !errors.Is(err, netlink.ErrDumpInterrupted) {
			break
		}
	}
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return nil, err
	}
	links := make(map[int]link, len(list))
	for _, l := range list {
		a := l.Attrs()
		links[a.Index] = link{a.Name, l.Type()}
	}
	return links, nil
}

// discard discards all results.
func (m *Map) discard() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.generation++
	m.links = nil
	clear(m.paths)
}

// Run discards the results within 200 ms after each change, and every minute, until ctx ends.
// It returns an error if the kernel no longer reports changes. The map must not be used then.
func (m *Map) Run(ctx context.Context) error {
	changed, ended := make(chan struct{}, 1), make(chan struct{})
	var err error // set before ended is closed
	go func() {
		defer close(ended)
		err = m.receive(changed)
	}()
	tick := time.NewTicker(refreshInterval)
	defer tick.Stop()
	var due <-chan time.Time
	for {
		select {
		case <-changed:
			if due == nil {
				due = time.After(changeDelay)
			}
		case <-due:
			due = nil
			m.discard()
		case <-tick.C:
			m.discard()
		case <-ended:
			m.events.Close()
			return err
		case <-ctx.Done():
			m.events.Close() // ends receive
			<-ended
			return nil
		}
	}
}

// receive sends to changed for each message, unless an earlier value was not received yet. The
// loss of messages (ENOBUFS) counts as a change, and must not end the loop
// (vishvananda/netlink#477).
func (m *Map) receive(changed chan<- struct{}) error {
	for {
		_, _, err := m.events.Receive()
		if err != nil && !errors.Is(err, unix.ENOBUFS) && !errors.Is(err, unix.EINTR) && !errors.Is(err, unix.EAGAIN) {
			return err
		}
		notify.Wake(changed)
	}
}
