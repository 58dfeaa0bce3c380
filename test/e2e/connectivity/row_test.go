//go:build integration

package connectivity_test

// The gRPC service and port of the server that "fingerpost test" starts.
const (
	echoService = "fingerpost.test.v1.Echo"
	echoPort    = 50051
)

// pathRow is a row of "fingerpost test -o json".
type pathRow struct{ Path, State, Detail, Next string }
