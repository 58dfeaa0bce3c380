//go:build integration

package proxyless_test

import (
	"testing"

	"github.com/fingerpost/fingerpost/test/e2e/internal/grpcworker"
	"github.com/fingerpost/fingerpost/test/harness"
)

// library is a version of a gRPC library.
type library struct {
	name            string
	hasLeastRequest bool
	command         func(t *testing.T) []string // of its worker, for env(1)
}

var libraries = []library{
	{"grpc-go", true, grpcworker.Go},
	{"grpc-go-oldest", false, func(t *testing.T) []string { return []string{harness.Tool(t, "grpc-go-oldest")} }},
	{"grpc-java", true, grpcworker.Java("grpc-java-xds")},
	{"grpc-java-oldest", true, grpcworker.Java("grpc-java-xds-oldest")},
	{"grpcio", false, grpcworker.Python("grpcio")},
	{"grpcio-oldest", false, grpcworker.Python("grpcio-oldest")},
	{"grpc-js", false, grpcworker.Node("grpc-js-xds")},
	{"grpc-js-oldest", false, grpcworker.Node("grpc-js-xds-oldest")},
}
