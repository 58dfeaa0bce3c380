package nodecache

import (
	"cmp"
	"fmt"
	"strings"
)

// OwnerKey identifies an owner by the UID of the pods' controller and the revision of their template. The revision,
// which may be empty, is needed because a StatefulSet or DaemonSet keeps its UID across rollouts.
type OwnerKey struct {
	UID      string
	Revision string
}

// String returns "uid/revision".
func (k OwnerKey) String() string { return k.UID + "/" + k.Revision }

func (k OwnerKey) compare(o OwnerKey) int {
	return cmp.Or(cmp.Compare(k.UID, o.UID), cmp.Compare(k.Revision, o.Revision))
}

// ParseOwnerKey parses the output of [OwnerKey.String]. The revision is optional.
func ParseOwnerKey(s string) (OwnerKey, error) {
	uid, rev, _ := strings.Cut(s, "/")
	if uid == "" || strings.Contains(rev, "/") {
		return OwnerKey{}, fmt.Errorf("invalid owner key %q: must be uid/revision", s)
	}
	return OwnerKey{UID: uid, Revision: rev}, nil
}

// Name is the namespace and name of an object of a known kind.
type Name struct{ Namespace, Name string }

// String returns "namespace/name".
func (n Name) String() string { return n.Namespace + "/" + n.Name }
