package podrecord

import (
	"cmp"
	"encoding/binary"
	"runtime"
	"slices"
	"strings"
	"sync"
	"weak"

	"github.com/fingerpost/fingerpost/internal/annotations"
	"github.com/fingerpost/fingerpost/internal/mtls"
	"github.com/fingerpost/fingerpost/nodecache"
)

// template holds the fields that an owner's pods have in common. Usually all of them share one template. It is
// immutable.
type template struct {
	nodecache.Common
	collectOff, collectOn bool
	hasTLS                bool   // the sidecar accepts mTLS
	tlsLabel              string // empty without hasTLS
	hasTunnels            bool   // the sidecar accepts tunnels
	isAgent               bool
	// key encodes all inputs of the template; see podFields.templateKey.
	key string
}

// templates are the templates in use.
var templates = templateCache{byKey: map[string]weak.Pointer[template]{}}

// templateCache keeps each template for as long as a record refers to it.
type templateCache struct {
	// mu protects byKey.
	mu    sync.Mutex
	byKey map[string]weak.Pointer[template]
}

// get returns the template for a key, or nil if the key was not produced by templateKey. The template does not alias
// the argument.
func (c *templateCache) get(key []byte) *template {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := c.byKey[string(key)].Value(); t != nil {
		return t
	}
	t := newTemplate(string(key))
	if t != nil {
		c.byKey[t.key] = weak.Make(t)
		runtime.AddCleanup(t, c.remove, t.key)
	}
	return t
}

// remove is called some time after the last reference to a template has gone.
func (c *templateCache) remove(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byKey[key].Value() == nil { // otherwise a new template has replaced it
		delete(c.byKey, key)
	}
}

// denseAnnotations is the number of annotations that have a fixed position in a template key. Later ones are rare, and
// are stored with their index only if they are set. The number is part of the stored format.
const denseAnnotations = 6

// templateKey appends the fields that the pod shares with its owner's other pods to b, in the encoding that newTemplate
// reads. It sorts f.images.
func (f *podFields) templateKey(b []byte) []byte {
	text := func(s string) { b = appendText(b, s) }
	text(f.namespace)
	for _, hash := range [...]string{f.templateHash, f.revisionHash, f.rolloutsHash} {
		text(hash)
	}
	// A mirror pod's controller is its Node, which all static pods on the node share, so it does not identify the
	// workload.
	if f.hasController && f.controller.kind != "Node" {
		text(f.controller.kind)
		text(f.controller.name)
		text(f.controller.uid)
	} else {
		text("Pod")
		text(f.name)
		text(f.uid)
	}
	for _, a := range f.annotations[:denseAnnotations] {
		if b = appendBool(b, a.Set); a.Set {
			text(a.Text)
		}
	}
	sparse := f.annotations[denseAnnotations:]
	n := 0
	for _, a := range sparse {
		if a.Set {
			n++
		}
	}
	b = binary.AppendUvarint(b, uint64(n))
	for i, a := range sparse {
		if a.Set {
			b = binary.AppendUvarint(b, uint64(i))
			text(a.Text)
		}
	}
	for _, ports := range [...][]int32{f.namedPorts, f.probedPorts, f.suggestedPorts} {
		b = binary.AppendUvarint(b, uint64(len(ports)))
		for _, port := range ports {
			b = binary.AppendVarint(b, int64(port))
		}
	}
	if b = appendBool(b, f.hasTLSPort); f.hasTLSPort {
		text(f.tlsLabel)
		text(f.serviceAccount)
		origin, possible, adopter := f.origin()
		text(origin)
		text(adopter)
		b = binary.AppendUvarint(b, uint64(len(possible)))
		for _, workload := range possible {
			text(workload)
		}
		b = appendTunnels(b, f.hasTunnelPort)
		if f.hasTunnelPort {
			b = binary.AppendUvarint(b, uint64(f.tcpPortCount))
			for _, port := range f.tcpPorts[:f.tcpPortCount] {
				b = binary.AppendVarint(b, int64(port))
			}
		}
	}
	b = appendTunnels(appendBool(b, f.hasAgentLabel), f.hasAgentLabel)
	b = binary.AppendUvarint(b, uint64(len(f.keyErrors)))
	for _, message := range f.keyErrors {
		text(message)
	}
	for i, id := range f.images {
		// Runtimes put a scheme and the repository before the digest.
		f.images[i] = id[strings.LastIndexByte(id, '@')+1:]
	}
	slices.Sort(f.images)
	for _, id := range f.images {
		text(id)
	}
	return b
}

