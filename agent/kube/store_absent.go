package kube

import (
	"cmp"
	"slices"
)

// AbsentPods returns the pods that have not finished but are absent from the directory, such as pods that are not
// Ready. They are sorted by namespace and name.
func (s *Store) AbsentPods() []*Record {
	var records []*Record
	for _, p := range s.records() {
		if p.Reason != ReasonSucceeded && p.Reason != ReasonFailed && s.dir.Pod(p.UID) == nil {
			records = append(records, (*Record)(p))
		}
	}
	slices.SortFunc(records, func(a, b *Record) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return records
}
