// Package harness starts the real programs for tests: kube-apiserver with etcd, Envoy, and gRPC servers of other
// languages. Each listens on loopback or a unix socket, keeps its files in a temporary directory, and ends
// with the test that started it. If the test process dies, the kernel kills them.
//
// Package tools has the paths of the programs. If a program is missing, the test is skipped, or fails if
// FINGERPOST_REQUIRE_TOOLS is 1, which make test sets. go test -short skips all these tests. Whatever needs root, or
// a program that make test does not install, defers the test to make test-all.
//
// A package that uses [SharedAPIServer] calls [Main] from its TestMain.
package harness
