package routes

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/fingerpost/fingerpost/internal/dataplane/clustername"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
	"github.com/fingerpost/fingerpost/xds/envoy"
	"github.com/fingerpost/fingerpost/xds/routes/routetable"
	"github.com/fingerpost/fingerpost/xds/routes/transcode"
)

// descriptorSet is the gRPC-JSON transcoder configuration derived from a port's descriptors.
type descriptorSet struct {
	set     *transcode.Set // nil until the descriptors are linked successfully
	config  *anypb.Any     // filter configuration; nil if nothing is transcoded
	refused string         // why the descriptors are not used
}

// UnlinkedDescriptors returns the ports whose descriptors need linking, each only once. Linking is CPU-intensive, so
// the caller does it and passes the result to [Index.ApplyDescriptors].
func (x *Index) UnlinkedDescriptors() []*nodecache.PortInfo {
	ports := x.unlinked
	x.unlinked = nil
	return ports
}

// ApplyDescriptors applies the result of [transcode.Link] for a port.
func (x *Index) ApplyDescriptors(resolver *endpoints.Resolver, dir Directory, p *nodecache.PortInfo, set *transcode.Set, err error) Changes {
	d := x.descriptors[p.Hash]
	switch {
	case d == nil: // no longer needed by any route
		return Changes{}
	case err != nil:
		d.refused = err.Error()
		return Changes{}
	}
	d.set = set
	if len(set.Services) == 0 {
		return Changes{}
	}
	d.config = envoy.TranscoderConfig(set)
	r := x.newUpdate(resolver, dir)
	for _, s := range x.services {
		for _, hash := range s.descriptors {
			if hash == p.Hash {
				r.invalidate(s)
			}
		}
	}
	return r.finish()
}

// forgetUnusedDescriptors forgets the descriptors of a Service's backends that no route references.
func (r *update) forgetUnusedDescriptors(s *service) {
	if len(s.descriptors) == 0 {
		return
	}
	uses := s.uses()
	for b := range s.descriptors {
		if _, ok := uses[b]; !ok {
			delete(s.descriptors, b)
			r.dropsDescriptors = true
		}
	}
}

// cost returns the memory that a sidecar needs to transcode an entry's calls. d may be nil.
func (d *descriptorSet) cost(e routetable.Entry) int {
	if d == nil {
		return 0
	}
	const routesPerService = 3 // see [envoy.TranscodedRoutes]
	transcoder := e.Cost(costOfDescriptorByte*len(d.set.Descriptors)) - e.Cost(0)
	return transcoder + routesPerService*len(d.set.Services)*e.Cost(0)
}

// dropUnusedDescriptors drops the descriptors that no backend has.
func (x *Index) dropUnusedDescriptors() {
	hashes := map[string]bool{}
	for _, s := range x.services {
		for _, hash := range s.descriptors {
			hashes[hash] = true
		}
	}
	maps.DeleteFunc(x.descriptors, func(hash string, _ *descriptorSet) bool { return !hashes[hash] })
}

// descriptorsOf returns the hash of a backend's descriptors, or "" if none have HTTP rules. During a rollout, the older
// owner's descriptors apply for as long as it has pods, because methods added by the new owner would fail on the old
// pods.
func (r *update) descriptorsOf(b clustername.Backend) string {
	v := r.Service(b.Service)
	if v == nil {
		return ""
	}
	port, ok := endpoints.PortOf(v.KubeService, b.Port)
	if !ok {
		return ""
	}
	var oldest *nodecache.Owner
	var hash string
	var omitted nodecache.Omission
	for _, e := range v.Endpoints {
		target, ok := e.Slice.Target(v.KubeService, port)
		pod := e.Pod
		if !ok || pod.Pod == nil || pod.State == nodecache.Absent {
			continue
		}
		o := r.Owner(pod.Owner)
		if o == nil || o.Info == nil || o == oldest || oldest != nil && compareAges(oldest, o) < 0 {
			continue
		}
		for _, p := range o.Info.For(pod.Pod) {
			if p.Port != target || p.Hash == "" {
				continue
			}
			if r.x.addDescriptors(&p) {
				oldest, hash = o, p.Hash
			} else if p.Omitted != "" {
				omitted = p.Omitted
			}
		}
	}
	if hash != "" || omitted == "" {
		return hash
	}
	// Descriptors that the agent does not cache get an entry that records the reason.
	hash = "not kept: " + string(omitted)
	if r.x.descriptors[hash] == nil {
		r.x.descriptors[hash] = &descriptorSet{refused: "descriptors are not cached: " + omitted.String()}
	}
	return hash
}

func compareAges(a, b *nodecache.Owner) int {
	return cmp.Or(a.Created.Compare(b.Created), endpoints.CompareKeys(a.Key, b.Key))
}

// addDescriptors reports whether the port's descriptors have HTTP rules, and queues new ones for linking.
func (x *Index) addDescriptors(p *nodecache.PortInfo) bool {
	if x.descriptors[p.Hash] != nil {
		return true
	}
	if !transcode.HasHTTPRules(p) {
		return false
	}
	x.descriptors[p.Hash] = &descriptorSet{}
	x.unlinked = append(x.unlinked, p)
	return true
}

// descriptorsFor returns the descriptors used to transcode a rule's calls, taken from the first backend that has any.
// It returns nil if nothing is transcoded.
func (x *Index) descriptorsFor(kind nodecache.RouteKind, rule *nodecache.RouteRule) *descriptorSet {
	if kind != nodecache.HTTPRoute || rule.Refused != "" || slices.ContainsFunc(rule.Filters, func(f nodecache.RouteFilter) bool {
		return f.Type == nodecache.FilterRedirect || f.PathOp != nodecache.PathKeep
	}) {
		return nil // the request path would not match the descriptors' HTTP rules
	}
	for _, b := range rule.Backends {
		if b.Weight == 0 || b.Refused != "" {
			continue
		}
		if d := x.backendDescriptors(b); d != nil && d.config != nil {
			return d
		}
	}
	return nil
}

// whyNotTranscoded returns why the descriptors of a rule's backends are not used, or "" if there are no candidates.
func (x *Index) whyNotTranscoded(rule *nodecache.RouteRule) string {
	for _, b := range rule.Backends {
		if d := x.backendDescriptors(b); d != nil && d.refused != "" {
			return b.Service.String() + ": " + d.refused
		}
	}
	return ""
}

func (x *Index) backendDescriptors(b nodecache.RouteBackend) *descriptorSet {
	if s := x.services[b.Service]; s != nil {
		return x.descriptors[s.descriptors[clustername.Backend{Service: b.Service, Port: b.Port}]]
	}
	return nil
}
