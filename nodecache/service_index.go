package nodecache

import (
	"maps"
	"net/netip"
	"slices"
)

// services indexes a directory's Services and EndpointSlices. It is protected by Directory.mu. A Service, its slices
// and their pods can arrive in any order.
type services struct {
	byName map[Name]*serviceRecord
	slices map[Name]*sliceRecord // by the name of the slice
	// ofPod holds each pod's endpoints, by UID. The lists are copy-on-write, because views share them.
	ofPod map[string][]PodEndpoint
	// ownersOf has the owners of each Service; see ownerRecord.services.
	ownersOf map[Name]map[OwnerKey]struct{}
	// byClusterIP holds the Services with each address, oldest first. There is usually only one.
	byClusterIP  map[netip.Addr][]*KubeService
	unreferenced unreferencedEndpoints
}

// serviceRecord holds a Service, its slices, or both.
type serviceRecord struct {
	service *KubeService // nil if unknown
	slices  []*sliceRecord
	host    PodEndpoint // see setHostPod
}

type sliceRecord struct {
	slice *EndpointSlice
	// ports is nil if the Service is unknown. portsInZone caches a copy of ports for each endpoint zone.
	ports       *ServicePorts
	portsInZone map[string]*ServicePorts
}

func newServices() services {
	return services{
		byName: map[Name]*serviceRecord{}, slices: map[Name]*sliceRecord{}, ofPod: map[string][]PodEndpoint{},
		ownersOf: map[Name]map[OwnerKey]struct{}{}, byClusterIP: map[netip.Addr][]*KubeService{},
		unreferenced: unreferencedEndpoints{},
	}
}

// endpointChanges accumulates the effects of one update on pod endpoints, for applyEndpointChanges.
type endpointChanges struct {
	before map[string][]PodEndpoint // previous endpoints of the changed pods, by UID
	owners map[OwnerKey]struct{}    // to be notified
}

func newEndpointChanges() *endpointChanges {
	return &endpointChanges{before: map[string][]PodEndpoint{}, owners: map[OwnerKey]struct{}{}}
}

// UpsertService adds a Service or replaces the Service with the same name. Subscribers are notified of the owners that
// are or were behind it.
func (d *Directory) UpsertService(s *KubeService) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if rec := d.services.byName[s.Key()]; rec != nil && rec.service != nil && rec.service.Equal(s) {
		return
	}
	d.setService(s.Key(), s)
}

// RemoveService removes the named Service if its UID is in uids, or unconditionally if uids is empty. Its
// EndpointSlices are kept.
func (d *Directory) RemoveService(name Name, uids ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	rec := d.services.byName[name]
	if rec == nil || rec.service == nil || len(uids) > 0 && !slices.Contains(uids, rec.service.UID) {
		return
	}
	d.setService(name, nil)
}

// setService replaces a Service, or removes it if s is nil. d.mu must be held.
func (d *Directory) setService(name Name, s *KubeService) {
	rec := d.services.ensureService(name)
	if rec.service != nil {
		for _, ip := range rec.service.ClusterIPs {
			removeFromList(d.services.byClusterIP, ip, rec.service)
		}
	}
	if s != nil {
		for _, ip := range s.ClusterIPs {
			d.services.byClusterIP[ip] = append(d.services.byClusterIP[ip], s)
			slices.SortFunc(d.services.byClusterIP[ip], (*KubeService).Compare)
		}
	}
	rec.service = s
	changes := newEndpointChanges()
	maps.Copy(changes.owners, d.services.ownersOf[name])
	for _, slice := range rec.slices {
		d.setSlice(slice, slice.slice, s, changes)
	}
	d.setHostPod(rec, changes)
	d.services.removeIfEmpty(name, rec)
	d.applyEndpointChanges(changes)
	d.serviceChanged(name)
	d.chargeRoutesOn(name)
}

// UpsertSlice adds an EndpointSlice or replaces the slice with the same name. Subscribers are notified of the owners
// whose endpoints change.
func (d *Directory) UpsertSlice(s *EndpointSlice) {
	d.mu.Lock()
	defer d.mu.Unlock()
	rec := d.services.slices[s.Key()]
	if rec != nil && rec.slice.Equal(s) {
		return
	}
	changes := newEndpointChanges()
	if rec != nil && rec.slice.Service != s.Service {
		d.removeSlice(rec, changes)
		rec = nil
	}
	name := Name{s.Namespace, s.Service}
	service := d.services.ensureService(name)
	if rec == nil {
		rec = &sliceRecord{slice: &EndpointSlice{}}
		service.slices = append(service.slices, rec)
		d.services.slices[s.Key()] = rec
	}
	d.setSlice(rec, s, service.service, changes)
	d.applyEndpointChanges(changes)
	d.serviceChanged(name)
}

