package attribution

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/cancellation"
	"github.com/fingerpost/fingerpost/agent/internal/calls/internal/decode"
	"github.com/fingerpost/fingerpost/agent/kube"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/resources"
)

// isKnownMethod reports whether a method exists: either this caller has reported a response for it, or reflection lists
// it for the callee, the Service's pods or a provider. Reports from other callers are ignored.
func (r *Resolver) isKnownMethod(c *Caller, service, method, called string, owner *kube.Revision, known *lookups) bool {
	if r.HasCalled(c.Party.Stable(), service+"/"+method) {
		return true
	}
	if owner != nil {
		return HasMethod(known.owner(owner.Key), service, method)
	}
	if ns, name, ok := strings.Cut(called, "/"); ok {
		if v := r.Directory.Service(nodecache.Name{Namespace: ns, Name: name}); v != nil {
			checked := map[nodecache.OwnerKey]bool{}
			for i := range v.Endpoints {
				pod := v.Endpoints[i].Pod.Pod
				if pod == nil || checked[pod.Owner] {
					continue
				}
				checked[pod.Owner] = true
				if HasMethod(known.owner(pod.Owner), service, method) {
					return true
				}
			}
		}
	}
	return r.Providers != nil && slices.ContainsFunc(r.Providers(c.Namespace, service), func(o *nodecache.Owner) bool { return HasMethod(o, service, method) })
}

// HasMethod reports whether reflection lists the method for an owner, which may be nil.
func HasMethod(o *nodecache.Owner, service, method string) bool {
	if o == nil {
		return false
	}
	for p := range o.AllPorts() {
		for _, s := range p.Services {
			if s.Name == service && slices.Contains(s.Methods, method) {
				return true
			}
		}
	}
	return false
}

// describedStreams returns whether the counters of a flush are for streaming methods, by id. It covers those with a
// latency or a possible deadline, and omits the methods without a descriptor.
func (r *Resolver) describedStreams(f *decode.Flush, known *lookups) map[uint64]bool {
	timed, described := f.CountTimed(), map[uint64]bool{}
	for i := range f.Counters {
		c := &f.Counters[i]
		if timed[c.ID] == 0 && !c.Outcome().MayBeDeadline() {
			continue
		}
		owner := r.findOwner(c.OwnerName())
		if owner == nil {
			continue
		}
		if isStream, isDescribed := r.describesStream(owner.Key, decode.WithoutQuery(c.Path), known); isDescribed {
			described[c.ID] = isStream
		}
	}
	return described
}

// describesStream reports whether an owner's descriptor says that a method streams, and whether there is a descriptor.
func (r *Resolver) describesStream(owner nodecache.OwnerKey, path string, known *lookups) (isStream, isDescribed bool) {
	if r.Directory.IsStreaming(owner, path) {
		return true, true
	}
	service, method := resources.ParseCallPath(path)
	return false, HasMethod(known.owner(owner), service, method)
}

// kindOf returns what an owner's descriptor says about a method.
func (r *Resolver) kindOf(owner nodecache.OwnerKey, path string) cancellation.Kind {
	switch isStream, isDescribed := r.describesStream(owner, path, r.newLookups()); {
	case isStream:
		return cancellation.Streaming
	case isDescribed:
		return cancellation.Unary
	}
	return cancellation.Undescribed
}
