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

// template is what the pods of one owner have in common. Mostly all pods of the owner
// share one template. It is immutable.
type template struct {
	nodecache.Common
	collectOff, collectOn bool
	hasTLS                bool   // the sidecar accepts TLS
	tlsLabel              string // empty without hasTLS
	// key encodes everything from which the template was made; see podFields.templateKey.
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

// get returns the template of the key, or nil if the key is not one that templateKey
// made. The template does not refer to the argument.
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
	if c.byKey[key].Value() == nil { // else there is a new template
		delete(c.byKey, key)
	}
}

// denseAnnotations is the number of annotations that have a fixed position in a template key. Later ones are rare, and
// are stored with their index only if they are set. The number is part of the stored format.
const denseAnnotations = 6

// templateKey appends to b what the pod shares with the other pods of its owner, in
// the encoding that newTemplate reads. It sorts the images.
func (f *podFields) templateKey(b []byte) []byte {
	text := func(s string) { b = appendText(b, s) }
	text(f.namespace)
	for _, hash := range [...]string{f.templateHash, f.revisionHash, f.rolloutsHash} {
		text(hash)
	}
	// The controller of a mirror pod is its Node, which all static pods of the node
	// share. It says nothing of the program.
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
	for _, ports := range [...][]int32{f.namedPorts, f.probedPorts} {
		b = binary.AppendUvarint(b, uint64(len(ports)))
		for _, port := range ports {
			b = binary.AppendVarint(b, int64(port))
		}
	}
	if b = appendBool(b, f.hasTLSPort); f.hasTLSPort {
		text(f.tlsLabel)
		text(f.serviceAccount)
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

// newTemplate returns nil if the key is not one that templateKey made. Most strings of
// the template are parts of the key.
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
	if t.hasTLS = r.bool(); t.hasTLS {
		t.tlsLabel = r.text()
		t.ServiceAccount = cmp.Or(r.text(), "default")
	}
	var images []string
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
	if !slices.Contains(images, "") { // an empty one is that of a container that has not started
		t.Images = strings.Join(images, " ")
	}
	// A port that is only named grpc can speak TLS, and the probes of the kubelet cannot.
	t.collectOff, t.collectOn = values.ReadPod(&t.Common, append(grpcPorts(probed, WhyProbe, true), grpcPorts(named, WhyPortName, false)...))
	return t
}

// tlsMode returns the mode of the pods in a namespace. A label cannot turn off the TLS of a sidecar that runs.
func (t *template) tlsMode(ns Namespace) nodecache.TLSMode {
	switch {
	case !t.hasTLS:
		return nodecache.TLSDisabled
	case t.tlsLabel == mtls.Strict, t.tlsLabel == "" && ns.Strict:
		return nodecache.TLSStrict
	}
	return nodecache.TLSPermissive
}

// Why a port of a pod is marked as gRPC: the values of nodecache.GRPCPort.Why.
const (
	WhyAnnotation = nodecache.WhyAnnotation
	WhyPortName   = "port name"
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
