package routetable

// Bypass is why an application's connections to a Service port skip the port's [Table]. Except for [ExternalName],
// proxyless clients and direct calls to the sidecar still use the table.
type Bypass uint8

// The values of [Bypass].
const (
	NoBypass              Bypass = iota
	ExternalName                 // the Service is an ExternalName
	UnmarkedPort                 // no route names the port, and it is not known to serve HTTP or gRPC
	ExcludedPort                 // a pod excludes the port from redirection
	ServesTLS                    // a pod has responded with its own TLS
	MarkedTLS                    // the port's name or appProtocol implies TLS
	HeadlessWithoutOptIn         // the Service is headless, and has not opted in
	HeadlessWithoutGRPC          // the Service is headless, and the port is not a gRPC port
	HeadlessOnHostNetwork        // the Service is headless, and its pods have their node's address
)
