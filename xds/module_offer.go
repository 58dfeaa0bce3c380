package xds

// ModuleOffer has the two clusters that deliver the sidecar module. They are not published in any scope.
type ModuleOffer struct {
	// Loader loads the module when Envoy receives it, and can then be removed.
	Loader *Resource
	// Marker is accepted only if Envoy can use the module. A sidecar keeps it, and so tells later agents what it has.
	Marker *Resource
}
