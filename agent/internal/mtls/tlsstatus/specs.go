package tlsstatus

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/internal/dataplane/wellknown"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

const (
	specReaders = 8
	// specTimeout is the time for all reads of one query. The next query continues with the remaining pods.
	specTimeout = 2 * time.Second
	// labelsTTL is how long a query trusts the labels of a pod without mTLS.
	labelsTTL = 5 * time.Second
)

// Specs caches the parts of pods that the store omits. It reads a pod only when a diagnosis needs it. It is safe for
// concurrent use, and a nil Specs knows no pod.
type Specs struct {
	reader kube.ObjectReader

	// mu guards byUID.
	mu    sync.Mutex
	byUID map[string]*spec
}

// spec is immutable.
type spec struct {
	read        time.Time
	inject, tls string // the pod's own labels
	hasSidecar  bool
	hostPorts   []HostPort
	hostAddrs   []netip.Addr
}

// HostPort is a TCP port of a node that is forwarded to a port of a pod.
type HostPort struct{ Host, Container uint16 }

// HostPorts returns the host ports that a pod declares.
func HostPorts(pod *corev1.Pod) (ports []HostPort) {
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for _, p := range c.Ports {
			if p.HostPort != 0 && cmp.Or(p.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP {
				ports = append(ports, HostPort{Host: uint16(p.HostPort), Container: uint16(p.ContainerPort)})
			}
		}
	}
	return ports
}

// HostAddrs returns the addresses of a pod's node.
func HostAddrs(pod *corev1.Pod) (addrs []netip.Addr) {
	for _, host := range append([]corev1.HostIP{{IP: pod.Status.HostIP}}, pod.Status.HostIPs...) {
		if addr, err := netip.ParseAddr(host.IP); err == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// NewSpecs returns an empty cache for the pods of a source.
func NewSpecs(source kube.Source) *Specs {
	reader, _ := source.(kube.ObjectReader)
	return &Specs{reader: reader, byUID: map[string]*spec{}}
}

func newSpec(pod *corev1.Pod) *spec {
	isSidecar := func(c corev1.Container) bool { return c.Name == wellknown.SidecarContainer }
	return &spec{
		read:       time.Now(),
		inject:     pod.Labels[wellknown.InjectLabel],
		tls:        pod.Labels[mtls.Label],
		hasSidecar: slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), isSidecar),
		hostPorts:  HostPorts(pod),
		hostAddrs:  HostAddrs(pod),
	}
}

// of returns a cached pod, or nil.
func (c *Specs) of(pod *nodecache.Pod) *spec {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byUID[pod.UID]
}

// load reads the pods that are not cached, or whose labels matter and are older than ttl, and reports whether there were
// any. It forgets deleted pods.
func (c *Specs) load(ctx context.Context, store *kube.Store, pods map[string]*nodecache.Pod, ttl time.Duration) (hasRead bool) {
	if c == nil || c.reader == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, specTimeout)
	defer cancel()
	var readers errgroup.Group
	readers.SetLimit(specReaders)
	for uid, pod := range pods {
		known := c.of(pod)
		isFinal := known != nil && pod.TLS != nodecache.TLSDisabled && len(known.hostAddrs) > 0
		isFresh := known != nil && time.Since(known.read) < ttl
		if isFinal || isFresh || store.WithUID(uid) == nil || ctx.Err() != nil {
			continue
		}
		hasRead = true
		readers.Go(func() error {
			c.read(ctx, pod)
			return nil
		})
	}
	_ = readers.Wait() // a pod that could not be read stays unknown
	c.mu.Lock()
	cached := slices.Collect(maps.Keys(c.byUID))
	c.mu.Unlock()
	deleted := slices.DeleteFunc(cached, func(uid string) bool { return store.WithUID(uid) != nil })
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, uid := range deleted {
		delete(c.byUID, uid)
	}
	return hasRead
}

func (c *Specs) read(ctx context.Context, pod *nodecache.Pod) {
	full, err := c.reader.Pod(ctx, pod.Namespace, pod.Name)
	// A pod in a file may have no UID.
	if err != nil || full.UID != "" && string(full.UID) != pod.UID {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byUID[pod.UID] = newSpec(full)
}

// specOf returns a cached pod, or nil. Within [withSpecs], it also requests the pod.
func (s Sources) specOf(pod *nodecache.Pod) *spec {
	if s.wanted != nil {
		s.wanted[pod.UID] = pod
	}
	return s.Specs.of(pod)
}

// withSpecs returns the result of compute, after reading the pods that it needs. Labels may be as old as ttl.
func withSpecs[T any](ctx context.Context, s Sources, ttl time.Duration, compute func(Sources) T) T {
	s.wanted = map[string]*nodecache.Pod{}
	result := compute(s)
	if s.Specs.load(ctx, s.Store, s.wanted, ttl) {
		return compute(s)
	}
	return result
}
