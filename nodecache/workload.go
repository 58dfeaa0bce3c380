package nodecache

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// Workload is a Deployment, StatefulSet or similar resource. Each rollout creates a new owner, which is a revision of
// the workload.
type Workload struct {
	Namespace string
	Kind      string
	Name      string
}

// String returns "Kind/name".
func (w Workload) String() string { return w.Kind + "/" + w.Name }

// Compare sorts workloads by namespace, kind and name.
func (w Workload) Compare(o Workload) int {
	return cmp.Or(cmp.Compare(w.Namespace, o.Namespace), cmp.Compare(w.Kind, o.Kind), cmp.Compare(w.Name, o.Name))
}

// hasRevisions reports whether the workload's owners are revisions of each other. Bare pods have no revisions, and Jobs
// with the same name are separate runs.
func (w Workload) hasRevisions() bool { return w.Kind != "Pod" && w.Kind != "Job" && w.Name != "" }

// addRevision adds the owner to the revisions of its workload. d.mu must be held.
func (d *Directory) addRevision(rec *ownerRecord) {
	keys := d.workloads[rec.workload]
	if rec.workload.hasRevisions() && len(keys) < maxRevisions && !slices.Contains(keys, rec.key) {
		d.workloads[rec.workload] = append(slices.Clip(keys), rec.key)
	}
}

// removeRevision undoes addRevision. d.mu must be held.
func (d *Directory) removeRevision(rec *ownerRecord) {
	removeFromList(d.workloads, rec.workload, rec.key)
}

// notifyRevisions notifies subscribers of the workload's other revisions, whose inherited services and port states may
// have changed. There is nothing to inherit until some revision has been queried. d.mu must be held.
func (d *Directory) notifyRevisions(changed *ownerRecord) {
	if d.hasPolicies {
		d.notifyPolicy(changed)
	}
	keys := d.workloads[changed.workload]
	hasResult := func(r *ownerRecord) bool { return r.isSaved() || r.failure.Silent != PortSet{} }
	if !hasResult(changed) && !slices.ContainsFunc(keys, func(key OwnerKey) bool { return hasResult(d.owners[key]) }) {
		return
	}
	for _, key := range keys {
		if key != changed.key && !d.owners[key].isRetained() {
			d.notifyOwner(key)
		}
	}
	for _, key := range d.startingOf[changed.workload] {
		if key != changed.key {
			d.notifyOwner(key)
		}
	}
}

// revision is an earlier revision of a workload.
type revision struct {
	*ownerRecord
	variants []PodView // see distinctPods
}

// olderRecords returns the workload's revisions that rec may inherit from, or all of them if rec is nil. Revisions of
// unknown age are included. The most recently rolled out comes first, which after a rollback is an old revision. d.mu
// must be held, at least for reading.
func (d *Directory) olderRecords(w Workload, rec *ownerRecord) (older []*ownerRecord) {
	for _, key := range d.workloads[w] {
		o := d.owners[key]
		if o != rec && (rec == nil || o.oldest.IsZero() || rec.oldest.IsZero() || !o.oldest.After(rec.oldest)) {
			older = append(older, o)
		}
	}
	slices.SortFunc(older, func(a, b *ownerRecord) int {
		return cmp.Or(b.created.Compare(a.created), a.key.compare(b.key))
	})
	return older
}

// olderRevisions is like olderRecords, but omits excluded. d.mu must be held, at least for reading.
func (d *Directory) olderRevisions(rec, excluded *ownerRecord) (older []revision) {
	for _, o := range d.olderRecords(rec.workload, rec) {
		if o != excluded {
			older = append(older, revision{o, distinctPods(d.podViews(o), o.info)})
		}
	}
	return older
}

// inheritedServices returns the sorted services that at least one of the owner's pods inherits. It ignores the revision
// excluded, which may be nil. d.mu must be held, at least for reading.
func (d *Directory) inheritedServices(rec *ownerRecord, pods []PodView, excluded *ownerRecord) []InheritedService {
	if d.isRefused(rec) {
		return nil
	}
	older := d.olderRevisions(rec, excluded)
	if len(older) == 0 {
		return nil
	}
	pods = distinctPods(pods, rec.info)
	decided := map[string]bool{}
	var inherited []InheritedService
	for i, from := range older {
		if from.info == nil || d.isRefused(from.ownerRecord) {
			continue
		}
		for service, ports := range from.info.servedPorts(from.variants) {
			if decided[service] {
				continue
			}
			decided[service] = true
			inherits := func(p PodView) bool {
				return !p.serves(service, rec.info) && len(p.inheritablePorts(ports, rec.info)) > 0
			}
			ends := func(later revision) bool { return later.endsInheritance(service, ports) }
			if slices.ContainsFunc(pods, inherits) && !slices.ContainsFunc(older[:i], ends) {
				inherited = append(inherited, InheritedService{Service: service, From: from.key, Name: from.common().OwnerName, Ports: ports, Info: from.info})
			}
		}
	}
	slices.SortFunc(inherited, func(a, b InheritedService) int { return strings.Compare(a.Service, b.Service) })
	return inherited
}