// newTemplate decodes a key, and returns nil if templateKey did not produce it. Most of the template's strings alias
// the key.
func newTemplate(key string) *template {
	r := reader{rest: key}
	t := &template{key: key}
	t.Namespace = r.text()
	templateHash, revisionHash, rolloutsHash := r.text(), r.text(), r.text()
	kind, name, uid := r.text(), r.text(), r.text()
	var values annotations.Values
	for i := range denseAnnotations {
		if r.bool() {
			values[i] = annotations.Value{Text: r.text(), Set: true}
		}
	}
	for range r.count() {
		i, value := r.uvarint(), r.text()
		if i >= uint64(len(values)-denseAnnotations) {
			return nil
		}
		values[denseAnnotations+int(i)] = annotations.Value{Text: value, Set: true}
	}
	named, probed := r.ports(), r.ports()
	for _, port := range r.ports() {
		t.Suggested = append(t.Suggested, uint16(port))
	}
	if t.hasTLS = r.bool(); t.hasTLS {
		t.tlsLabel = r.text()
		t.ServiceAccount = cmp.Or(r.text(), "default")
		t.Origin, t.Adopter = r.text(), r.text()
		for range r.count() {
			t.PossibleOrigins = append(t.PossibleOrigins, r.text())
		}
		t.hasTunnels = r.tunnels()
		if t.hasTunnels {
			for _, port := range r.ports() {
				t.Ports = append(t.Ports, uint16(port))
			}
			slices.Sort(t.Ports)
			t.Ports = slices.Compact(t.Ports)
		}
	}
	t.isAgent = r.bool()
	r.tunnels() // of the agent
	var keyErrors, images []string
	for range r.count() {
		keyErrors = append(keyErrors, r.text())
	}
	for len(r.rest) > 0 {
		images = append(images, r.text())
	}
	if r.failed {
		return nil
	}
	t.Owner = nodecache.OwnerKey{UID: uid, Revision: cmp.Or(templateHash, revisionHash)}
	t.OwnerName = kind + "/" + name
	t.Workload = nodecache.Workload{Namespace: t.Namespace, Kind: kind, Name: name}
	if hash := cmp.Or(templateHash, rolloutsHash); hash != "" && kind != "Pod" {
		t.Workload.Name = strings.TrimSuffix(name, "-"+hash)
	}
	if !slices.Contains(images, "") { // an empty ID means that a container has not started
		t.Images = strings.Join(images, " ")
	}
	// A port that is merely named grpc may use TLS, but the probed ports are plaintext.
	t.collectOff, t.collectOn = values.ReadPod(&t.Common, append(grpcPorts(probed, WhyProbe, true), grpcPorts(named, WhyPortName, false)...))
	t.Ignored = append(keyErrors, t.Ignored...)
	t.dropUnenforcedLimits()
	return t
}

// dropUnenforcedLimits replaces the rate limits with a note if the sidecar cannot enforce them.
func (t *template) dropUnenforcedLimits() {
	if t.RateLimits != nil && !t.hasTLS {
		t.RateLimits = nil
		t.Ignored = append(t.Ignored, annotations.RateLimitsNeedTLS)
	}
}

// tlsMode returns the pods' mTLS mode in the given namespace. A label cannot disable mTLS on a running sidecar.
func (t *template) tlsMode(ns Namespace) nodecache.TLSMode {
	switch {
	case !t.hasTLS:
		return nodecache.TLSDisabled
	case t.tlsLabel == mtls.Strict, t.tlsLabel == "" && ns.Strict:
		return nodecache.TLSStrict
	}
	return nodecache.TLSPermissive
}

// Values of nodecache.GRPCPort.Why, which explain why a port is marked as gRPC.
const (
	WhyAnnotation = nodecache.WhyAnnotation
	WhyPortName   = nodecache.WhyPortName
	WhyProbe      = "grpc probe"
)

func grpcPorts(numbers []int32, why string, plaintext bool) (ports []nodecache.GRPCPort) {
	for _, n := range numbers {
		if n >= 1 && n <= 65535 {
			ports = append(ports, nodecache.GRPCPort{Port: uint16(n), Why: why, Plaintext: plaintext})
		}
	}
	return ports
}
