// Package detection remembers which workloads have spoken HTTP/2 to unmarked Service ports, and decides which of their
// connections may be load-balanced.
//
//	handshake (package bypass) ──▶ Ports ──▶ the kernel's rules, and each pod's detected ports
//	                                ▲ ▼
//	                     other agents, state file
//
// The directory never learns of these ports, so discovery, authorization and strict mode do not treat them as gRPC.
package detection

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/fingerpost/fingerpost/internal/notify"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	// Detections count for the client's namespace, so that no namespace can use up the share of another.
	maxDetections, maxPerNamespace, maxPerClient = 8192, 1024, 128
	// maxNameBytes limits the total length of a detection's strings, which can come from a peer.
	maxNameBytes = 400
	// serviceTimeout is how long a detection waits for its Service to appear in this agent's watch.
	serviceTimeout = time.Minute
	// A detection expires after lifetime without HTTP/2. Traffic renews it only after renewAfter, because each renewal is
	// saved and sent to all agents.
	lifetime, renewAfter = 7 * 24 * time.Hour, 12 * time.Hour
	// At a limit, detections that are no longer being renewed, such as those of finished Jobs, expire after shortLifetime.
	shortLifetime = 2 * renewAfter
)

// Ports is the set of detections. It is safe for concurrent use.
type Ports struct {
	dir     *nodecache.Directory // read-only
	updated notify.Signal        // a detection was added, renewed or removed

	// mu guards the fields below.
	mu          sync.Mutex
	byClient    map[Client]map[Port]entry
	byService   map[nodecache.Name]map[key]struct{}
	byNamespace map[string]int // number of detections
	count       int
	version     uint64   // counts additions, renewals and removals
	changes     *Changes // nil before the first call of TakeChanges
}

type key struct {
	port   Port
	client Client
}

func (k key) namespace() string { return cmp.Or(k.client.Namespace, k.port.Namespace) }

type entry struct {
	version     uint64
	added, seen time.Time
	hadChoice   bool
}

// NewPorts returns an empty set.
func NewPorts(dir *nodecache.Directory) *Ports {
	return &Ports{
		dir:         dir,
		byClient:    map[Client]map[Port]entry{},
		byService:   map[nodecache.Name]map[key]struct{}{},
		byNamespace: map[string]int{},
	}
}

// Add adds or renews a detection, whose Service need not be known yet. A zero or future time stands for now. It reports
// whether the detection was added.
func (ps *Ports) Add(f Detection) bool {
	now := time.Now()
	if f.Seen.IsZero() || f.Seen.After(now) {
		f.Seen = now
	}
	nameBytes := len(f.Namespace) + len(f.Service) + len(f.UID) + len(f.Client.Namespace) + len(f.Client.Workload)
	if nameBytes > maxNameBytes || now.Sub(f.Seen) > lifetime {
		return false
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	k := key{f.Port, f.Client}
	if e, ok := ps.byClient[k.client][k.port]; ok {
		if k.client != AllClients && f.Seen.Sub(e.seen) > renewAfter {
			e.version, e.seen = ps.nextVersion(), f.Seen
			ps.byClient[k.client][k.port] = e
		}
		return false
	}
	if ps.isFull(k) {
		return false
	}
	name := k.port.ServiceName()
	if ps.byService[name] == nil {
		ps.byService[name] = map[key]struct{}{}
	}
	if ps.byClient[k.client] == nil {
		ps.byClient[k.client] = map[Port]entry{}
	}
	ps.byService[name][k] = struct{}{}
	ps.byClient[k.client][k.port] = entry{version: ps.nextVersion(), added: now, seen: f.Seen, hadChoice: f.HadChoice}
	ps.byNamespace[k.namespace()]++
	ps.count++
	ps.changes.add(k)
	return true
}

// nextVersion records an update. ps.mu must be held.
func (ps *Ports) nextVersion() uint64 {
	ps.version++
	ps.updated.Notify()
	return ps.version
}

// isFull reports whether a limit on the detections of a key's client, namespace or set has been reached. ps.mu must be held.
func (ps *Ports) isFull(k key) bool {
	isClientFull := k.client != AllClients && len(ps.byClient[k.client]) >= maxPerClient
	return isClientFull || ps.byNamespace[k.namespace()] >= maxPerNamespace || ps.count >= maxDetections
}

// remove removes a detection, if it exists. ps.mu must be held.
func (ps *Ports) remove(k key) {
	if _, ok := ps.byClient[k.client][k.port]; !ok {
		return
	}
	name := k.port.ServiceName()
	delete(ps.byService[name], k)
	if len(ps.byService[name]) == 0 {
		delete(ps.byService, name)
	}
	delete(ps.byClient[k.client], k.port)
	if len(ps.byClient[k.client]) == 0 {
		delete(ps.byClient, k.client)
	}
	ps.byNamespace[k.namespace()]--
	if ps.byNamespace[k.namespace()] == 0 {
		delete(ps.byNamespace, k.namespace())
	}
	ps.count--
	ps.nextVersion()
	ps.changes.add(k)
}

// Has reports whether there is a detection for this client or its [Client.Lasting]. It may be [AllClients].
func (ps *Ports) Has(p Port, client Client) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	_, hasOwn := ps.byClient[client][p]
	_, hasLasting := ps.byClient[client.Lasting()][p]
	return hasOwn || hasLasting
}

