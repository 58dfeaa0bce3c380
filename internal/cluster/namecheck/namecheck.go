// Package namecheck validates the names that the API server accepts unchecked, such as those in an owner reference.
// Anyone who can create a pod chooses them, and they become metric labels, identities and arguments of commands.
package namecheck

import (
	"strings"
	"unicode"
	"unicode/utf8"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Maximum lengths in bytes. Kubernetes has the same ones for the names and kinds of real objects.
const (
	MaxName = 253
	MaxKind = 63
	MaxID   = 512
)

// IsName reports whether s is a plausible object name. Besides DNS subdomains, it accepts the uppercase letters,
// underscores and colons that some APIs allow, because they are harmless.
func IsName(s string) bool {
	if s == "" || len(s) > MaxName {
		return false
	}
	for i, c := range []byte(s) {
		isAlphanumeric := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
		isPunctuation := c == '-' || c == '.' || c == '_' || c == ':'
		if !isAlphanumeric && (i == 0 || !isPunctuation) {
			return false
		}
	}
	return true
}

// IsID reports whether s can be an opaque identifier, such as a UID or an image digest. It accepts the empty string.
func IsID(s string) bool {
	return len(s) <= MaxID && utf8.ValidString(s) && !strings.ContainsFunc(s, unicode.IsControl)
}

// IsOwner reports whether the fields of an owner reference are valid.
func IsOwner(kind, name, uid string) bool {
	return len(kind) <= MaxKind && IsName(kind) && IsName(name) && IsID(uid)
}

// Controller returns the reference to a pod's controller, or nil if there is none or it is invalid.
func Controller(pod metav1.Object) *metav1.OwnerReference {
	ref := metav1.GetControllerOf(pod)
	if ref == nil || !IsOwner(ref.Kind, ref.Name, string(ref.UID)) {
		return nil
	}
	return ref
}
