// Package harness runs real dependencies for tests: kube-apiserver with etcd, Envoy, and gRPC servers in other
// languages. Each listens on loopback or a unix socket, keeps its files in a temporary directory, and is stopped when
// its test ends. If the test process dies, the kernel kills them.
//
// Package tools locates the binaries. If a binary is missing, the test is skipped, or fails if FINGERPOST_REQUIRE_TOOLS
// is 1, as it is under make test. go test -short skips all of these tests. Test files that import this package need the
// build tag integration.
//
// A package that uses [SharedAPIServer] must call [Main] from its TestMain.
package harness