// HasClient reports whether a client or its [Client.Lasting] has a detection.
func (ps *Ports) HasClient(client Client) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return len(ps.byClient[client]) > 0 || len(ps.byClient[client.Lasting()]) > 0
}

// Review removes the detections of ports that changed Services no longer have, or whose protocol they now specify. The
// other detections of these Services count as [Changes]. A Service that is missing may not have arrived yet, so only
// [Ports.Expire] removes its detections.
func (ps *Ports) Review(services []nodecache.Name) {
	var keys []key
	ps.mu.Lock()
	for _, name := range services {
		for k := range ps.byService[name] {
			keys = append(keys, k)
			ps.changes.add(k)
		}
	}
	ps.mu.Unlock()
	ps.removeObsolete(slices.DeleteFunc(keys, func(k key) bool { return !ps.dir.HasService(k.port.ServiceName()) }))
}

// Expire removes the detections without recent HTTP/2, and those whose Services never appeared. The directory must be
// synced.
func (ps *Ports) Expire(now time.Time) {
	var expired, others []key
	ps.mu.Lock()
	for client, entries := range ps.byClient {
		for port, e := range entries {
			k, age := key{port, client}, now.Sub(e.seen)
			givesWay := age > shortLifetime && client != AllClients && ps.isFull(k)
			if age > lifetime || givesWay {
				expired = append(expired, k)
			} else if now.Sub(e.added) > serviceTimeout {
				others = append(others, k)
			}
		}
	}
	for _, k := range expired {
		ps.remove(k)
	}
	ps.mu.Unlock()
	ps.removeObsolete(others)
}

func (ps *Ports) removeObsolete(keys []key) {
	keys = slices.DeleteFunc(keys, func(k key) bool { return ps.isCurrent(k.port) })
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, k := range keys {
		ps.remove(k)
	}
}

// isCurrent reports whether a port exists, and its Service still leaves the protocol open.
func (ps *Ports) isCurrent(p Port) bool {
	s, port := ps.find(p)
	return s != nil && isDetectable(port)
}

// find returns a port's Service, or nil if the port does not exist.
func (ps *Ports) find(p Port) (*nodecache.ServiceView, nodecache.ServicePort) {
	if s := ps.dir.Service(p.ServiceName()); s != nil && s.UID == p.UID {
		for _, port := range s.Ports {
			if port.Port == p.Port {
				return s, port
			}
		}
	}
	return nil, nodecache.ServicePort{}
}

// since returns the detections that were added or renewed after a version, in no particular order, and the current version.
func (ps *Ports) since(version uint64) (detections []Detection, current uint64) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for client, entries := range ps.byClient {
		for port, e := range entries {
			if e.version > version {
				detections = append(detections, Detection{Port: port, Client: client, Seen: e.seen, HadChoice: e.hadChoice})
			}
		}
	}
	return detections, ps.version
}
