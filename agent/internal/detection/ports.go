// Package detection remembers the unmarked Service ports on which HTTP/2 was detected, and decides which of them may be
// load-balanced.
//
//	handshake (package bypass) ──▶ Ports ──▶ redirection.Rule.Detected
//	                                ▲ ▼
//	                     other agents, state file
//
// The directory never learns of these ports, so discovery, authorization and strict mode do not treat them as gRPC.
package detection

import (
	"slices"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	maxPorts, maxPortsPerNamespace = 8192, 1024
	// maxNameBytes limits the total length of a port's strings, which can come from a peer.
	maxNameBytes = 256
	// serviceTimeout is how long a port waits for its Service to appear in this agent's watch.
	serviceTimeout = time.Minute
)

// Port is a port of a Service.
type Port struct {
	Namespace string `json:"namespace"`
	Service   string `json:"service"`
	UID       string `json:"uid"` // of the Service
	Port      uint16 `json:"port"`
}

// PortOf returns a port of a Service.
func PortOf(s *nodecache.ServiceView, port uint16) Port {
	return Port{Namespace: s.Namespace, Service: s.Name, UID: s.UID, Port: port}
}

// ServiceName returns the name of the port's Service.
func (p Port) ServiceName() nodecache.Name {
	return nodecache.Name{Namespace: p.Namespace, Name: p.Service}
}

// Ports is the set of detected ports. It is safe for concurrent use.
type Ports struct {
	dir   *nodecache.Directory // read-only
	added notify.Signal

	// mu guards the fields below.
	mu          sync.Mutex
	byService   map[nodecache.Name]map[Port]entry
	byNamespace map[string]int // number of ports
	count       int
	version     uint64 // counts additions and removals
}

type entry struct {
	version uint64
	added   time.Time
}

// NewPorts returns an empty set.
func NewPorts(dir *nodecache.Directory) *Ports {
	return &Ports{dir: dir, byService: map[nodecache.Name]map[Port]entry{}, byNamespace: map[string]int{}}
}

// Add adds a port, whose Service need not be known yet. It returns false if the port is not new or exceeds a limit.
func (ps *Ports) Add(p Port) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	name := p.ServiceName()
	if _, ok := ps.byService[name][p]; ok || ps.count >= maxPorts || ps.byNamespace[p.Namespace] >= maxPortsPerNamespace ||
		len(p.Namespace)+len(p.Service)+len(p.UID) > maxNameBytes {
		return false
	}
	if ps.byService[name] == nil {
		ps.byService[name] = map[Port]entry{}
	}
	ps.version++
	ps.count++
	ps.byNamespace[p.Namespace]++
	ps.byService[name][p] = entry{version: ps.version, added: time.Now()}
	ps.added.Notify()
	return true
}

// Has reports whether a port was detected.
func (ps *Ports) Has(p Port) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	_, ok := ps.byService[p.ServiceName()][p]
	return ok
}

// MayBalance reports whether a port was detected and is [Balanceable].
func (ps *Ports) MayBalance(s *nodecache.ServiceView, port nodecache.ServicePort) bool {
	return ps.Has(PortOf(s, port.Port)) && EligibilityOf(ps.dir, s, port) == Balanceable
}

// Review removes the ports that changed Services no longer have, or whose protocol they now specify.
func (ps *Ports) Review(services []nodecache.Name) {
	var ports []Port
	ps.mu.Lock()
	for _, name := range services {
		for p := range ps.byService[name] {
			ports = append(ports, p)
		}
	}
	ps.mu.Unlock()
	ps.removeObsolete(ports)
}

// Expire also removes the ports whose Services never appeared. The directory must be synced.
func (ps *Ports) Expire(now time.Time) {
	ports, _ := ps.list(func(e entry) bool { return now.Sub(e.added) > serviceTimeout })
	ps.removeObsolete(ports)
}

func (ps *Ports) removeObsolete(ports []Port) {
	ports = slices.DeleteFunc(ports, ps.isCurrent)
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, p := range ports {
		name := p.ServiceName()
		if _, ok := ps.byService[name][p]; !ok {
			continue
		}
		ps.version++
		ps.count--
		if delete(ps.byService[name], p); len(ps.byService[name]) == 0 {
			delete(ps.byService, name)
		}
		if ps.byNamespace[p.Namespace]--; ps.byNamespace[p.Namespace] == 0 {
			delete(ps.byNamespace, p.Namespace)
		}
	}
}

// isCurrent reports whether a port exists, and its Service still leaves the protocol open.
func (ps *Ports) isCurrent(p Port) bool {
	s := ps.dir.Service(p.ServiceName())
	return s != nil && s.UID == p.UID && slices.ContainsFunc(s.Ports, func(port nodecache.ServicePort) bool {
		return port.Port == p.Port && isDetectable(port)
	})
}

// list returns the selected ports in no particular order, and the version of the set.
func (ps *Ports) list(selects func(entry) bool) (ports []Port, version uint64) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, entries := range ps.byService {
		for p, e := range entries {
			if selects(e) {
				ports = append(ports, p)
			}
		}
	}
	return ports, ps.version
}
