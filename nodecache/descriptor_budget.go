package nodecache

import (
	"cmp"
	"fmt"

	"github.com/fingerpost/fingerpost/internal/budget"
)

// DescriptorBudget limits the size, in bytes, of the protobuf descriptor files that a [Directory] keeps. A zero field
// selects the default, which for Namespace and Total follows the memory limit. If a port's files exceed a limit, they are dropped and [PortInfo.Omitted] records the reason.
type DescriptorBudget struct {
	Port      int // per port; default 4 MiB
	Namespace int // per namespace, counting identical files once; default 8 MiB
	// Total is the limit for all owners, counting identical files once; the default is 32 MiB. The last quarter is
	// reserved for namespaces that use at most 1/32 of Total, so that a few large namespaces cannot starve the rest.
	Total int
}

func (b DescriptorBudget) orDefault(s budget.Scale) DescriptorBudget {
	return DescriptorBudget{
		Port:      cmp.Or(b.Port, 4<<20),
		Namespace: cmp.Or(b.Namespace, s.Of(budget.Descriptors)),
		Total:     cmp.Or(b.Total, s.Of(budget.AllDescriptors)),
	}
}

// Omission is the reason why a port's descriptors were dropped.
type Omission string

// String returns an explanation of the omission, in which "they" refers to the descriptors.
func (o Omission) String() string {
	switch o {
	case OmittedByPort:
		return "they exceed the per-port limit"
	case OmittedByNamespace:
		return "they exceed the per-namespace limit"
	case OmittedByTotal:
		return "they exceed the agent's total limit"
	case OmittedByPeer:
		return "the peer that queried the pod did not send them"
	}
	return fmt.Sprintf("they exceed the %q limit", string(o))
}

// setInfo replaces an owner's info, dropping the names and descriptor files that exceed the budgets.
// d.mu must be held.
func (d *Directory) setInfo(rec *ownerRecord, info *Info) {
	d.releaseInfo(rec)
	rec.infoNamespace = rec.workload.Namespace
	info = d.chargeNames(rec, info)
	var exceeded []Omission // by port, in the order of Info.All
	omits := false
	for p := range info.All() {
		limit := Omission(d.descriptors.Add(rec.infoNamespace, p.Files))
		exceeded, omits = append(exceeded, limit), omits || limit != ""
	}
	rec.info, rec.traits = info, traitsOf(info)
	if !omits {
		return
	}
	out := info.clonePorts()
	n := 0
	for p := range out.All() {
		if exceeded[n] != "" {
			p.omitFiles(exceeded[n])
		}
		n++
	}
	rec.info = &out
}

// releaseInfo removes the owner's info from the budgets. d.mu must be held.
func (d *Directory) releaseInfo(rec *ownerRecord) {
	if rec.info != nil {
		d.releaseNames(rec)
		for p := range rec.info.All() {
			d.descriptors.Remove(rec.infoNamespace, p.Files)
		}
	}
}

// DescriptorUsage reports how much of its [DescriptorBudget] a directory uses.
type DescriptorUsage struct {
	Budget DescriptorBudget
	Bytes  int // total size, counting identical files once
	// Namespace is the namespace that uses the most bytes, or empty if there are no descriptors.
	Namespace      string
	NamespaceBytes int
	// Omitted counts the ports whose files were dropped, by reason.
	Omitted map[Omission]int
}

// DescriptorUsage returns how much of the budget is used.
func (d *Directory) DescriptorUsage() DescriptorUsage {
	d.mu.RLock()
	defer d.mu.RUnlock()
	u := DescriptorUsage{Budget: DescriptorBudget(d.descriptors.Limits), Bytes: d.descriptors.Bytes(), Omitted: map[Omission]int{}}
	u.Namespace, u.NamespaceBytes = d.descriptors.Largest()
	for _, rec := range d.owners {
		if rec.info == nil {
			continue
		}
		for p := range rec.info.All() {
			if p.Omitted != "" {
				u.Omitted[p.Omitted]++
			}
		}
	}
	return u
}

// FreeDescriptorBytes returns the remaining descriptor budget for an owner, or 0 if the owner has no pods.
func (d *Directory) FreeDescriptorBytes(key OwnerKey) int {
	d.mu.RLock()
	defer d.mu.RUnlock()
	rec := d.ownerWithPods(key)
	if rec == nil {
		return 0
	}
	return d.descriptors.Free(rec.workload.Namespace)
}
