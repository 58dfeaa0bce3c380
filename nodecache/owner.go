package nodecache

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Owner is an immutable view of an owner.
type Owner struct {
	Key       OwnerKey
	Name      string // display name, such as ReplicaSet/a-5d9
	Workload  Workload
	Created   time.Time // creation time of this generation's oldest pod; zero if unknown
	Knowledge Knowledge
	// Reason explains a Knowledge of None or Failed.
	Reason string
	// NextTry is when a Failed owner will be retried.
	NextTry time.Time
	// Hung is set if the collect failed because the server timed out; see [Directory.Hang].
	Hung bool
	// Origin is Info.Origin, or [OriginDeclared] if the owner's only services are declared.
	Origin Origin
	// Generation is 0 for an owner without pods.
	Generation uint64
	// Pods is sorted by namespace, name and UID. It is empty for a retained owner.
	Pods []PodView
	// Starting lists the pods that are not ready yet. It is set only if Pods is empty.
	Starting []PodView
	// Info is the discovery result, or nil. For an owner without pods, it includes the last pod's declared services.
	Info *Info
	// Presumed lists the services that the pods inherit from earlier revisions, sorted by name.
	Presumed []InheritedService
	// Behind lists the Services that select the pods, oldest first. If there are none, it lists the Services that last
	// did.
	Behind []*ServicePorts
	// Export is the sorted union of the pods' [Common.Export] values, or nil if none is set.
	Export []string
	// Policy is the workload's traffic policy, or nil.
	Policy *Policy
	// Ignored is the sorted union of the pods' [Common.Ignored] lines, Refused, and the reason why hedging has no effect.
	Ignored []string
	// Refused is set if the namespace's budget has no room for the clusters of the owner's gRPC services. They can then be
	// called only through a Kubernetes Service.
	Refused string `json:",omitempty"`
	// Routes lists the route matches that target the Services in Behind, sorted by route UID, rule and match.
	Routes []RouteEntry

	traits        methodTraits
	maxTargets    int                  // see ownerRecord
	silent        []uint16             // see PortState
	earlierStates map[uint16]PortState // see EarlierPortState
}

// Target is a pod and port that can receive calls to a gRPC service.
type Target struct {
	// Addr has only a port if the pod has a DNS name instead of an address; see
	// [Common.Host].
	Addr netip.AddrPort
	Pod  *Pod
	// State and Endpoint are the results of [PodView.ResolveEndpoint].
	State    PodState
	Endpoint *PodEndpoint
	// Zone is [PodView.Zone].
	Zone string
	// NodeState is the state of the pod's node.
	NodeState NodeState
	// Presumed is set if the pod inherits the service.
	Presumed *InheritedService
}

// Owner returns a view of an owner, or nil if it does not exist. Retained owners, and owners whose pods are not ready
// yet, also have views.
func (d *Directory) Owner(key OwnerKey) *Owner {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.ownerView(key)
}

// Owners returns a consistent snapshot of all owners with pods, sorted by namespace, name and key. It blocks writers
// for a few milliseconds per ten thousand owners. To follow changes, use [Directory.Subscribe].
func (d *Directory) Owners() []*Owner {
	d.mu.RLock()
	owners := make([]*Owner, 0, len(d.owners))
	for key, rec := range d.owners {
		if !rec.isRetained() {
			owners = append(owners, d.ownerView(key))
		}
	}
	d.mu.RUnlock()
	slices.SortFunc(owners, func(a, b *Owner) int {
		return cmp.Or(cmp.Compare(a.Workload.Namespace, b.Workload.Namespace), cmp.Compare(a.Name, b.Name), a.Key.compare(b.Key))
	})
	return owners
}

// Retained returns views of a namespace's owners that have no pods, in no particular order.
func (d *Directory) Retained(namespace string) []*Owner {
	d.mu.RLock()
	defer d.mu.RUnlock()
	var owners []*Owner
	for key, rec := range d.owners {
		if rec.isRetained() && rec.workload.Namespace == namespace {
			owners = append(owners, d.ownerView(key))
		}
	}
	return owners
}