// RemoveSlice removes the named EndpointSlice if its UID is in uids, or unconditionally if uids is empty.
func (d *Directory) RemoveSlice(name Name, uids ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	rec := d.services.slices[name]
	if rec == nil || len(uids) > 0 && !slices.Contains(uids, rec.slice.UID) {
		return
	}
	changes := newEndpointChanges()
	d.removeSlice(rec, changes)
	d.applyEndpointChanges(changes)
}

// removeSlice is RemoveSlice with d.mu held.
func (d *Directory) removeSlice(rec *sliceRecord, changes *endpointChanges) {
	d.setSlice(rec, rec.slice, nil, changes)
	name := Name{rec.slice.Namespace, rec.slice.Service}
	service := d.services.byName[name]
	service.slices = slices.DeleteFunc(service.slices, func(r *sliceRecord) bool { return r == rec })
	d.services.removeIfEmpty(name, service)
	delete(d.services.slices, rec.slice.Key())
	d.serviceChanged(name)
}

// setSlice updates a record's slice and Service. svc is nil if the Service is unknown. d.mu must be held.
func (d *Directory) setSlice(rec *sliceRecord, s *EndpointSlice, svc *KubeService, changes *endpointChanges) {
	before := rec.endpoints()
	var ports *ServicePorts
	if svc != nil && svc.External == "" { // an ExternalName Service has no endpoints, even if slices exist
		if ports = newServicePorts(svc, s, d.routes.grpcPorts(svc.Key())); ports.equal(rec.ports) {
			ports = rec.ports // keep the value that pods already share
		}
	}
	if ports != rec.ports {
		rec.portsInZone = nil
	}
	d.services.unreferenced.set(rec, false)
	rec.slice, rec.ports = s, ports
	d.services.unreferenced.set(rec, ports != nil)
	after := rec.endpoints()
	for uid, e := range before {
		if e.Pod == "" && after[uid].Service == nil {
			d.removePod(uid, nil)
		}
	}
	for _, e := range after {
		if e.Pod == "" {
			d.upsertPod(newEndpointPod(ports.KubeService, s, e.Endpoint))
		}
	}
	for uid, e := range before {
		d.services.replaceEndpoint(uid, e, after[uid], changes)
	}
	for uid, e := range after {
		if before[uid].Service == nil {
			d.services.replaceEndpoint(uid, PodEndpoint{}, e, changes)
		}
	}
}

// endpoints returns the endpoints that have a real or synthetic pod, by pod UID.
func (r *sliceRecord) endpoints() map[string]PodEndpoint {
	if r.ports == nil {
		return nil
	}
	endpoints := make(map[string]PodEndpoint, len(r.slice.Endpoints))
	for i := range r.slice.Endpoints {
		e := &r.slice.Endpoints[i]
		uid := e.Pod
		if p := newEndpointPod(r.ports.KubeService, r.slice, e); p != nil {
			uid = p.UID
		}
		if uid != "" {
			endpoints[uid] = PodEndpoint{r.servicePorts(e.Zone), e}
		}
	}
	return endpoints
}

// servicePorts returns the ports that all endpoints of a zone share.
func (r *sliceRecord) servicePorts(zone string) *ServicePorts {
	if zone == "" {
		return r.ports
	}
	if r.portsInZone[zone] == nil {
		ports := *r.ports
		ports.Zone = zone
		if r.portsInZone == nil {
			r.portsInZone = map[string]*ServicePorts{}
		}
		r.portsInZone[zone] = &ports
	}
	return r.portsInZone[zone]
}

// Endpoints of a selectorless Service have no pods, so they are never queried by reflection. If the Service declares
// its gRPC services, the directory adds a synthetic Pod for each endpoint, or for the DNS name of an ExternalName
// Service. The owner of these pods has the Service's UID. A synthetic pod owns no address, because a manually managed
// slice can list any address, including another pod's.

// newEndpointPod returns the synthetic pod for an endpoint. It returns nil if the endpoint has a real pod, receives no
// calls, or has no declared services.
func newEndpointPod(svc *KubeService, s *EndpointSlice, e *Endpoint) *Pod {
	if svc.Selects || len(svc.Declared) == 0 || e.Pod != "" || len(e.Addrs) == 0 || e.State() == Absent {
		return nil
	}
	p := newServicePod(svc, svc.UID+"/"+s.Name+"/"+e.Addrs[0].String(), e.Addrs[0].String())
	p.Addr, p.Node, p.Zone, p.State = e.Addrs[0], e.Node, e.Zone, e.State()
	for _, declared := range svc.Declared {
		if declared.Port == 0 {
			if s.AnyPort || len(s.Ports) != 1 {
				continue
			}
			declared.Port = s.Ports[0].Port
		}
		p.Declared = append(p.Declared, declared)
	}
	if len(p.Declared) == 0 {
		return nil
	}
	return p
}

