package nodecache

import (
	"cmp"
	"fmt"
	"strings"
)

// OwnerKey identifies an owner: the UID of the pods' controller, and the revision of their
// template. A StatefulSet or DaemonSet keeps its UID over a rollout, so the UID alone would
// mix two revisions. Revision can be empty.
type OwnerKey struct {
	UID      string
	Revision string
}

// String is uid/revision.
func (k OwnerKey) String() string { return k.UID + "/" + k.Revision }

func (k OwnerKey) compare(o OwnerKey) int {
	return cmp.Or(cmp.Compare(k.UID, o.UID), cmp.Compare(k.Revision, o.Revision))
}

// ParseOwnerKey parses the result of String. The revision can be left out.
func ParseOwnerKey(s string) (OwnerKey, error) {
	uid, rev, _ := strings.Cut(s, "/")
	if uid == "" || strings.Contains(rev, "/") {
		return OwnerKey{}, fmt.Errorf("owner key %q is not uid/revision", s)
	}
	return OwnerKey{UID: uid, Revision: rev}, nil
}