// ownerView is Owner with d.mu held, at least for reading.
func (d *Directory) ownerView(key OwnerKey) *Owner {
	rec, starting := d.owners[key], d.starting[key]
	if rec == nil && len(starting) == 0 {
		return nil
	}
	o := &Owner{Key: key}
	if rec != nil {
		o.Name, o.Workload, o.traits = rec.common().OwnerName, rec.workload, rec.traits
		o.silent = rec.silentPorts()
		o.maxTargets = rec.maxTargets
		if d.isRefused(rec) {
			o.Refused = d.whyNoClusters(rec)
		}
		stored := rec.knowledge
		if rec.isRetained() {
			o.Info, o.Export = rec.lastInfo, exportsOf(rec.last)
			stored = knowledgeOf(rec.lastInfo)
		} else {
			d.setPods(o, rec)
		}
		if len(o.Behind) == 0 {
			o.Behind = d.services.currentServices(rec.services)
		}
		o.Knowledge, o.Reason = knowledgeAndReason(stored, o.Info, o.Pods)
		if o.Info != nil {
			o.Origin = o.Info.Origin
		}
		if o.Knowledge == Known && knowledgeOf(o.Info) != Known {
			o.Origin = OriginDeclared
		}
		if o.Knowledge == Failed {
			o.Reason, o.NextTry, o.Hung = rec.failure.Reason, rec.failure.Next, rec.failure.Hung
		}
	}
	if len(o.Pods) == 0 && len(starting) > 0 {
		for _, p := range starting {
			o.Starting = append(o.Starting, d.notServingView(p))
		}
		if o.Info == nil {
			o.Name, o.Workload, o.Export = starting[0].OwnerName, starting[0].Workload, exportsOf(commonsOf(starting)...)
			o.Knowledge, o.Reason = knowledgeAndReason(Unknown, nil, o.Starting)
		}
	}
	if len(o.Pods)+len(o.Starting) > 0 {
		o.earlierStates = d.earlierPortStates(o.Workload, rec)
	}
	o.Routes = d.routes.entries(o.Behind)
	o.Policy = d.workloadPolicy(o.Workload, key)
	return o
}

// setPods sets the fields that come from the pods. d.mu must be held, at least for reading.
func (d *Directory) setPods(o *Owner, rec *ownerRecord) {
	o.Created, o.Generation, o.Info = rec.created, rec.generation, rec.info
	o.Pods = d.podViews(rec)
	o.Presumed = d.inheritedServices(rec, o.Pods, nil)
	commons := commonsOf(rec.pods)
	o.Export = exportsOf(commons...)
	for _, c := range commons {
		o.Ignored = append(o.Ignored, c.Ignored...)
	}
	var services []*ServicePorts
	for _, p := range o.Pods {
		for _, e := range p.Endpoints {
			if !slices.Contains(services, e.Service) {
				services = append(services, e.Service)
			}
		}
	}
	if len(services) > 0 {
		o.Behind = mergeServicePorts(services)
	}
	if o.Refused != "" {
		o.Ignored = append(o.Ignored, o.Refused)
	}
	if why := rec.whyNotHedged(); why != "" {
		o.Ignored = append(o.Ignored, why)
	}
	o.Ignored = append(o.Ignored, unhedgedServices(rec.policy(), services)...)
	slices.Sort(o.Ignored)
	o.Ignored = slices.Compact(o.Ignored)
}

// commonsOf returns the pods' Common values, omitting consecutive duplicates.
func commonsOf(pods []*Pod) []*Common {
	var commons []*Common
	for i, p := range pods {
		if i == 0 || p.Common != pods[i-1].Common {
			commons = append(commons, p.Common)
		}
	}
	return commons
}

// exportsOf returns the sorted union of the Export values.
func exportsOf(commons ...*Common) []string {
	var exports []string
	for _, c := range commons {
		if c.Export != "" {
			exports = append(exports, strings.Split(c.Export, ",")...)
		}
	}
	slices.Sort(exports)
	return slices.Compact(exports)
}

// knowledgeAndReason returns an owner's effective Knowledge and, for None, the reason. stored is the state that results
// from collects, and info is their result. An owner without a port to query is Known if it declares services, and None
// otherwise.
func knowledgeAndReason(stored Knowledge, info *Info, pods []PodView) (Knowledge, string) {
	if stored == Known {
		return Known, ""
	}
	declares, queryable, why := false, false, ""
	for _, p := range pods {
		declares = declares || len(p.Declared) > 0
		if p.hasDialPorts() {
			queryable = true
		} else if why == "" {
			why = p.whyNoDialPorts()
		}
	}
	pending := stored == Unknown || stored == Failed
	switch {
	case declares && (stored == None || !queryable):
		return Known, ""
	case stored == None && !queryable:
		return None, cmp.Or(info.Reason(), why)
	case stored == None:
		return None, info.Reason()
	case pending && !queryable && knowledgeOf(info) == Known:
		return Known, ""
	case pending && !queryable:
		return None, why
	}
	return stored, ""
}

