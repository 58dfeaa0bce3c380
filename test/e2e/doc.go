// Package e2e contains the end-to-end tests. They run the fingerpost binary against manifest files or a real API
// server, with real Envoys and gRPC clients. Each directory is an independent package:
//
//	smoke      one test of each main feature; the only package without the build tag integration
//	sources    pods, Services and routes from files and from the API server
//	endpoints  endpoint selection for a service
//	algorithms load balancing algorithms, slow start and session affinity
//	demotion   demotion and recovery of slow and failing pods
//	hedging    hedged calls and their retries
//	isolation  invalid headers, refused streams, pushback and ejection
//	routes     HTTPRoutes, GRPCRoutes and JSON transcoding
//	sidecars   Envoy sidecars: clusters, policies, limits and restarts
//	proxyless  proxyless gRPC clients
//	redirect   eBPF redirection to the sidecar
//	mtls       mTLS, strict mode and authorization
//	costs      CPU time, latency and memory, for test/bench and make profile-sidecar
//	callers    caller identity and the kernel's network path statistics
//	calls      call metrics
//	peers      sharing of discovery results between agents, including the latest release
//	restarts   agent restarts, upgrades and health
//	differential generated histories, with a sidecar and with kube-proxy
//	healthy    generated healthy histories, in which no view may report a problem
//	explain    fingerpost explain
//	diagnosis  each problem of the catalog, in every view
//	check      the commands that fingerpost check prints
//	commands   all other commands
//	guides     the manifests and commands of docs/guides
//	testbed    shared fixtures: nodes, agents, pods, sidecars and clients
package e2e
