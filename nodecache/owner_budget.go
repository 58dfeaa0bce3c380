package nodecache

import (
	"slices"
	"strings"

	"github.com/fingerpost/fingerpost/internal/budget"
)

const (
	// maxImporters is the number of namespaces for which an export is charged. An agent compiles an exported service once
	// for each namespace that has clients on its node.
	maxImporters = 31
	// retainedBytes is charged for an owner without pods, which keeps the annotations of its last pod.
	retainedBytes = 32 << 10
	// maxRevisions limits the revisions of a workload that inherit from each other, because the work grows with their square.
	maxRevisions = 100
)

// serviceClaim is what gets a verdict on its gRPC services: a workload with all its revisions, so that a rollout keeps its
// place, or else a single owner.
type serviceClaim struct {
	workload Workload
	owner    OwnerKey // zero for the revisions of the workload
}

// claimants returns the owners that share a claim. d.mu must be held, at least for reading.
func (d *Directory) claimants(c serviceClaim) (recs []*ownerRecord) {
	keys := []OwnerKey{c.owner}
	if c.owner == (OwnerKey{}) {
		keys = d.workloads[c.workload]
	}
	for _, key := range keys {
		if rec := d.owners[key]; rec != nil && rec.claim == c {
			recs = append(recs, rec)
		}
	}
	return recs
}

// isRefused reports whether an owner's gRPC services get no clusters. d.mu must be held, at least for reading.
func (d *Directory) isRefused(rec *ownerRecord) bool { return d.ownerLedger.Refuses(rec.claim) }

// chargeOwner updates the charges for the clusters of an owner's gRPC services. It notifies subscribers of the other
// owners whose verdict has changed. d.mu must be held.
func (d *Directory) chargeOwner(rec *ownerRecord) {
	if !rec.isRetained() && rec.oldestPod == nil {
		return // its first pod is being added
	}
	old := rec.claim
	rec.claim = serviceClaim{workload: rec.workload}
	if !slices.Contains(d.workloads[rec.workload], rec.key) {
		rec.claim.owner = rec.key
	}
	if old != rec.claim && old != (serviceClaim{}) {
		d.chargeClaim(old)
	}
	d.chargeClaim(rec.claim)
	d.chargeEndpoints(rec)
}

// chargeClaim updates the charge of a claim. It does not depend on the number of pods, so scaling changes no verdict. d.mu
// must be held.
func (d *Directory) chargeClaim(c serviceClaim) {
	charge := budget.Charge{Namespace: c.workload.Namespace, Kind: c.workload.Kind, Name: c.workload.Name, IsOptional: true}
	recs := d.claimants(c)
	for _, rec := range recs {
		charge.Created = earlier(charge.Created, earlier(rec.oldest, rec.created))
		if rec.isRetained() {
			charge.Bytes += retainedBytes
		} else {
			charge.IsOptional = false
		}
	}
	if clusters := clustersOf(recs); clusters > 0 {
		charge.Bytes += clusters * budget.ClusterBytes
		charge.IsOptional = charge.IsOptional && c.owner != OwnerKey{} // a workload may have been scaled to zero
	}
	wasRefused := d.ownerLedger.Refuses(c)
	changed := d.ownerLedger.Set(c, charge)
	if d.ownerLedger.Refuses(c) != wasRefused {
		changed = append(changed, c)
	}
	for _, c := range changed {
		for _, rec := range d.claimants(c) {
			d.applyOwnerVerdict(rec)
		}
	}
}

// applyOwnerVerdict notifies subscribers of an owner whose verdict has changed. d.mu must be held.
func (d *Directory) applyOwnerVerdict(rec *ownerRecord) {
	d.chargeEndpoints(rec)
	for s := range d.subs {
		s.addOwner(rec.key)
	}
	if len(rec.pods) > 0 && d.isRefused(rec) {
		kind, name, _ := strings.Cut(rec.common().OwnerName, "/")
		d.onRefused(kind+" "+rec.workload.Namespace+"/"+name, d.whyNoClusters(rec))
	}
}

// clustersOf returns the weight of the clusters for the distinct gRPC services of some owners, in all namespaces.
func clustersOf(recs []*ownerRecord) (weight int) {
	seen, importers := map[string]struct{}{}, 0
	add := func(service string) {
		if _, ok := seen[service]; !ok {
			seen[service] = struct{}{}
			weight += weightOf(service)
		}
	}
	for _, rec := range recs {
		commons := commonsOf(rec.pods)
		if rec.isRetained() {
			commons = []*Common{rec.last}
		}
		var previous []Declared
		for _, c := range commons {
			importers = max(importers, importersOf(c))
			if !slices.EqualFunc(c.Declared, previous, Declared.equal) {
				for _, declared := range c.Declared {
					for _, service := range declared.Services {
						add(service)
					}
				}
			}
			previous = c.Declared
		}
		if rec.info != nil {
			for p := range rec.info.All() {
				for _, s := range p.Services {
					add(s.Name)
				}
			}
		}
	}
	return weight * (1 + importers)
}