// Counts holds the number of objects in a directory.
type Counts struct {
	Owners map[Knowledge]int // owners with pods
	Pods   map[PodState]int
	Routes int
	Fronts int // Kubernetes Services
	Slices int
	// Retained counts the owners without pods.
	Retained int
}

// Counts returns the number of objects in the directory. It releases the lock between batches of owners, so it may miss
// concurrent changes.
func (d *Directory) Counts() Counts {
	c := Counts{Owners: map[Knowledge]int{}, Pods: map[PodState]int{}}
	d.mu.RLock()
	c.Routes, c.Slices = len(d.routes.byUID), len(d.services.slices)
	d.mu.RUnlock()
	c.Fronts = len(d.ServiceNames())
	var views []PodView
	d.eachOwner(func(rec *ownerRecord) {
		if rec.isRetained() {
			c.Retained++
			return
		}
		views = views[:0]
		for _, p := range rec.pods {
			c.Pods[p.State]++
			views = append(views, PodView{Pod: p, Endpoints: d.services.ofPod[p.UID]})
		}
		k, _ := knowledgeAndReason(rec.knowledge, rec.info, views)
		c.Owners[k]++
	})
	return c
}

// eachOwner calls f for every owner with d.mu held for reading. It releases the lock after every 256 owners to avoid
// stalling writers.
func (d *Directory) eachOwner(f func(*ownerRecord)) { eachRecord(d, d.owners, f) }

// eachRecord is eachOwner for any map of the directory.
func eachRecord[K comparable, R any](d *Directory, records map[K]*R, f func(*R)) {
	d.mu.RLock()
	keys := slices.AppendSeq(make([]K, 0, len(records)), maps.Keys(records))
	d.mu.RUnlock()
	for batch := range slices.Chunk(keys, 256) {
		d.mu.RLock()
		for _, key := range batch {
			if rec := records[key]; rec != nil {
				f(rec)
			}
		}
		d.mu.RUnlock()
	}
}