func newServicePod(svc *KubeService, uid, host string) *Pod {
	return &Pod{
		Common: &Common{
			Namespace: svc.Namespace, Owner: OwnerKey{UID: svc.UID}, OwnerName: "Service/" + svc.Name,
			Workload: Workload{Namespace: svc.Namespace, Kind: "Service", Name: svc.Name},
			Export:   svc.Export, Locality: svc.Locality, Policy: svc.Policy,
		},
		UID: uid, Name: svc.Name + "@" + host, Created: svc.Created, HostNetwork: true,
	}
}

func hostPodUID(svc *KubeService) string { return svc.UID + "/host" }

// hostEndpoint is the endpoint shared by all synthetic ExternalName pods.
var hostEndpoint = &Endpoint{Ready: true, Serving: true}

// setHostPod adds, replaces or removes the synthetic pod of an ExternalName Service. d.mu must be held.
func (d *Directory) setHostPod(rec *serviceRecord, changes *endpointChanges) {
	old, svc := rec.host, rec.service
	rec.host = PodEndpoint{}
	declares := svc != nil && svc.External != "" && len(svc.Declared) > 0
	if old.Service != nil && (!declares || svc.UID != old.Service.UID) {
		uid := hostPodUID(old.Service.KubeService)
		d.removePod(uid, nil)
		d.services.replaceEndpoint(uid, old, PodEndpoint{}, changes)
		old = PodEndpoint{}
	}
	if !declares {
		return
	}
	p := newServicePod(svc, hostPodUID(svc), svc.External)
	p.Host, p.State, p.Declared = svc.External, Serving, svc.Declared
	ports := &ServicePorts{KubeService: svc}
	for _, declared := range svc.Declared {
		ports.Ports = append(ports.Ports, declared.Port)
	}
	rec.host = PodEndpoint{ports, hostEndpoint}
	d.upsertPod(p)
	d.services.replaceEndpoint(p.UID, old, rec.host, changes)
}

// replaceEndpoint replaces one of a pod's endpoints. A zero old adds an endpoint, and a zero e removes one.
func (s *services) replaceEndpoint(uid string, old, e PodEndpoint, changes *endpointChanges) {
	if old == e {
		return
	}
	if _, ok := changes.before[uid]; !ok && !old.equal(e) {
		changes.before[uid] = s.ofPod[uid]
	}
	removeFromList(s.ofPod, uid, old)
	if e.Service != nil {
		s.ofPod[uid] = append(s.ofPod[uid], e)
	}
}

// applyEndpointChanges updates the owners of the pods whose endpoints have changed, and notifies
// subscribers of them. d.mu must be held.
func (d *Directory) applyEndpointChanges(changes *endpointChanges) {
	var detached []*ownerRecord  // owners of Serving pods that lost their last endpoint
	var corrected []*ownerRecord // owners that had an undiscovered port
	var republished []*Pod       // pods whose effective readiness may have changed
	for uid, before := range changes.before {
		p := d.pods[uid]
		if p == nil {
			if p = d.notServing[uid]; p != nil {
				changes.owners[p.Owner] = struct{}{}
				republished = append(republished, p)
			}
			continue
		}
		if p.Unready || p.State == OnNotReadyNode {
			republished = append(republished, p)
		}
		changes.owners[p.Owner] = struct{}{}
		rec, endpoints := d.owners[p.Owner], d.services.ofPod[uid]
		if len(endpoints) > 0 {
			d.setServices(rec, endpoints)
		} else if p.State == Serving {
			detached = append(detached, rec)
		}
		ports := PodView{Pod: p, Endpoints: before}.DialPorts()
		d.collectNewPorts(rec, PodView{Pod: p, Endpoints: endpoints}, ports)
		if slices.ContainsFunc(ports, rec.isNewPort) && !slices.Contains(corrected, rec) {
			corrected = append(corrected, rec)
		}
	}
	for _, rec := range detached {
		// Clear the Services if the owner has left them. An owner whose pods are Draining keeps its Services while it
		// is retained.
		if !slices.ContainsFunc(rec.pods, func(p *Pod) bool { return len(d.services.ofPod[p.UID]) > 0 }) {
			d.setServices(rec, nil)
		}
	}
	for _, p := range republished {
		d.upsertPod(p)
	}
	d.endNewPorts(corrected)
	for key := range changes.owners {
		d.ownerChanged(key)
	}
}