// endsInheritance reports whether the revision is known not to serve a service that an earlier revision served on the
// given ports.
func (r *revision) endsInheritance(service string, ports []uint16) bool {
	if len(r.variants) > 0 {
		return !slices.ContainsFunc(r.variants, func(p PodView) bool {
			return p.serves(service, r.info) || len(p.inheritablePorts(ports, r.info)) > 0
		})
	}
	info := r.info
	if r.isRetained() {
		info = r.lastInfo
	}
	if info == nil {
		return false
	}
	for v := -1; v < len(info.Variants); v++ {
		known := info.portsOf(v)
		if len(portsOf(known, service)) > 0 || slices.ContainsFunc(ports, func(port uint16) bool { return !hasAnswered(known, port) }) {
			return false
		}
	}
	return true
}

// inheritsFrom reports whether removing from would change what rec inherits. d.mu must be held, at least for reading.
func (d *Directory) inheritsFrom(rec, from *ownerRecord) bool {
	pods := d.podViews(rec)
	return !slices.EqualFunc(d.inheritedServices(rec, pods, nil), d.inheritedServices(rec, pods, from), InheritedService.equal)
}

// isInheritedFrom reports whether any owner with pods inherits from the given retained owner. d.mu must be held, at
// least for reading.
func (d *Directory) isInheritedFrom(from *ownerRecord) bool {
	return slices.ContainsFunc(d.workloads[from.workload], func(key OwnerKey) bool {
		rec := d.owners[key]
		return !rec.isRetained() && d.inheritsFrom(rec, from)
	})
}

// extendInherited extends the retention of the owners that rec inherits from, so that they last as long as rec. Call it
// before removing rec's last pod. d.mu must be held.
func (d *Directory) extendInherited(rec *ownerRecord) {
	for _, key := range d.workloads[rec.workload] {
		if from := d.owners[key]; from.isRetained() && d.inheritsFrom(rec, from) {
			from.expires = time.Now().Add(d.keep)
			d.infoChanges++
		}
	}
}

// inheritablePorts returns the ports on which the pod may serve a service that an earlier revision served on served.
// info belongs to the pod's owner.
//
// The pod's own ports are those that are marked as gRPC, declared or discovered, and its tentative ports in served. The
// candidates are the own ports that are in served or, if there are none, all own ports. For a pod without own ports,
// they are all of served. Declared ports, and ports with a conclusive result, are then removed.
func (m PodView) inheritablePorts(served []uint16, info *Info) []uint16 {
	var known []PortInfo
	if info != nil {
		known = info.For(m.Pod)
	}
	var own []uint16
	for _, p := range m.GRPCPorts() {
		own = append(own, p.Port)
	}
	for _, d := range m.Declared {
		own = append(own, d.Port)
	}
	for _, p := range known {
		own = append(own, p.Port)
	}
	for _, port := range m.TentativePorts() {
		if slices.Contains(served, port) {
			own = append(own, port)
		}
	}
	ports := slices.Clone(served)
	if len(own) > 0 {
		ports = slices.DeleteFunc(ports, func(port uint16) bool { return !slices.Contains(own, port) })
		if len(ports) == 0 {
			slices.Sort(own)
			ports = slices.Compact(own)
		}
	}
	return slices.DeleteFunc(ports, func(port uint16) bool { return m.isDeclared(port) || hasAnswered(known, port) })
}

// hasAnswered reports whether the port has a conclusive discovery result.
func hasAnswered(known []PortInfo, port uint16) bool {
	return slices.ContainsFunc(known, func(p PortInfo) bool { return p.Port == port && p.hasAnswered() })
}

// serves reports whether the pod is known to serve the service. info belongs to the pod's owner.
func (m PodView) serves(service string, info *Info) bool {
	var collected []uint16
	if info != nil {
		collected = portsOf(info.For(m.Pod), service)
	}
	_, ok := m.portOf(service, collected)
	return ok
}

