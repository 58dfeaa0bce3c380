// Package wellknown has the constants that the agent shares with injection.
package wellknown

import "regexp"

// SidecarImage is the default image of sidecars: Envoy's own, without a shell.
const SidecarImage = "docker.io/envoyproxy/envoy:distroless-v1.40.2"

// InjectLabel enables injection for a namespace, workload or pod.
const InjectLabel = "fingerpost.dev/inject"

// SandboxedClass matches the conventional names of RuntimeClasses whose pods have their own kernel. A pod has only the
// name, not the handler.
var SandboxedClass = regexp.MustCompile(`(^|[-.])(gvisor|runsc|kata|firecracker)($|[-.])`)

// SidecarContainer is the name of the injected sidecar's container.
const SidecarContainer = "fingerpost-envoy"

// ReasonUndersized is the reason of the Event for a pod whose sidecar needs more CPU or memory than it requests.
const ReasonUndersized = "SidecarUndersized"