// applyEndpointsOfPod updates the owner for the endpoints of a pod that is about to be added or
// replaced. d.mu must be held.
func (d *Directory) applyEndpointsOfPod(rec *ownerRecord, p *Pod) {
	endpoints := d.services.ofPod[p.UID]
	if len(endpoints) == 0 {
		return
	}
	d.setServices(rec, endpoints)
	var before []uint16
	if old := d.pods[p.UID]; old != nil && old.Owner == p.Owner {
		before = d.podView(old).DialPorts()
	} else if len(rec.pods) > 0 { // an owner's pods usually have the same ports
		before = d.podView(rec.pods[0]).DialPorts()
	}
	d.collectNewPorts(rec, d.podView(p), before)
}

// setServices sets an owner's Services from the given endpoints. d.mu must be held.
func (d *Directory) setServices(rec *ownerRecord, endpoints []PodEndpoint) {
	if slices.EqualFunc(rec.services, endpoints, func(p *ServicePorts, e PodEndpoint) bool { return p.equal(e.Service) }) {
		return
	}
	old := rec.services
	d.unsetServices(rec)
	rec.services = make([]*ServicePorts, len(endpoints))
	for i, e := range endpoints {
		rec.services[i] = e.Service
		owners := d.services.ownersOf[e.Service.Key()]
		if owners == nil {
			owners = map[OwnerKey]struct{}{}
			d.services.ownersOf[e.Service.Key()] = owners
		}
		owners[rec.key] = struct{}{}
	}
	if d.hasPolicies { // see PolicyBehind
		for _, p := range slices.Concat(old, rec.services) {
			d.serviceChanged(p.Key())
		}
	}
	if rec.isSaved() {
		d.infoChanges++
	}
}

// unsetServices removes the owner from ownersOf. d.mu must be held.
func (d *Directory) unsetServices(rec *ownerRecord) {
	for _, p := range rec.services {
		owners := d.services.ownersOf[p.Key()]
		delete(owners, rec.key)
		if len(owners) == 0 {
			delete(d.services.ownersOf, p.Key())
		}
	}
}

// currentServices refreshes each entry with the current version of its Service, and drops deleted Services.
func (s *services) currentServices(all []*ServicePorts) []*ServicePorts {
	var out []*ServicePorts
	for _, p := range all {
		rec := s.byName[p.Key()]
		if rec == nil || rec.service == nil || rec.service.External != "" {
			continue
		}
		if rec.service != p.KubeService {
			p = &ServicePorts{
				KubeService: rec.service, Ports: p.Ports, AnyPort: p.AnyPort,
				Hints: p.Hints, Suggested: p.Suggested, Other: p.Other,
			}
		}
		out = append(out, p)
	}
	return mergeServicePorts(out)
}

func (s *services) ensureService(name Name) *serviceRecord {
	rec := s.byName[name]
	if rec == nil {
		rec = &serviceRecord{}
		s.byName[name] = rec
	}
	return rec
}

func (s *services) removeIfEmpty(name Name, rec *serviceRecord) {
	if rec.service == nil && len(rec.slices) == 0 {
		delete(s.byName, name)
	}
}

// podUIDs returns the UIDs of the pods behind the Service.
func (r *serviceRecord) podUIDs() []string {
	var uids []string
	if r.host.Service != nil {
		uids = append(uids, hostPodUID(r.service))
	}
	for _, s := range r.slices {
		uids = slices.AppendSeq(uids, maps.Keys(s.endpoints()))
	}
	return uids
}

// areAllPublished reports whether all of a pod's Services set publishNotReadyAddresses.
func areAllPublished(endpoints []PodEndpoint) bool {
	return len(endpoints) > 0 && !slices.ContainsFunc(endpoints, func(e PodEndpoint) bool { return !e.Service.NotReady })
}

// ServiceAt returns the name of the Service with the given ClusterIP, and whether there is one. If several match, it
// returns the oldest.
func (d *Directory) ServiceAt(addr netip.Addr) (Name, bool) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if all := d.services.byClusterIP[addr.Unmap()]; len(all) > 0 {
		return all[0].Key(), true
	}
	return Name{}, false
}

// ZoneOf returns a pod's zone according to its EndpointSlices, or "" if it is unknown. The pod need not be in the
// directory.
func (d *Directory) ZoneOf(uid string) string {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return PodView{Endpoints: d.services.ofPod[uid]}.sliceZone()
}

// ServiceNames returns the names of all Services, in no particular order.
func (d *Directory) ServiceNames() []Name {
	d.mu.RLock()
	defer d.mu.RUnlock()
	var names []Name
	for name, rec := range d.services.byName {
		if rec.service != nil {
			names = append(names, name)
		}
	}
	return names
}

// SliceNames returns the names of all EndpointSlices, in no particular order.
func (d *Directory) SliceNames() []Name {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return slices.Collect(maps.Keys(d.services.slices))
}
