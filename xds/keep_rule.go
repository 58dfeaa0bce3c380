package xds

import (
	"crypto/sha256"
	"encoding/base64"
	"strings"
)

// KeepRule says when a reconnecting sidecar keeps the listener that it holds, although this agent's listener differs.
// Replacing a listener ends its streams and connections after the sidecar's drain time.
//
// The version of such a listener is SETTINGS.CONTENT, where both parts are hashes.
type KeepRule struct {
	// Settings is everything whose change must replace the listener.
	Settings string
	// Route, if set, is the name of a route table that the sidecar must subscribe to. It stands in for the settings if
	// the held version has none, as those from an agent of v0.7.0 do.
	Route string
}

// KeptWhile returns a copy of a listener with a rule for keeping the listeners of other agents.
func (r *Resource) KeptWhile(rule KeepRule) *Resource {
	sum := sha256.Sum256([]byte(rule.Settings))
	out := r.WithVersion(base64.RawURLEncoding.EncodeToString(sum[:6]) + "." + r.Version)
	out.Keep = &rule
	return out
}

// MayKeep reports whether a client may keep another version of the resource, which it holds from an earlier stream.
// usesRoute reports whether the client subscribes to a route table.
func (r *Resource) MayKeep(held string, usesRoute func(name string) bool) bool {
	if r.Keep == nil || held == r.Version {
		return false
	}
	settings, content, _ := strings.Cut(r.Version, ".")
	if heldSettings, _, hasSettings := strings.Cut(held, "."); hasSettings {
		return heldSettings == settings
	}
	if held == content {
		return false // Envoy ignores an equal listener, but remembers its version
	}
	return r.Keep.Route == "" || usesRoute(r.Keep.Route)
}
