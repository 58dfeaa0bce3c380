package podrecord

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/fingerpost/fingerpost/internal/cluster/namecheck"
)

// The API server accepts any text in owner references, in a pod's status, and in the zone and targetRef of an endpoint.
// This file keeps such text out of the cached objects.

// maxImages is how many image IDs are read per pod.
const maxImages = 128

// noteInvalidOwner does not quote the reference, so that it cannot reach an Event either.
const noteInvalidOwner = "ownerReferences: the controller has an invalid kind, name or UID, " +
	"so the pod is its own workload"

// dropInvalidText removes an invalid controller, and replaces invalid image IDs with their hashes, which still tell
// images apart.
func (f *podFields) dropInvalidText() {
	if f.hasController && !namecheck.IsOwner(f.controller.kind, f.controller.name, f.controller.uid) {
		f.hasController = false
		f.controller.kind, f.controller.name, f.controller.uid = "", "", ""
		f.keyErrors = append(f.keyErrors, noteInvalidOwner)
	}
	f.images = f.images[:min(len(f.images), maxImages)]
	for i, id := range f.images {
		if digest := id[strings.LastIndexByte(id, '@')+1:]; !namecheck.IsID(digest) {
			f.images[i] = fmt.Sprintf("invalid:%x", sha256.Sum256([]byte(digest)))
		}
	}
}

// validOrEmpty returns s, or "" if it is invalid.
func validOrEmpty(s string, isValid func(string) bool) string {
	if !isValid(s) {
		return ""
	}
	return s
}

// hasInvalidOwner reports whether the template has a controller that dropInvalidText would have removed.
func (t *template) hasInvalidOwner() bool {
	kind := t.Workload.Kind
	return !namecheck.IsOwner(kind, t.OwnerName[len(kind)+1:], t.Owner.UID)
}

// isOwnedBy reports whether the pod with the name and UID is the template's owner.
func (t *template) isOwnedBy(name, uid string) bool {
	return t.Workload.Kind == "Pod" && t.Workload.Name == name && t.Owner.UID == uid
}