// Services returns the gRPC services that the pods are known to serve, sorted.
func (o *Owner) Services() []string {
	var names []string
	if o.Info != nil {
		for p := range o.Info.portsOfPods(o.Pods) {
			for _, s := range p.Services {
				names = append(names, s.Name)
			}
		}
	}
	for i, m := range o.Pods {
		if i > 0 && slices.EqualFunc(m.Declared, o.Pods[i-1].Declared, Declared.equal) {
			continue
		}
		for _, d := range m.Declared {
			names = append(names, d.Services...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// CallableServices returns [Owner.Services] plus the inherited services, sorted.
func (o *Owner) CallableServices() []string {
	names := o.Services()
	for _, s := range o.Presumed {
		if i, found := slices.BinarySearch(names, s.Service); !found {
			names = slices.Insert(names, i, s.Service)
		}
	}
	return names
}

// InheritedService returns the inherited service with the given name, or nil.
func (o *Owner) InheritedService(service string) *InheritedService {
	i := slices.IndexFunc(o.Presumed, func(s InheritedService) bool { return s.Service == service })
	if i < 0 {
		return nil
	}
	return &o.Presumed[i]
}

// AllPorts yields the owner's discovered ports, followed by the ports of the owners that it inherits services from.
func (o *Owner) AllPorts() iter.Seq[*PortInfo] {
	return func(yield func(*PortInfo) bool) {
		var infos []*Info
		if o.Info != nil {
			infos = append(infos, o.Info)
		}
		for _, s := range o.Presumed {
			if !slices.Contains(infos, s.Info) {
				infos = append(infos, s.Info)
			}
		}
		for _, info := range infos {
			for p := range info.All() {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// Targets returns at most one target per pod for a gRPC service, in the order of Pods. Declared services override
// discovered ones, which override inherited ones. If a pod serves the service on several ports, the order of preference
// is a port in its annotation, a Service's target port, and the lowest port. If the namespace's budget has no room for
// all pods, only some of the serving ones are returned.
func (o *Owner) Targets(service string) []Target {
	var targets []Target
	var collected []uint16
	if o.Info != nil {
		collected = portsOf(o.Info.Ports, service)
	}
	inherited := o.InheritedService(service)
	for _, m := range o.Pods {
		if m.Shadowed {
			continue
		}
		collected := collected
		if o.Info != nil && len(o.Info.Variants) > 0 {
			collected = portsOf(o.Info.For(m.Pod), service)
		}
		t := Target{Pod: m.Pod, Zone: m.Zone(), NodeState: m.NodeState}
		port, ok := m.portOf(service, collected)
		if !ok && inherited != nil {
			port, ok = m.choosePort(m.inheritablePorts(inherited.Ports, o.Info))
			t.Presumed = inherited
		}
		if ok {
			var addr netip.Addr
			addr, t.State, t.Endpoint = m.ResolveEndpoint()
			t.Addr = netip.AddrPortFrom(addr, port)
			ok = o.maxTargets == 0 || t.State == Serving
		}
		if ok {
			targets = append(targets, t)
		}
		if o.maxTargets > 0 && len(targets) == o.maxTargets {
			break
		}
	}
	return targets
}

// Ports returns the sorted ports on which a gRPC service was discovered, declared or inherited.
func (o *Owner) Ports(service string) []uint16 {
	var ports []uint16
	if o.Info != nil {
		for p := range o.Info.All() {
			if p.serves(service) {
				ports = append(ports, p.Port)
			}
		}
	}
	for _, m := range o.Pods {
		for _, d := range m.Declared {
			if d.has(service) {
				ports = append(ports, d.Port)
			}
		}
	}
	if o.InheritedService(service) != nil {
		for _, t := range o.Targets(service) {
			ports = append(ports, t.Addr.Port())
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// ServicesOn returns the sorted gRPC services that a pod of the owner is known to serve on a port. The receiver may be
// nil.
func (o *Owner) ServicesOn(p *Pod, port uint16) []string {
	for _, d := range p.Declared {
		if d.Port == port {
			return d.Services
		}
	}
	var names []string
	if info := o.portInfo(p, port); info != nil {
		for _, s := range info.Services {
			names = append(names, s.Name)
		}
	}
	return names
}

// Lacks reports whether a pod of the owner is known not to serve a gRPC service on a port. It is always false for
// infrastructure services ([IsInfrastructure]). The receiver may be nil.
func (o *Owner) Lacks(p *Pod, port uint16, service string) bool {
	if IsInfrastructure(service) {
		return false
	}
	for _, d := range p.Declared {
		if d.Port == port {
			return !d.has(service)
		}
	}
	info := o.portInfo(p, port)
	return info != nil && info.isComplete() && !info.serves(service)
}

// portInfo returns the discovery result for a port of the pod, or nil.
func (o *Owner) portInfo(p *Pod, port uint16) *PortInfo {
	if o == nil || o.Info == nil {
		return nil
	}
	ports := o.Info.For(p)
	if i := slices.IndexFunc(ports, func(info PortInfo) bool { return info.Port == port }); i >= 0 {
		return &ports[i]
	}
	return nil
}

// WhyNotCollectable returns a short phrase that explains why an agent on node may not query any of the owner's pods, or
// "" if it may. An empty node matches any node.
func (o *Owner) WhyNotCollectable(node string) string {
	why := "it has no pods"
	for _, m := range o.Pods {
		if why = m.WhyNotCollectable(node); why == "" {
			return ""
		}
	}
	return why
}

// WhyUnknown returns a short phrase that explains why it is unknown whether the owner serves a gRPC service, or "" if
// it is known. It is known once every port marked as gRPC has been discovered, including on pods that are not ready
// yet. Unmarked ports are assumed not to serve gRPC.
func (o *Owner) WhyUnknown(service string) string {
	for _, m := range o.Starting {
		if o.Info == nil && (m.whyUnknown(nil) != "" || slices.ContainsFunc(m.Declared, func(d Declared) bool { return d.has(service) })) {
			return "none of its pods is ready yet"
		}
	}
	for _, m := range o.Pods {
		var known []PortInfo
		if o.Info != nil {
			known = o.Info.For(m.Pod)
		}
		if why := m.whyUnknown(known); why != "" {
			return why
		}
	}
	return ""
}