// distinctPods returns one representative for each group of pods that have the same results for serves and
// inheritablePorts. There is usually only one group.
func distinctPods(pods []PodView, info *Info) []PodView {
	var distinct []PodView
	for _, m := range pods {
		if !slices.ContainsFunc(distinct, func(n PodView) bool {
			return slices.Equal(m.Hints, n.Hints) && slices.EqualFunc(m.Endpoints, n.Endpoints, func(e, f PodEndpoint) bool { return e.Service == f.Service }) &&
				len(m.Declared) == 0 && len(n.Declared) == 0 && (info == nil || info.variantIndex(m.Pod) == info.variantIndex(n.Pod))
		}) {
			distinct = append(distinct, m)
		}
	}
	return distinct
}

// revisionKeys returns the workload's revisions, or only key if it has none. d.mu must be held, at least for reading.
func (d *Directory) revisionKeys(w Workload, key OwnerKey) []OwnerKey {
	if keys := d.workloads[w]; len(keys) > 0 {
		return keys
	}
	return []OwnerKey{key}
}

// workloadPolicy returns a workload's effective policy, or nil. This is the policy of the latest revision's oldest pod.
// Clients rebuild a cluster when its policy changes, so the choice does not depend on pod readiness and persists while
// the workload has no pods. d.mu must be held, at least for reading.
func (d *Directory) workloadPolicy(w Workload, key OwnerKey) *Policy {
	var latest *ownerRecord
	for _, k := range d.revisionKeys(w, key) {
		rec := d.owners[k]
		if rec == nil || !rec.isRetained() && len(rec.pods) == 0 {
			continue // its first pod is being added
		}
		if latest == nil || cmp.Or(rec.created.Compare(latest.created), rec.key.compare(latest.key)) > 0 {
			latest = rec
		}
	}
	return latest.policy()
}

// policy returns the revision's policy. The receiver may be nil.
func (r *ownerRecord) policy() *Policy {
	switch {
	case r == nil:
		return nil
	case r.isRetained():
		return r.last.Policy
	case r.oldestPod != nil:
		return r.oldestPod.Policy
	}
	return nil
}

// hasPolicy reports whether a revision of the owner's workload has a policy. d.mu must be held,
// at least for reading.
func (d *Directory) hasPolicy(rec *ownerRecord) bool {
	return slices.ContainsFunc(d.revisionKeys(rec.workload, rec.key), func(key OwnerKey) bool { return d.owners[key].policy() != nil })
}

// notifyPolicy notifies subscribers of all revisions and their Services if the workload's policy has changed. d.mu must
// be held.
func (d *Directory) notifyPolicy(changed *ownerRecord) {
	w := changed.workload
	policy := d.workloadPolicy(w, changed.key)
	if !w.hasRevisions() || policy.Equal(d.workloadPolicies[w]) {
		return
	}
	if policy == nil {
		delete(d.workloadPolicies, w)
	} else {
		d.workloadPolicies[w] = policy
	}
	for _, key := range d.revisionKeys(w, changed.key) {
		d.notifyOwner(key)
		rec := d.owners[key]
		if rec == nil {
			continue
		}
		for _, p := range rec.pods {
			d.servicesOfPodChanged(p)
		}
		for _, p := range rec.services {
			d.serviceChanged(p.Key())
		}
	}
}

// PolicyBehind returns the policy of the workload behind a Service, or nil. If several workloads have a policy, the
// first by kind and name wins. Retained workloads without pods are included. known is false if no workload is behind
// the Service.
func (d *Directory) PolicyBehind(service Name) (p *Policy, known bool) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if !d.hasPolicies {
		return nil, true
	}
	owners := map[OwnerKey]struct{}{}
	maps.Copy(owners, d.services.ownersOf[service])
	if rec := d.services.byName[service]; rec != nil {
		for _, uid := range rec.podUIDs() {
			if pod := d.pods[uid]; pod != nil {
				owners[pod.Owner] = struct{}{}
			}
		}
	}
	var first Workload
	for key := range owners {
		rec := d.owners[key]
		if rec == nil || p != nil && rec.workload.Compare(first) >= 0 {
			continue
		}
		if policy := d.workloadPolicy(rec.workload, key); policy != nil {
			first, p = rec.workload, policy
		}
	}
	return p, len(owners) > 0
}
