package nodecache

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/nodecache/internal/methodoptions"
)

// method identifies a gRPC method.
type method struct{ service, name string }

// methodTraits holds the methods that descriptors declare as streaming or idempotent. It is immutable and shared.
type methodTraits map[method]methodoptions.Traits

// traitsOf reads the traits of the served methods from the descriptor files. They are derived on each agent, so
// checkpoints, hashes and the peer protocol do not carry them. If descriptors disagree, a method is streaming if any
// of them says so, and idempotent only if all do.
func traitsOf(info *Info) methodTraits {
	all := methodTraits{}
	for p := range info.All() {
		for _, file := range p.Files {
			for m := range methodoptions.Methods([]byte(file.Value())) {
				key, ok := p.method(m.Service, m.Name)
				if !ok {
					continue
				}
				if old, seen := all[key]; seen {
					m.Streaming, m.Idempotent = m.Streaming || old.Streaming, m.Idempotent && old.Idempotent
				}
				all[key] = m.Traits
			}
		}
	}
	var kept methodTraits
	for key, traits := range all {
		if traits != (methodoptions.Traits{}) {
			if kept == nil {
				kept = methodTraits{}
			}
			kept[key] = traits
		}
	}
	return kept
}

// method looks up a method that the port serves. The result shares the port's strings.
func (p *PortInfo) method(service, name string) (method, bool) {
	i, ok := p.serviceIndex(service)
	if !ok {
		return method{}, false
	}
	s := &p.Services[i]
	if i, ok = slices.BinarySearch(s.Methods, name); !ok {
		return method{}, false
	}
	return method{s.Name, s.Methods[i]}, true
}

// IsStreaming reports whether an owner's descriptors declare that a method streams requests or responses. path is
// /pkg.Service/Method, with or without the first slash. It returns false if the descriptors are unknown. It does not
// allocate.
func (d *Directory) IsStreaming(key OwnerKey, path string) bool {
	service, name, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	d.mu.RLock()
	defer d.mu.RUnlock()
	rec := d.owners[key]
	return rec != nil && rec.traits[method{service, name}].Streaming
}

// StreamingMethods returns the methods that are known to stream requests or responses, as pkg.Service/Method, sorted.
func (o *Owner) StreamingMethods() []string {
	return o.traits.matching(func(t methodoptions.Traits) bool { return t.Streaming })
}

// IdempotentMethods returns the methods whose descriptors declare an idempotency_level, as pkg.Service/Method, sorted.
func (o *Owner) IdempotentMethods() []string {
	return o.traits.matching(func(t methodoptions.Traits) bool { return t.Idempotent })
}

func (all methodTraits) matching(matches func(methodoptions.Traits) bool) (methods []string) {
	for m, traits := range all {
		if matches(traits) {
			methods = append(methods, m.service+"/"+m.name)
		}
	}
	slices.Sort(methods)
	return methods
}

// whyNotHedged returns why the hedge-delay of a discovered owner has no effect, or "".
func (r *ownerRecord) whyNotHedged() string {
	const ignored = "fingerpost.dev/hedge-delay is ignored: "
	p := r.policy()
	switch {
	case p == nil || p.HedgeDelay == 0:
		return ""
	case p.WaitForReady > 0:
		return ignored + "calls that wait for a ready pod cannot be hedged; remove fingerpost.dev/wait-for-ready"
	case p.NoRetries:
		return ignored + "a hedge is a retry, and fingerpost.dev/num-retries is 0"
	case p.IdempotentMethods != "" || r.info == nil:
		return ""
	}
	for _, t := range r.traits {
		if t.Idempotent && !t.Streaming {
			return ""
		}
	}
	return ignored + "no unary method is known to declare an idempotency_level; list methods in fingerpost.dev/idempotent-methods"
}

// unhedgedServices describes the Services whose settings override the hedge-delay of a policy, which may be nil.
func unhedgedServices(p *Policy, services []*ServicePorts) (lines []string) {
	if p == nil || p.HedgeDelay == 0 {
		return nil
	}
	for _, s := range services {
		switch ignored := "fingerpost.dev/hedge-delay is ignored for Service " + s.Name + ": "; {
		case s.ClientIP:
			lines = append(lines, ignored+"hedging sends a call to a second pod, but its sessionAffinity allows only one")
		case s.WaitForReady > 0:
			lines = append(lines, ignored+"it has fingerpost.dev/wait-for-ready")
		}
	}
	return lines
}
