package nodecache

import (
	"cmp"
	"fmt"
)

// DescriptorBudget limits the bytes of descriptor files that a [Directory] keeps. A zero
// field is its default. If the files of a port exceed a limit, its [PortInfo] is kept without
// them and says so.
type DescriptorBudget struct {
	Port      int // of one port; 4 MiB
	Namespace int // of all owners of a namespace, equal files counted once; 8 MiB
	// Total is of all owners, equal files counted once; 32 MiB. Its last quarter is only for
	// namespaces that need at most a 32nd of Total, so that a few large namespaces leave room
	// for the others.
	Total int
}

func (b DescriptorBudget) orDefault() DescriptorBudget {
	return DescriptorBudget{
		Port:      cmp.Or(b.Port, 4<<20),
		Namespace: cmp.Or(b.Namespace, 8<<20),
		Total:     cmp.Or(b.Total, 32<<20),
	}
}

// Omission is why the descriptors of a port are not kept.
type Omission string

// String is a reason that follows "its descriptors are not kept: ".
func (o Omission) String() string {
	switch o {
	case OmittedByPort:
		return "they pass the budget of one port"
	case OmittedByNamespace:
		return "those of the namespace pass its budget"
	case OmittedByTotal:
		return "those of the cluster pass the budget of the agent"
	case OmittedByPeer:
		return "the agent that asked the pod did not send them"
	}
	return fmt.Sprintf("they pass the budget %q", string(o))
}

// setInfo replaces the info of an owner. It leaves out the descriptor files that exceed the
// budget. d.mu must be held.
func (d *Directory) setInfo(rec *ownerRecord, info *Info) {
	d.removeDescriptors(rec)
	rec.infoNamespace = rec.workload.Namespace
	var exceeded []Omission // by port, in the order of Info.All
	omits := false
	for p := range info.All() {
		limit := Omission(d.descriptors.Add(rec.infoNamespace, p.Files))
		exceeded, omits = append(exceeded, limit), omits || limit != ""
	}
	rec.info = info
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

// removeDescriptors removes the files of the owner's info from the budget. d.mu must be held.
func (d *Directory) removeDescriptors(rec *ownerRecord) {
	if rec.info != nil {
		for p := range rec.info.All() {
			d.descriptors.Remove(rec.infoNamespace, p.Files)
		}
	}
}

// DescriptorUsage is how much of its [DescriptorBudget] a directory uses.
type DescriptorUsage struct {
	Budget DescriptorBudget
	Bytes  int // of all files, equal ones counted once
	// Namespace is the one with the most bytes, empty if there is none.
	Namespace      string
	NamespaceBytes int
	// Omitted counts the ports without files by the reason.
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

// FreeDescriptorBytes returns how many more bytes of descriptors the budget allows for an
// owner with pods; 0 for another owner.
func (d *Directory) FreeDescriptorBytes(key OwnerKey) int {
	d.mu.RLock()
	defer d.mu.RUnlock()
	rec := d.ownerWithPods(key)
	if rec == nil {
		return 0
	}
	return d.descriptors.Free(rec.workload.Namespace)
}
