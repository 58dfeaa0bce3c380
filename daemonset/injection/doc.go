// Package injection configures pods to use the agent on their node. In envoy mode it adds a native sidecar (an init
// container that keeps running) with a dedicated user ID. In grpc mode it mounts the agent's sockets and sets the xDS
// bootstrap for proxyless gRPC clients.
//
// There are three injection methods, which produce the same pod:
//
//   - [Files] rewrites manifests before they are applied. It implements fingerpost inject. [Uninject] is its inverse.
//   - [Policies] returns admission policies that inject pods based on a pod or namespace label. A
//     MutatingAdmissionPolicy modifies the pod, and a ValidatingAdmissionPolicy denies pods that cannot be injected.
//   - On clusters without MutatingAdmissionPolicies, the API server calls the controller's webhook, which responds
//     with the result of [Patch].
//
// additions.go defines what is injected, and rules.go defines which pods are denied. The admission policies implement
// both in CEL.
//
// If Pod Security forbids the hostPath volume with the agent's sockets, the pod is configured for xDS over TLS instead
// (connection.go). The fingerpost.dev/tls label configures the sidecar for mTLS (mtls.go).
//
// Pods that use the sockets depend on no other object in their namespace: the kubelet passes the pod name in
// environment variables. The kubelet also creates the socket directory (DirectoryOrCreate), so a sidecar can start
// before the agent. Its startup probe then fails until the agent is up, and the probe path shown by kubectl describe
// explains why.
package injection
