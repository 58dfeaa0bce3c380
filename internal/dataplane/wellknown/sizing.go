package wellknown

// SidecarContainer is the name of the injected sidecar's container.
const SidecarContainer = "fingerpost-envoy"

// ReasonUndersized is the reason of the Event for a pod whose sidecar needs more CPU or memory than it requests.
const ReasonUndersized = "SidecarUndersized"
