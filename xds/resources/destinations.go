package resources

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/fingerpost/fingerpost/internal/redirection"
	"github.com/fingerpost/fingerpost/nodecache"
	"github.com/fingerpost/fingerpost/xds/endpoints"
)

// Destinations tracks the addresses whose connections can be redirected to a sidecar, with their rules. The caller feeds
// it owner and Service changes. Create it with [NewDestinations]. It is not safe for concurrent use.
type Destinations struct {
	dir      Services
	security endpoints.Security
	services map[nodecache.Name][]redirection.Destination
	owners   map[nodecache.OwnerKey]ownerDestinations // those with pods
	refusals map[nodecache.Name][]*refusal
	refused  refusedList // indexes refusals

	balancesDetected, balancesDetectedClients func(*nodecache.ServiceView, nodecache.ServicePort) bool

	members, changedMembers map[nodecache.Name]*redirection.Headless // of all headless Services
	memberRules             map[nodecache.Name][]redirection.Destination

	omitsPods                     bool
	ofServices, ofPods, ofMembers destinationIndex
	changed                       map[netip.AddrPort]struct{} // nil before the first call of All
}

type ownerDestinations struct {
	namespace string
	all       []redirection.Destination
}

// NewDestinations returns an empty set of destinations.
func NewDestinations(dir Services) *Destinations {
	return &Destinations{
		dir:         dir,
		services:    map[nodecache.Name][]redirection.Destination{},
		owners:      map[nodecache.OwnerKey]ownerDestinations{},
		refusals:    map[nodecache.Name][]*refusal{},
		ofServices:  destinationIndex{},
		ofPods:      destinationIndex{},
		ofMembers:   destinationIndex{},
		memberRules: map[nodecache.Name][]redirection.Destination{},
		members:     map[nodecache.Name]*redirection.Headless{},
	}
}

// SetSecurity sets the inputs that the directory lacks, and reports whether the destinations changed. Pods created since
// uncertifiedSince may lack a certificate; the zero time means that all have one. Whenever the results of hasMethodRules
// change, call it again, or call [Destinations.ReloadPods].
func (d *Destinations) SetSecurity(uncertifiedSince time.Time, hasMethodRules func(*nodecache.Pod) bool) (changed bool) {
	d.security = endpoints.Security{UncertifiedSince: uncertifiedSince, HasMethodRules: hasMethodRules}
	return d.Apply(slices.Collect(maps.Keys(d.owners)), slices.Collect(maps.Keys(d.services)))
}

// BalanceDetected selects the unmarked Service ports that are load-balanced for callers without mTLS. Call it before the
// first [Destinations.Apply], and apply a Service again whenever its results change.
func (d *Destinations) BalanceDetected(selects func(*nodecache.ServiceView, nodecache.ServicePort) bool) {
	d.balancesDetected = selects
}

// BalanceDetectedClients is like [Destinations.BalanceDetected], for the ports that are load-balanced only for the pods
// that list them among their detected ports.
func (d *Destinations) BalanceDetectedClients(selects func(*nodecache.ServiceView, nodecache.ServicePort) bool) {
	d.balancesDetectedClients = selects
}

// ReloadPods reloads the pods of some namespaces, and reports whether the destinations changed.
func (d *Destinations) ReloadPods(namespaces map[string]bool) (changed bool) {
	var keys []nodecache.OwnerKey
	for key, o := range d.owners {
		if !d.omitsPods && namespaces[o.namespace] {
			keys = append(keys, key)
		}
	}
	return d.Apply(keys, nil)
}

// IncludePods sets whether the addresses of pods are destinations, which they are by default. Only callers with mTLS need
// them. It reports whether the destinations changed.
func (d *Destinations) IncludePods(include bool) (changed bool) {
	if d.omitsPods != include {
		return false
	}
	d.omitsPods = !include
	return d.Apply(slices.Collect(maps.Keys(d.owners)), nil)
}

