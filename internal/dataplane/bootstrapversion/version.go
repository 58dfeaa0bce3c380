// Package bootstrapversion has the version of a sidecar's static configuration. It does not describe listeners: each
// has one definition, which reaches a pod when its sidecar starts.
package bootstrapversion

import "strings"

const (
	// Latest is the version of new bootstraps.
	Latest = 6
	// Oldest is the first version that has everything that the listeners need.
	Oldest = 5
	// MetadataKey is the key of the version in a bootstrap's node metadata.
	MetadataKey = "fingerpost.dev/shape"
)

// InArgument returns the version in a container argument that holds an injected bootstrap, or "". Unlike an
// annotation, an argument cannot change or be copied to a pod with another sidecar.
func InArgument(arg string) string {
	_, rest, _ := strings.Cut(arg, `"`+MetadataKey+`":"`)
	version, _, _ := strings.Cut(rest, `"`)
	return version
}
