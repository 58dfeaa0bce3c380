package nodecache

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// Workload is a Deployment, StatefulSet or the like. Each rollout makes a new owner, which is
// a revision of the same workload.
type Workload struct {
	Namespace string
	Kind      string
	Name      string
}

// String is Kind/name.
func (w Workload) String() string { return w.Kind + "/" + w.Name }

// Compare sorts workloads by namespace, kind and name.
func (w Workload) Compare(o Workload) int {
	return cmp.Or(cmp.Compare(w.Namespace, o.Namespace), cmp.Compare(w.Kind, o.Kind), cmp.Compare(w.Name, o.Name))
}

// hasRevisions reports whether the owners of the workload are its revisions. Pods without a
// controller have none, and a Job of the same name is another run.
func (w Workload) hasRevisions() bool { return w.Kind != "Pod" && w.Kind != "Job" && w.Name != "" }

// addRevision adds the owner to the revisions of its workload. d.mu must be held.
func (d *Directory) addRevision(rec *ownerRecord) {
	if keys := d.workloads[rec.workload]; rec.workload.hasRevisions() && !slices.Contains(keys, rec.key) {
		d.workloads[rec.workload] = append(slices.Clip(keys), rec.key)
	}
}

// removeRevision removes what addRevision added. d.mu must be held.
func (d *Directory) removeRevision(rec *ownerRecord) {
	removeFromList(d.workloads, rec.workload, rec.key)
}

// notifyRevisions notifies subscribers of the other revisions, which may inherit other
// services after a change of the owner. They inherit nothing as long as no revision has an
// info. d.mu must be held.
func (d *Directory) notifyRevisions(changed *ownerRecord) {
	if d.hasPolicies {
		d.notifyPolicy(changed)
	}
	keys := d.workloads[changed.workload]
	if !slices.ContainsFunc(keys, func(key OwnerKey) bool { return d.owners[key].isSaved() }) {
		return
	}
	for _, key := range keys {
		if key != changed.key && !d.owners[key].isRetained() {
			d.notifyOwner(key)
		}
	}
}

// revision is an earlier revision of a workload.
type revision struct {
	*ownerRecord
	variants []PodView // see distinctPods
}

// olderRevisions returns the revisions from which the owner may inherit, but not the owner
// without. A revision whose age is not known may be older. The revision that was rolled out
// last comes first: after a rollback that is an old one. d.mu must be held, at least for
// reading.
func (d *Directory) olderRevisions(rec, without *ownerRecord) []revision {
	keys := d.workloads[rec.workload]
	if len(keys) < 2 {
		return nil
	}
	var older []revision
	for _, key := range keys {
		o := d.owners[key]
		if o != rec && o != without && (o.oldest.IsZero() || rec.oldest.IsZero() || !o.oldest.After(rec.oldest)) {
			older = append(older, revision{o, distinctPods(d.podViews(o), o.info)})
		}
	}
	slices.SortFunc(older, func(a, b revision) int {
		return cmp.Or(b.created.Compare(a.created), a.key.compare(b.key))
	})
	return older
}

// inheritedServices returns the services that at least one pod of the owner inherits, sorted.
// It leaves out what comes from the owner without, which can be nil. d.mu must be held, at
// least for reading.
func (d *Directory) inheritedServices(rec *ownerRecord, pods []PodView, without *ownerRecord) []InheritedService {
	older := d.olderRevisions(rec, without)
	if len(older) == 0 {
		return nil
	}
	pods = distinctPods(pods, rec.info)
	decided := map[string]bool{}
	var inherited []InheritedService
	for i, from := range older {
		if from.info == nil {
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

// endsInheritance reports whether it is known that the revision does not serve a service that
// an earlier one served on the ports.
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

// inheritsFrom reports whether the owner would inherit something else without the owner from.
// d.mu must be held, at least for reading.
func (d *Directory) inheritsFrom(rec, from *ownerRecord) bool {
	pods := d.podViews(rec)
	return !slices.EqualFunc(d.inheritedServices(rec, pods, nil), d.inheritedServices(rec, pods, from), InheritedService.equal)
}

// isInheritedFrom reports whether an owner with pods needs the retained owner from. d.mu must
// be held, at least for reading.
func (d *Directory) isInheritedFrom(from *ownerRecord) bool {
	return slices.ContainsFunc(d.workloads[from.workload], func(key OwnerKey) bool {
		rec := d.owners[key]
		return !rec.isRetained() && d.inheritsFrom(rec, from)
	})
}

// extendInherited is called before the last pod of the owner is removed. The owners from
// which it inherits are retained for as long as the owner. d.mu must be held.
func (d *Directory) extendInherited(rec *ownerRecord) {
	for _, key := range d.workloads[rec.workload] {
		if from := d.owners[key]; from.isRetained() && d.inheritsFrom(rec, from) {
			from.expires = time.Now().Add(d.keep)
			d.infoChanges++
		}
	}
}

// inheritablePorts returns the ports on which the pod may serve what an earlier revision
// served on the ports served: those of them that belong to the pod, else all ports of the
// pod. A port belongs to the pod if it is marked as gRPC, declared or collected. If no port
// does, all of served are returned. A port that has answered is left out. The info is that of
// the pod's owner.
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

// hasAnswered reports whether the port has said what it serves.
func hasAnswered(known []PortInfo, port uint16) bool {
	return slices.ContainsFunc(known, func(p PortInfo) bool { return p.Port == port && p.hasAnswered() })
}

// serves reports whether the pod is known to serve the service. The info is that of its owner.
func (m PodView) serves(service string, info *Info) bool {
	var collected []uint16
	if info != nil {
		collected = portsOf(info.For(m.Pod), service)
	}
	_, ok := m.portOf(service, collected)
	return ok
}

// distinctPods returns one pod for each way in which the pods of an owner differ in serves and
// inheritablePorts. Mostly all are the same.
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

// revisionKeys returns the revisions of the workload, or the owner alone if the workload has
// no revisions. d.mu must be held, at least for reading.
func (d *Directory) revisionKeys(w Workload, key OwnerKey) []OwnerKey {
	if keys := d.workloads[w]; len(keys) > 0 {
		return keys
	}
	return []OwnerKey{key}
}

// workloadPolicy returns the policy that holds for the workload of an owner, nil for none. It
// is the policy of the oldest pod of the latest revision. Clients build a cluster anew when
// its policy changes, so the policy does not depend on which pods are Ready, and it stays
// while the workload has no pods. d.mu must be held, at least for reading.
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

// policy returns the policy that the revision asks for. The receiver can be nil.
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

// notifyPolicy notifies subscribers of all revisions, and of the Services that lead to them,
// if the policy of the workload has changed. d.mu must be held.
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

// PolicyBehind returns the policy of the workload behind a Service, nil for none. Of several
// workloads with a policy the first one by kind and name counts. Workloads that are retained
// without pods count as well. The policy is not known if no workload is behind the Service.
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