// chargeEndpoints sets how many of an owner's pods the clusters of its gRPC services may have. d.mu must be held.
func (d *Directory) chargeEndpoints(rec *ownerRecord) {
	d.releaseEndpoints(rec)
	if len(rec.pods) == 0 || d.isRefused(rec) {
		return
	}
	namespace := rec.workload.Namespace
	perPod := budget.EndpointBytes * clustersOf(d.claimants(rec.claim)) // it may inherit the services of other revisions
	pods, room := len(rec.pods), d.book.Scale.Of(budget.ServiceEndpoints)-d.endpointBytes[namespace]
	if pods*perPod > room && perPod > 0 && pods > budget.MinEndpoints {
		pods = max(room/perPod, budget.MinEndpoints)
		rec.maxTargets = pods
	}
	rec.endpointBytes = pods * perPod
	d.endpointBytes.Add(namespace, rec.endpointBytes)
}

// releaseEndpoints undoes chargeEndpoints. d.mu must be held.
func (d *Directory) releaseEndpoints(rec *ownerRecord) {
	d.endpointBytes.Add(rec.workload.Namespace, -rec.endpointBytes)
	rec.endpointBytes, rec.maxTargets = 0, 0
}

func importersOf(c *Common) int {
	switch c.Export {
	case "", ExportNone:
		return 0
	case ExportAll:
		return maxImporters
	}
	return min(1+strings.Count(c.Export, ","), maxImporters)
}

// weightOf returns the number of usual clusters that a service counts as. Its resources repeat its name many times.
func weightOf(service string) int {
	const longName = 100
	return 1 + len(service)/longName
}

// whyNoClusters returns [Owner.Refused]. d.mu must be held, at least for reading.
func (d *Directory) whyNoClusters(rec *ownerRecord) string {
	return "its gRPC services can be called only through a Kubernetes Service: " +
		d.ownerLedger.Exceeded(rec.workload.Namespace)
}

// NameBytes returns the memory that the names of the port's services and methods take.
func (p *PortInfo) NameBytes() (n int) {
	const perService, perMethod = 48, 16
	for _, s := range p.Services {
		n += perService + len(s.Name)
		for _, m := range s.Methods {
			n += perMethod + len(m)
		}
	}
	return n
}

// chargeNames charges the names in a discovery result to the owner's namespace, and returns the result without the
// ports that do not fit. Such a port counts as undiscovered, so it keeps its endpoints. d.mu must be held.
func (d *Directory) chargeNames(rec *ownerRecord, info *Info) *Info {
	room, needed := d.maxNameBytes-d.nameBytes[rec.infoNamespace], 0
	for p := range info.All() {
		needed += p.NameBytes()
	}
	if needed > room {
		reduced := info.clonePorts()
		info, needed = &reduced, 0
		for p := range info.All() {
			if n := p.NameBytes(); needed+n <= room {
				needed += n
				continue
			}
			*p = PortInfo{Port: p.Port, State: PortDenied, Detail: budget.Discovered.Exceeded(rec.infoNamespace, d.maxNameBytes)}
		}
	}
	if needed > 0 {
		d.nameBytes[rec.infoNamespace] += needed
	}
	return info
}

// releaseNames undoes chargeNames for the owner's info, which must not be nil. d.mu must be held.
func (d *Directory) releaseNames(rec *ownerRecord) {
	for p := range rec.info.All() {
		d.nameBytes[rec.infoNamespace] -= p.NameBytes()
	}
	if d.nameBytes[rec.infoNamespace] == 0 {
		delete(d.nameBytes, rec.infoNamespace)
	}
}

// withOwnOwner returns the pod with another owner key if its key is in use in another namespace. Kubernetes does not
// verify the UID in an owner reference, and pods of one owner share their clusters. d.mu must be held.
func (d *Directory) withOwnOwner(p *Pod) *Pod {
	namespace := ""
	if rec := d.ownerWithPods(p.Owner); rec != nil {
		namespace = rec.workload.Namespace
	}
	if namespace == "" || namespace == p.Workload.Namespace {
		return p
	}
	out, common := *p, *p.Common
	common.Owner.UID += "." + p.Namespace
	out.Common = &common
	return &out
}