// Apply reloads the given owners and Services, and reports whether the destinations changed.
func (d *Destinations) Apply(keys []nodecache.OwnerKey, names []nodecache.Name) (changed bool) {
	r := endpoints.NewResolver(d.dir, "", "")
	for _, key := range keys {
		var current ownerDestinations
		o := r.Owner(key)
		pods := podsOf(d.dir, key, o)
		for _, pod := range pods {
			if current.namespace = pod.Namespace; !d.omitsPods {
				current.all = append(current.all, d.ofPod(o, pod)...)
			}
		}
		changed = d.replace(d.ofPods, d.owners[key].all, current.all) || changed
		if d.owners[key] = current; len(pods) == 0 {
			delete(d.owners, key)
		}
	}
	for _, name := range names {
		v := r.Service(name)
		detected := endpoints.Detected{
			ForAll:  selectPorts(v, d.balancesDetected),
			ForSome: selectPorts(v, d.balancesDetectedClients),
		}
		all := r.ServiceDestinations(d.security, v, d.dir.RoutesOf(name), d.services[name], detected)
		d.setRefusals(r, name, all)
		changed = d.reloadHeadless(r, name) || changed
		changed = d.replace(d.ofServices, d.services[name], all) || changed
		if d.services[name] = all; len(all) == 0 {
			delete(d.services, name)
		}
	}
	return changed
}

// selectPorts returns the selected ports of a Service. Both arguments may be nil.
func selectPorts(v *nodecache.ServiceView, selects func(*nodecache.ServiceView, nodecache.ServicePort) bool) (ports []uint16) {
	if v == nil || selects == nil {
		return nil
	}
	for _, port := range v.Ports {
		if selects(v, port) {
			ports = append(ports, port.Port)
		}
	}
	return ports
}

// ofPod returns a pod's destinations, unless it is terminating and another pod has taken over its address.
func (d *Destinations) ofPod(o *nodecache.Owner, pod nodecache.PodView) []redirection.Destination {
	if pod.State != nodecache.Serving {
		if at, ok := d.dir.PodViewAt(pod.Addr); ok && at.UID != pod.UID {
			return nil
		}
	}
	return d.security.PodDestinations(o, pod)
}

// podsOf returns an owner's pods that have an address, ready or not. o may be nil.
func podsOf(dir Directory, key nodecache.OwnerKey, o *nodecache.Owner) (pods []nodecache.PodView) {
	if dir, ok := dir.(*nodecache.Directory); ok { // the interface lacks this method
		pods = dir.UnreadyPods(key)
	}
	if o == nil {
		return pods
	}
	if len(pods) == 0 {
		return o.Pods
	}
	return append(pods, o.Pods...)
}

// replace sorts the current destinations of a Service or owner, indexes them, and reports whether they have changed.
func (d *Destinations) replace(x destinationIndex, old, current []redirection.Destination) (changed bool) {
	slices.SortStableFunc(current, compareAddrs)
	x.replace(old, current, func(addr netip.AddrPort) {
		if changed = true; d.changed != nil {
			d.changed[addr] = struct{}{}
		}
	})
	return changed
}

// All returns all destinations as a complete update, and starts to record changes for [Destinations.TakeChanges].
func (d *Destinations) All() redirection.Changes {
	d.changed = map[netip.AddrPort]struct{}{}
	return redirection.Changes{Services: d.ofServices.sorted(), Pods: d.sortedPods(), IsComplete: true}
}

// TakeChanges returns the destinations that have changed since its last call, or since [Destinations.All].
func (d *Destinations) TakeChanges() (changes redirection.Changes) {
	for _, addr := range sortedKeys(d.changed, netip.AddrPort.Compare) {
		if d.ofServices[addr] != nil {
			changes.Services = append(changes.Services, d.ofServices.at(addr))
		} else {
			changes.Pods = append(changes.Pods, d.podAt(addr))
		}
	}
	if len(d.changed) > 0 {
		d.changed = map[netip.AddrPort]struct{}{}
	}
	return changes
}

// Rules returns the destinations, sorted by address, with Service addresses first.
func (d *Destinations) Rules() []redirection.Destination {
	return append(d.ofServices.sorted(), d.sortedPods()...)
}

// List returns the addresses from [Destinations.Rules] that every sidecar can proxy: the plaintext gRPC ports of
// Services and pods, and Service ports that have routes.
func (d *Destinations) List() (addrs []netip.AddrPort) {
	for _, to := range d.Rules() {
		if to.IsHTTP() {
			addrs = append(addrs, to.Addr)
		}
	}
	return addrs
}
