// Package wellknown has the constants that the agent shares with injection.
package wellknown

// SidecarImage is the default image of sidecars: Envoy's own, without a shell.
const SidecarImage = "docker.io/envoyproxy/envoy:distroless-v1.40.2"
